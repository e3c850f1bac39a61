//! Which requests only a tenant's primary may serve, and whether it may serve them now.

use std::borrow::Cow;

use graticule_node_base::{Reason, RegionIndex, RegionSet};
use graticule_node_http::headers::{self, Headers, tenant_header};
use graticule_node_policy::policy::{
    ClientCountry, Content, PoolIndex, Primary, PrimaryRequests, Tenant, TrafficSplit,
};

use super::{Snapshot, permitted_regions};
use crate::placement::Placement;
use crate::pool::cookie;

/// Why a request goes to its tenant's primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrimaryUse {
    Write,
    /// Its client has just written, and replicas and caches may lack that write.
    ReadAfterWrite,
    /// The tenant has `requests = "all"`.
    Read,
}

impl PrimaryUse {
    /// Returns `None` for a request that any permitted region may serve. A connection to a service has the method
    /// `CONNECT`.
    pub fn of(
        snapshot: &Snapshot,
        tenant: &Tenant,
        content: &Content<'_>,
        client: ClientCountry,
    ) -> Option<Self> {
        let placement = snapshot.placement(tenant)?;
        let split = snapshot.in_cell(tenant, tenant.split_for(content));
        Self::in_placement(tenant, content, client, &split, || placement.region)
    }

    /// Like [`of`](Self::of), without a snapshot. `split` is that of the request in the tenant's current cell.
    #[inline]
    pub fn in_placement(
        tenant: &Tenant,
        content: &Content<'_>,
        client: ClientCountry,
        split: &TrafficSplit,
        primary_region: impl FnOnce() -> Option<RegionIndex>,
    ) -> Option<Self> {
        let regions = regions_with_pool(tenant, split);
        if split.without_backends().is_some() || regions.is_empty() {
            return None;
        }
        let by_rule = tenant.primary_by_rule(content);
        if by_rule.unwrap_or_else(|| !content.method.is_safe() || content.headers.contains("upgrade")) {
            return Some(Self::Write);
        }
        let primary = tenant.primary.as_deref()?;
        // The cookie is for the whole host, of which the primary need not serve every path.
        let has_written = !primary.read_after_write.is_zero()
            && written_epoch(content.headers).is_some()
            && primary_region().is_some_and(|region| {
                permitted_regions(tenant, content.path, client).contains(region) && regions.contains(region)
            });
        if has_written {
            return Some(Self::ReadAfterWrite);
        }
        (primary.requests == PrimaryRequests::All && by_rule.is_none()).then_some(Self::Read)
    }

    /// Like [`of`](Self::of), at a serving node. Fails unless this node and the edge agree that it may serve the request
    /// now.
    #[inline]
    pub fn of_relayed(
        snapshot: &Snapshot,
        tenant: &Tenant,
        content: &Content<'_>,
        client: ClientCountry,
    ) -> Result<Option<Self>, Reason> {
        if snapshot.has_placement(tenant) {
            Self::check_relayed(snapshot, tenant, content, client)
        } else {
            Ok(None)
        }
    }

    #[cold]
    fn check_relayed(
        snapshot: &Snapshot,
        tenant: &Tenant,
        content: &Content<'_>,
        client: ClientCountry,
    ) -> Result<Option<Self>, Reason> {
        let attested = content.headers.get(tenant_header::EPOCH);
        // An edge with other rules may know of a write that this node takes for a read.
        let usage = Self::of(snapshot, tenant, content, client).or(attested.map(|_| Self::Write));
        let Some((usage, placement)) = usage.zip(snapshot.placement(tenant)) else { return Ok(None) };
        let is_served = placement.region == Some(snapshot.here.region)
            && attested.is_none_or(|text| epoch(text) == Some(placement.epoch))
            && !usage.must_wait(&placement, content.headers);
        if is_served { Ok(Some(usage)) } else { Err(Reason::PrimaryHeld) }
    }

    /// Returns whether a request has to wait for the end of a hold.
    pub fn must_wait(self, placement: &Placement<'_>, headers: &Headers) -> bool {
        placement.is_held
            && match self {
                Self::Write => true,
                // Its client has already written to the next primary, through a node that has learnt of the move.
                Self::ReadAfterWrite => written_epoch(headers) > Some(placement.epoch),
                Self::Read => false,
            }
    }
}

impl Snapshot {
    /// Returns `split` with the tenant's current cell in place of its unnamed pool.
    pub fn in_cell<'s>(&self, tenant: &Tenant, split: &'s TrafficSplit) -> Cow<'s, TrafficSplit> {
        let Some(name) = self.placement(tenant).and_then(|placement| placement.pool) else {
            return Cow::Borrowed(split);
        };
        let cell = tenant.named.index_of(name);
        // If the cell is missing, no other pool has the tenant's data.
        Cow::Owned(split.with_default(cell.unwrap_or(PoolIndex::NONE)))
    }
}

/// Returns the `Set-Cookie` for the response to a write. The client expires it, so the clocks of nodes do not matter.
pub fn cookie_after_write(primary: &Primary, epoch: u64, request: &Headers) -> Option<String> {
    let seconds = primary.read_after_write.as_millis().div_ceil(1_000);
    // It grants nothing, and the pages of other sites must read their writes too.
    let cross_site = if headers::forwarded_proto_is_tls(request) { "; SameSite=None; Secure" } else { "" };
    (seconds > 0).then(|| format!("{COOKIE}={epoch}; Max-Age={seconds}; Path=/; HttpOnly{cross_site}"))
}

fn regions_with_pool(tenant: &Tenant, split: &TrafficSplit) -> RegionSet {
    split.shares().iter().map(|share| tenant.regions_of(share.pool)).fold(RegionSet::EMPTY, RegionSet::union)
}

/// Returns the epoch of the client's last write, if that was recent.
fn written_epoch(headers: &Headers) -> Option<u64> {
    epoch(headers.get(tenant_header::WRITTEN).or_else(|| cookie(headers, COOKIE.as_bytes()))?)
}

fn epoch(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

const COOKIE: &str = "graticule-primary";
