//! Moves some of the requests of a degraded region to the next one that may and can serve them.

use graticule_node_base::client_key::ClientKey;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_policy::policy::{Mode, Permission, SpillScope, Tenant, TrafficSplit};
use http::Method;

use super::{RoutingInput, choose_among, is_cordoned, obstacle};
use crate::decide::{Repeat, Verdict};
use crate::pool::Session;
use crate::spill::{Destination, Placement, RegionalPool, Shift, Source, Ticket, Weight};

/// Returns where a request goes whose first choice is `first`; `None` if no other region could ever serve it instead.
#[inline]
pub(in crate::decide) fn destination(input: &RoutingInput<'_>, first: RegionIndex) -> Option<Destination> {
    let RoutingInput { document, permission, split, .. } = input;
    let pool = split.shares().first()?.pool;
    let is_graded = document.spill != SpillScope::Off
        && document.mode == Mode::Http
        && split.without_backends().is_none()
        && permission.all.intersection(document.regions_of(pool)).len() >= 2;
    if !is_graded {
        return None;
    }
    let moved = match input.request.repeat {
        Some(repeat) => repetition(input, repeat),
        None => weight(input, first).and_then(|weight| relief(input, first, &weight)),
    };
    let (region, placement) = moved.unwrap_or_else(|| {
        (first, if is_failover(input, first) { Placement::Failover } else { Placement::FirstChoice })
    });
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

/// Returns the weight of a region for this request; `None` if its pool has the full weight.
#[inline]
pub(super) fn weight(input: &RoutingInput<'_>, region: RegionIndex) -> Option<Weight> {
    let pool = input.split.shares().first()?.pool;
    let weight = input.snapshot.weights.get(input.document, RegionalPool { region, pool })?;
    Some(weight.of(ticket(input).source))
}

/// Returns how much has left a region, if requests like this one are among it.
pub(super) fn shift(input: &RoutingInput<'_>, region: RegionIndex) -> Option<Shift> {
    weight(input, region).filter(|weight| ticket(input).source.kind() <= weight.moving)?.shift
}

#[cold]
fn ticket(input: &RoutingInput<'_>) -> Ticket {
    let request = input.request;
    // A client without an address is a new one each time. The typical request of `explain` stays in the middle.
    let client = request.client.map(|address| ClientKey::of(address).number());
    let mut source =
        Source::new(client.unwrap_or(0), request.method, request.path).with_headers(request.headers);
    if client.is_none() {
        source.client = ((request.random % 100) << u16::BITS).div_ceil(100) as u16;
    }
    Ticket::new(input.document, source, request.random)
}

/// Returns `None` if the request stays with its first choice, as it would in a healthy region.
#[cold]
fn relief(input: &RoutingInput<'_>, first: RegionIndex, own: &Weight) -> Option<(RegionIndex, Placement)> {
    let ticket = ticket(input);
    if !own.moves(ticket, input.session_region == Some(first)) {
        return None;
    }
    let region = next_region(input, first, own)?;
    // Of the safe methods, only these are repeated if they fail.
    let is_suitable = ticket.source.is_write
        || matches!(*input.request.method, Method::GET | Method::HEAD)
            && input.request.headers.get("sec-websocket-version").is_none();
    let is_probe = is_suitable && own.is_probe(ticket);
    Some(if is_probe { (first, Placement::Probe) } else { (region, Placement::SpilledFrom(first)) })
}

/// Returns where a read is sent again after a response; `None` if its client gets that response.
#[cold]
fn repetition(input: &RoutingInput<'_>, repeat: Repeat) -> Option<(RegionIndex, Placement)> {
    let own = weight(input, repeat.from).unwrap_or(Weight::FULL);
    // The client of a probe belongs to the other region by now, where it may have logged in.
    let is_wanted = repeat.is_probe && (repeat.status >= 500 || ticket(input).source.has_cookies)
        || ticket(input).is_divisible
            && (matches!(repeat.status, 502..=504) || repeat.status == 500 && own.has_errors);
    is_wanted
        .then(|| next_region(input, repeat.from, &own))?
        .map(|region| (region, Placement::SpilledFrom(repeat.from)))
}

/// Returns the region that is offered a request which leaves `first`.
fn next_region(input: &RoutingInput<'_>, first: RegionIndex, own: &Weight) -> Option<RegionIndex> {
    let RoutingInput { document, permission, split, request, .. } = input;
    let is_bound = input.session_region == Some(first) && is_bound_to_backend(input, first);
    if is_bound || request.declined.len() >= DECLINES_MAX {
        return None;
    }
    let others = spill_regions(document, permission, split, first)?
        .difference(own.no_better)
        .difference(request.declined);
    choose_among(input, |region| {
        region != first
            && others.contains(region)
            && !is_cordoned(input, region)
            && weight(input, region).is_none_or(|weight| weight.accepted > 0)
    })
}

/// Returns whether the request would go to another region than `chosen`, if that were able to serve it. A session belongs
/// to the region that has it.
#[inline]
fn is_failover(input: &RoutingInput<'_>, chosen: RegionIndex) -> bool {
    let RoutingInput { snapshot, permission, request, .. } = input;
    let is_at_home =
        chosen == snapshot.here.region && permission.tiers.first().is_some_and(|tier| tier.contains(chosen));
    if is_at_home || input.session_region == Some(chosen) {
        return false;
    }
    let is_down = |region| {
        obstacle(input, region).is_some_and(|verdict| !matches!(verdict, Verdict::NoPool | Verdict::Standby))
    };
    for tier in &permission.tiers {
        if tier.contains(chosen) {
            let is_nearer =
                |region| region != chosen && snapshot.mesh.prefer(region, chosen, request.random) == region;
            return tier.iter().any(|region| is_nearer(region) && is_down(region));
        }
        if tier.iter().any(is_down) {
            return true;
        }
    }
    false
}

/// Returns whether the request names a session in a `session_header`, which no other backend knows.
fn is_bound_to_backend(input: &RoutingInput<'_>, region: RegionIndex) -> bool {
    let pools = input.split.shares().iter().filter_map(|share| input.document.pool_at(region, share.pool));
    let mut headers = pools.filter_map(|pool| pool.session_header.as_deref());
    headers.any(|header| Session::of_request(header, input.request.headers).is_some())
}

/// Each region that declines a request costs it a round trip.
const DECLINES_MAX: usize = 2;
