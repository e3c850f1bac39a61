//! Moves a share of the requests of a degraded region to the next one that may and can serve them.

use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_policy::policy::{Mode, Permission, SpillScope, Tenant, TrafficSplit};

use super::{RoutingInput, choose_among, is_cordoned};
use crate::pool::Session;
use crate::spill::{Destination, Placement, RegionalPool, Weight};

/// Returns where a request goes whose first choice is `first`; `None` if such requests are never spilled.
#[inline]
pub(in crate::decide) fn destination(input: &RoutingInput<'_>, first: RegionIndex) -> Option<Destination> {
    let RoutingInput { document, permission, split, .. } = input;
    let pool = split.shares().first()?.pool;
    let scope = spill_regions(document, permission, split, first)?;
    let (region, placement) =
        match weight(input, first).and_then(|weight| relief(input, first, weight, scope)) {
            Some(region) => (region, Placement::SpilledFrom(first)),
            None => (first, Placement::FirstChoice),
        };
    Some(Destination { pool: RegionalPool { region, pool }, placement })
}

/// Returns the regions among which requests are spilled whose first choice is `first`; `None` if they always stay.
#[inline]
pub fn spill_regions(
    tenant: &Tenant,
    permission: &Permission,
    split: &TrafficSplit,
    first: RegionIndex,
) -> Option<RegionSet> {
    let pool = split.shares().first()?.pool;
    let scope = match tenant.spill {
        _ if tenant.mode != Mode::Http || split.without_backends().is_some() => return None,
        SpillScope::Off => return None,
        SpillScope::Tier => *permission.tiers.iter().find(|tier| tier.contains(first))?,
        SpillScope::Fallback => permission.all,
    };
    let scope = scope.intersection(tenant.regions_of(pool));
    (scope.len() >= 2).then_some(scope)
}

#[inline]
pub(super) fn weight<'a>(input: &RoutingInput<'a>, region: RegionIndex) -> Option<&'a Weight> {
    let pool = input.split.shares().first()?.pool;
    input.snapshot.weights.get(input.document, RegionalPool { region, pool })
}

/// Returns the region of `scope` that the request is spilled to; `None` if it stays.
#[cold]
fn relief(
    input: &RoutingInput<'_>,
    first: RegionIndex,
    own: &Weight,
    scope: RegionSet,
) -> Option<RegionIndex> {
    let kept = match input.session_region {
        Some(region) if region == first && is_bound_to_backend(input, first) => return None,
        Some(region) if region == first => own.kept_sticky,
        _ => own.kept,
    };
    // Other choices depend on the size of the random number, which says nothing about its last digits.
    if input.request.random % 100 < u32::from(kept) || input.request.declined.len() >= DECLINES_MAX {
        return None;
    }
    let others = scope.difference(own.no_better).difference(input.request.declined);
    choose_among(input, |region| {
        region != first
            && others.contains(region)
            && !is_cordoned(input, region)
            && weight(input, region).is_none_or(|weight| weight.accepted > 0)
    })
}

/// Returns whether the request names a session in a `session_header`, which no other backend knows.
fn is_bound_to_backend(input: &RoutingInput<'_>, region: RegionIndex) -> bool {
    let pools = input.split.shares().iter().filter_map(|share| input.document.pool_at(region, share.pool));
    let mut headers = pools.filter_map(|pool| pool.session_header.as_deref());
    headers.any(|header| Session::of_request(header, input.request.headers).is_some())
}

/// Each region that declines a request costs it a round trip.
const DECLINES_MAX: usize = 2;
