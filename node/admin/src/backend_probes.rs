//! Connects to backends whose state no request shows: to notice the repair of one that gets no requests any more, and to tell
//! a rehearsal whether a standby without a health check works.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use graticule_node_api::{DownPool, PoolSurvey};
use graticule_node_atomics::Moment;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{Condition, Fault, Member, MemberId, PoolId};
use tokio::time::{sleep, timeout};

use super::{Observer, pools};

/// Clears the failures of backends that accept connections again, or that have had no request for a day. Runs until the
/// future is dropped.
pub(super) async fn notice_repairs(observer: &Arc<Observer>) {
    observer.own_lists.until_findings_are_read().await;
    let mut last_changes = BTreeMap::<MemberId, (u32, Moment)>::new();
    let mut turn = 0;
    loop {
        let snapshot = observer.shared.snapshot();
        let tenants = snapshot.policy.tenants.len() as u32;
        let failing = observer.background.run(move || failing(&snapshot)).await.unwrap_or_default();
        let now = observer.world.clock.now();
        let before = std::mem::take(&mut last_changes);
        for member in &failing {
            let failures = member.streak.failures();
            let since = before
                .get(&member.id)
                .filter(|(known, _)| *known == failures)
                .map_or(now, |(_, since)| *since);
            last_changes.insert(member.id, (failures, since));
            if now.since(since) >= pools::FAILURE_AGE_MAX {
                member.streak.succeeded();
            }
        }
        let is_unreached = |member: &&Member| member.lasting_fault().is_some_and(Fault::is_of_connecting);
        let addresses: BTreeSet<_> =
            failing.iter().filter(is_unreached).map(|member| member.address).collect();
        // They take turns, so that many dead backends do not keep a repaired one waiting.
        turn %= addresses.len().max(1);
        let due = addresses.iter().copied().cycle().skip(turn).take(addresses.len().min(CONNECTIONS_MAX));
        let results = connect(observer, due.collect()).await;
        turn += CONNECTIONS_MAX;
        for member in failing.iter().filter(is_unreached) {
            if results.get(&member.address) == Some(&true) {
                member.streak.succeeded();
            }
        }
        sleep(INTERVAL_MIN.max(INTERVAL_PER_TENANT * tenants)).await;
    }
}

/// Returns the backends that fail requests, and that neither a health check nor an ejection keeps out.
fn failing(snapshot: &Snapshot) -> Vec<Member> {
    let members = pools::of_backends(snapshot).flat_map(|pool| pool.state.members());
    let failing = members.filter(|member| is_in_use(member) && member.lasting_fault().is_some());
    failing.take(BACKENDS_MAX).cloned().collect()
}

/// Returns the pools of this region that cannot serve now. It first connects to backends that have no health check.
pub(super) async fn survey(observer: &Arc<Observer>) -> Option<PoolSurvey> {
    let snapshot = observer.shared.snapshot();
    let own = Arc::clone(&snapshot);
    let unchecked = move || {
        let pools = pools::of_backends(&own).filter(|pool| pool.document.check.is_none());
        let members = pools.flat_map(|pool| pool.state.members()).filter(|member| is_in_use(member));
        members.map(|member| member.address).collect::<BTreeSet<_>>().into_iter().take(BACKENDS_MAX).collect()
    };
    let results = connect(observer, observer.background.run(unchecked).await.ok()?).await;
    observer.background.run(move || judge(&snapshot, &results)).await.ok()
}

fn judge(snapshot: &Snapshot, results: &BTreeMap<SocketAddr, bool>) -> PoolSurvey {
    let mut survey = PoolSurvey::default();
    for pool in pools::of_backends(snapshot).filter(|pool| !pool.state.is_scaled_to_zero()) {
        // `None` if nothing shows it.
        let works = |member: &Member| match (member.lasting_fault(), &pool.document.check) {
            _ if !is_in_use(member) => Some(false),
            (None, Some(_)) => Some(true),
            (None, None) => results.get(&member.address).copied(),
            (Some(fault), _) => Some(fault.is_of_connecting() && results.get(&member.address) == Some(&true)),
        };
        let verdicts = || pool.state.members().iter().map(works);
        if verdicts().all(|works| works == Some(false)) && survey.down.len() < BACKENDS_MAX {
            let tenant = (pool.owner != PoolId::SHARED).then(|| pool.owner.to_owned());
            survey.down.push(DownPool { tenant, name: pool.name.map(ToString::to_string) });
        } else if !verdicts().any(|works| works == Some(true)) {
            survey.untested += 1;
        }
    }
    survey
}

pub(super) fn is_in_use(member: &Member) -> bool {
    matches!(member.condition, Condition::Usable | Condition::Standby | Condition::Unchecked)
}

/// Returns which addresses accept a connection. It lacks those for which there was no time.
async fn connect(observer: &Observer, addresses: Vec<SocketAddr>) -> BTreeMap<SocketAddr, bool> {
    let attempt = |address| async move {
        (address, matches!(timeout(CONNECT_TIMEOUT, observer.world.net.connect(address)).await, Ok(Ok(_))))
    };
    let attempts = stream::iter(addresses).map(attempt).buffer_unordered(CONNECTIONS_MAX);
    attempts.take_until(sleep(ROUND_TIME_MAX)).collect().await
}

const BACKENDS_MAX: usize = 2_000;
/// The maximum number of connections at once, and of those in a round that looks for repairs.
const CONNECTIONS_MAX: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_200);
/// Shorter than the time for which another node waits for a response.
const ROUND_TIME_MAX: Duration = Duration::from_secs(2);
const INTERVAL_MIN: Duration = Duration::from_secs(3);
/// Limits the cost of looking at all pools.
const INTERVAL_PER_TENANT: Duration = Duration::from_micros(200);
