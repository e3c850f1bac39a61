//! Decides when a request in flight to a tenant's primary is ended, because writes are now held or the primary has moved.
//!
//! The grace period depends on the kind of request, and on how far its response has come.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::Revocation;
use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_policy::policy::{Content, Tenant};
use graticule_node_routing::decide::{PrimaryUse, Snapshot};
use graticule_node_routing::review::same_tenant;
use http::Method;

use super::{HeldHead, Terms};

/// The terms of a request that only the primary may serve.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrimaryTerms {
    kind: Kind,
    epoch: u64,
    /// When a review first found that it has to end.
    outdated_since: Option<Moment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    /// A write by a content rule, such as a long poll.
    SafeWrite,
    Write,
    /// An upgrade, or a connection to a service.
    Connection,
}

/// How far a request in flight has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gateway) enum Stage {
    Unanswered,
    /// Its response is a stream of messages, which may never end.
    Streaming,
    Responding,
}

impl PrimaryTerms {
    pub(crate) fn new(usage: PrimaryUse, epoch: u64, method: &Method, headers: &Headers) -> Self {
        let kind = match usage {
            PrimaryUse::Read | PrimaryUse::ReadAfterWrite => Kind::Read,
            PrimaryUse::Write if method == Method::CONNECT || headers.contains("upgrade") => Kind::Connection,
            PrimaryUse::Write if method.is_safe() => Kind::SafeWrite,
            PrimaryUse::Write => Kind::Write,
        };
        Self { kind, epoch, outdated_since: None }
    }
}

impl Kind {
    /// Returns how long a request may continue after a hold or a move.
    fn grace(self, stage: Stage) -> Duration {
        match (self, stage) {
            (Self::Connection, Stage::Streaming | Stage::Responding) => Duration::ZERO,
            (_, Stage::Streaming) | (Self::SafeWrite, _) => STREAM_GRACE,
            (Self::Read, Stage::Responding) => Duration::MAX,
            _ => REQUEST_GRACE,
        }
    }
}

impl Terms {
    /// Returns whether [`review_primary`](Self::review_primary) may have a new result under the same documents.
    pub(in crate::gateway) fn is_primary_due(&self, has_new_placements: bool) -> bool {
        has_new_placements || self.primary().is_some_and(|terms| terms.outdated_since.is_some())
    }

    /// Fails if a hold or a move ends the request now.
    pub(in crate::gateway) fn review_primary(
        &mut self,
        snapshot: &Snapshot,
        stage: Stage,
        now: Moment,
    ) -> Result<(), Revocation> {
        let Some(before) = self.tenant() else { return Ok(()) };
        if self.is_for_task || !snapshot.policy.has_primaries && snapshot.placements.moves.is_empty() {
            return Ok(());
        }
        let (_, tenant) = same_tenant(snapshot, &before.id, &before.life)?;
        let Some(placement) = snapshot.placement(tenant) else { return Ok(()) };
        if before.primary.is_none() && self.primary().is_none() {
            self.details_mut().primary = self.classify(snapshot, tenant, placement.epoch, stage);
        }

        let serving =
            self.placement.serving.and_then(|index| self.placement.active.policy.fleet.region(index));
        let serving = serving.and_then(|region| snapshot.policy.fleet.region_by_name(&region.name));
        let is_write_here = self.is_write_here();
        let Some(terms) = self.details.as_mut().and_then(|details| details.primary.as_mut()) else {
            return Ok(());
        };
        let has_moved =
            terms.epoch != placement.epoch || tenant.primary.is_some() && serving != placement.region;
        let is_outdated = has_moved || is_write_here && placement.is_held;
        if !is_outdated {
            terms.outdated_since = None;
            return Ok(());
        }
        // A forced move or a new `[primary]` leaves writes at a standby, where no hold counts them.
        let grace = if has_moved && is_write_here { Duration::ZERO } else { terms.kind.grace(stage) };
        if now.since(*terms.outdated_since.get_or_insert(now)) >= grace {
            Err(Revocation::Primary)
        } else {
            Ok(())
        }
    }

    /// Returns the terms of a request that began before its tenant had a primary, or before its move.
    fn classify(
        &self,
        snapshot: &Snapshot,
        tenant: &Tenant,
        epoch: u64,
        stage: Stage,
    ) -> Option<PrimaryTerms> {
        self.placement.serving?;
        let no_headers = Headers::new();
        let (method, target, headers) = match &self.origin.head {
            HeldHead::Whole(head) if tenant.is_portal_host(head.authority.host()) => return None,
            HeldHead::Whole(head) => (head.method.clone(), &head.target, &head.headers),
            // Its method is no longer known, so all but downloads count as writes.
            HeldHead::Target(_) if stage == Stage::Responding => return None,
            HeldHead::Target(target) => (Method::POST, &**target, &no_headers),
        };
        let path = path::read(target.path()).ok()?.path;
        let content =
            Content { method: &method, path: &path, query: target.query().unwrap_or_default(), headers };
        let usage = PrimaryUse::of(snapshot, tenant, &content, self.placement.country)?;
        Some(PrimaryTerms::new(usage, epoch, &method, headers))
    }

    /// Returns whether the request is a write that a backend of this region may have.
    pub(crate) fn is_write_here(&self) -> bool {
        self.primary().is_some_and(|terms| terms.kind != Kind::Read)
            && self.placement.serving == Some(self.placement.active.region)
    }

    fn primary(&self) -> Option<&PrimaryTerms> {
        self.details.as_ref()?.primary.as_ref()
    }
}

/// Enough for a gRPC call or an event stream that is about to end anyway.
const STREAM_GRACE: Duration = Duration::from_secs(2);
/// A request that takes longer than this counts as a long poll.
const REQUEST_GRACE: Duration = Duration::from_secs(10);
