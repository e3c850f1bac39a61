//! The stages of `why` in which a pool changes a request, its response or its connection.

use graticule_node_api::WhyStage;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{BackendAuthorities, Pool, Tenant, TrafficSplit};
use graticule_node_reader::value_readers::shown_duration;
use graticule_node_routing::pool::{Member, PoolState};

use super::backend_probes::is_in_use;

/// Returns a stage if the chosen pool of this node has no backend that works.
pub(super) fn outage(pool: &PoolState) -> Option<WhyStage> {
    let works = |member: &Member| is_in_use(member) && member.lasting_fault().is_none();
    let (stage, detail) = if !pool.has_usable_backend() {
        ("wait_for_backends", "the pool has no usable backend, so the request waits for one")
    } else if pool.members().iter().any(works) {
        return None;
    } else {
        ("backends", "all are failing or ejected, so the request will probably fail; see `graticule status`")
    };
    Some(WhyStage {
        stage: stage.to_owned(),
        route: None,
        result: "applies".to_owned(),
        detail: detail.to_owned(),
    })
}

/// Returns the stages of the pools that may get a request in `region`.
pub(super) fn stages(tenant: &Tenant, region: RegionIndex, split: &TrafficSplit) -> Vec<WhyStage> {
    let shares = split.shares().iter();
    let mut all: Vec<_> =
        shares.filter_map(|share| tenant.pool_at(region, share.pool)).flat_map(settings).collect();
    all.sort();
    all.dedup();
    let stage = |(key, detail): (&str, String)| WhyStage {
        stage: key.to_owned(),
        route: None,
        result: "applies".to_owned(),
        detail,
    };
    all.into_iter().map(stage).collect()
}

/// Returns keys of a pool, each with its effect.
fn settings(pool: &Pool) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    if let Some(cookie) = &pool.affinity_cookie {
        found.push(("affinity_cookie", format!("a client without the cookie {} gets one", cookie.name)));
    }
    if let Some(header) = &pool.session_header {
        found.push((
            "session_header",
            format!("a request with {} goes to the backend that has set it", header.name),
        ));
    }
    if pool.headers.as_ref().is_some_and(|headers| headers.is_forwarded) {
        found.push((
            "forwarded_headers",
            "the backend receives x-forwarded-host, x-forwarded-port and x-real-ip".to_owned(),
        ));
    }
    if pool.tls.as_ref().is_some_and(|tls| tls.authorities == BackendAuthorities::Unverified) {
        found.push(("tls", "the backend's certificate is not verified".to_owned()));
    }
    if let Some(timeout) = pool.options.upgrade_timeout {
        found.push(("upgrade_timeout", format!("a WebSocket may be idle for {}", shown_duration(timeout))));
    }
    found
}
