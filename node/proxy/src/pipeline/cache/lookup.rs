//! Serves a request that has found no fresh entry: from a stale one, from another request's fetch, or from its own.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_cache::FetchSignal;
use graticule_node_cache_core::{CacheStatus, Entry, Forward, is_not_modified, to_not_modified};
use graticule_node_routing::retry::Failure;
use http::{Method, StatusCode};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::claim::Claim;
use super::fetch::{Answer, Delivery, Fetch, Origin};
use super::reply::Served;
use super::request::CacheRequest;
use crate::gateway::RequestRecord;
use crate::response_body::ResponseBody;

enum Step {
    /// With the fetch that renews the entry, if this request has to start it.
    Respond(Arc<Entry>, CacheStatus, Option<Fetch>),
    Wait(FetchSignal, Forward),
    Fetch(Fetch, Forward),
}

/// How a request has waited for the fetches of others.
#[derive(Default)]
struct Waited {
    /// Why it first had to.
    cause: Option<Forward>,
    fetches: u8,
    has_failed: bool,
    has_timed_out: bool,
}

/// `region` is where a fetch would go first.
pub(super) async fn serve(
    request: CacheRequest,
    origin: impl Origin,
    region: RegionIndex,
    deadline: Option<Instant>,
    record: &mut RequestRecord,
) -> Result<Served, Failure> {
    let request = Rc::new(request);
    let wait_end = Instant::now() + WAIT_MAX;
    let wait_end = deadline.map_or(wait_end, |deadline| deadline.min(wait_end));
    let mut waited = Waited::default();
    loop {
        match next_step(&request, region, &waited) {
            Step::Respond(entry, status, renewal) => {
                if let Some(renewal) = renewal {
                    renewal.start_in_background(origin, record);
                }
                return Ok(Served::from_entry(
                    &entry,
                    &request.head,
                    status,
                    request.gateway.world.clock.now(),
                ));
            }
            Step::Wait(mut signal, forward) => {
                waited.has_timed_out = timeout_at(wait_end, signal.changed()).await.is_err();
                waited.has_failed = *signal.borrow();
                waited.cause.get_or_insert(forward);
                waited.fetches += 1;
            }
            Step::Fetch(fetch, forward) => {
                record.cached(CacheStatus::Miss(forward, None).outcome(), None);
                let delivery =
                    fetch.start(origin, record).await.map_err(|_| Failure::sent(Reason::BackendFailed))?;
                return respond(&request, delivery, forward, record);
            }
        }
    }
}

/// Looks up the request and begins its fetch under one lock, so that only one worker does.
fn next_step(request: &Rc<CacheRequest>, region: RegionIndex, waited: &Waited) -> Step {
    let gateway = &request.gateway;
    let lookup = request.lookup();
    let now = gateway.world.clock.now();
    let mut store = gateway.shared.cache.write();
    let found = store.find(&lookup, now).cloned();
    let forward = found.as_ref().err().copied().unwrap_or(Forward::Stale);
    let entry = found.ok();
    let running = store.fetch_for(&lookup).cloned();
    let can_fill = request.head.method == Method::GET
        && !request.view().forbids_storing()
        && (entry.is_some() || !request.head.headers.contains("range"));

    let mut stale = None;
    if let Some(entry) = entry.clone() {
        let freshness = entry.head.freshness;
        let ttl_s = freshness.ttl_s(now);
        if freshness.is_fresh(now) {
            return Step::Respond(
                entry,
                waited.cause.map_or(CacheStatus::Hit { ttl_s }, CacheStatus::Collapsed),
                None,
            );
        } else if freshness.is_usable(now) {
            let status = CacheStatus::Stale { ttl_s, reason: CacheReason::StaleWhileRevalidate };
            if running.is_some() || !can_fill || waited.cause.is_some() {
                return Step::Respond(entry, status, None);
            }
            stale = Some((entry, status));
        } else if (waited.has_failed || waited.has_timed_out) && freshness.is_usable_on_error(now) {
            return Step::Respond(
                entry,
                CacheStatus::Stale { ttl_s, reason: CacheReason::StaleIfError },
                None,
            );
        }
    }

    let has_given_up = waited.has_failed || waited.has_timed_out || waited.fetches >= AWAITED_FETCHES_MAX;
    let collapses = stale.is_some() || can_fill && !has_given_up && !store.skips_collapsing(&lookup, now);
    if collapses && let Some(signal) = running {
        return Step::Wait(signal, forward);
    }
    let (sender, signal) = collapses.then(|| watch::channel(false)).unzip();
    let ticket = store.begin(&lookup, &gateway.snapshot().policy, region, signal);
    if waited.has_timed_out {
        store.skip_collapsing(&ticket, now);
    }
    drop(store);
    let fetch = Fetch::new(Claim::new(Rc::clone(request), ticket, sender), entry.filter(|_| can_fill));
    match stale {
        Some((entry, status)) => Step::Respond(entry, status, Some(fetch)),
        None => Step::Fetch(fetch, forward),
    }
}

/// Responds with the result of the request's own fetch.
fn respond(
    request: &CacheRequest,
    delivery: Delivery,
    forward: Forward,
    record: &mut RequestRecord,
) -> Result<Served, Failure> {
    let Delivery { answer, attempts, has_failed } = delivery;
    let now = request.gateway.world.clock.now();
    let region = attempts.region();
    record.adopt(attempts);
    // The entry is looked up again, because it may have been purged.
    if has_failed
        && let Ok(entry) = request.gateway.shared.cache.read().find(&request.lookup(), now)
        && entry.head.freshness.is_usable_on_error(now)
    {
        let status =
            CacheStatus::Stale { ttl_s: entry.head.freshness.ttl_s(now), reason: CacheReason::StaleIfError };
        return Ok(Served::from_entry(entry, &request.head, status, now));
    }
    match answer? {
        Answer::Validated(entry) => {
            Ok(Served::from_entry(&entry, &request.head, CacheStatus::Revalidated, now))
        }
        Answer::Response { mut response, unstored, ignores_conditions } => {
            if ignores_conditions
                && is_not_modified(&request.head.headers, response.status(), response.headers())
            {
                *response.status_mut() = StatusCode::NOT_MODIFIED;
                *response.body_mut() = ResponseBody::own(Bytes::new());
                to_not_modified(response.headers_mut());
            }
            Ok(Served { response, status: CacheStatus::Miss(forward, unstored), region })
        }
    }
}

const WAIT_MAX: Duration = Duration::from_secs(5);
/// The first fetch may only show which headers select a variant.
const AWAITED_FETCHES_MAX: u8 = 2;
