//! Whether this edge may store the response to a request, and under which key.

use std::borrow::Cow;
use std::sync::Arc;

use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_cache_core::{Caller, Lookup, Profile, bypass, remove_conditions};
use graticule_node_policy::policy::{Cache, Content, Inherited, Tenant};
use graticule_node_routing::decide::{Snapshot, permitted_regions};

use super::request::{reduced, view};
use crate::message::UpstreamRequest;
use crate::pipeline::edge_request::{EdgeRequest, Routed};
use crate::pipeline::parse::RequestFacts;

/// A request whose response this edge may store.
pub(super) struct Cacheable<'a> {
    pub(super) tenant: &'a Arc<Tenant>,
    pub(super) settings: &'a Inherited<Cache>,
    pub(super) head: Cow<'a, UpstreamRequest>,
    pub(super) profile: Profile,
}

impl<'a> Cacheable<'a> {
    pub(super) fn of(edge: &'a EdgeRequest, routed: &'a Routed) -> Option<Self> {
        let EdgeRequest { gateway, facts, .. } = edge;
        let applied = edge.gate.applied()?;
        let settings = applied.cache()?;
        if !routed.explained.rationale.record_here || applied.is_guarded() || bypass_reason(edge).is_some() {
            return None;
        }
        let tenant = routed.tenant()?;
        let caller = Caller {
            is_consumer: edge.record.consumer.is_some(),
            ask: None,
            consumers: &tenant.gate.as_ref()?.consumers,
            presented: &facts.request.headers,
            content_rule: tenant.content_rule(&facts.content()),
            regions: permitted_regions(tenant, facts.path(), routed.explained.rationale.client),
        };
        let head = applied.for_cache(&facts.request);
        let profile = view(&settings.table, &head, facts.path())
            .profile(&caller, gateway.shared.cache.secret(&*gateway.world.random));
        Some(Self { tenant, settings, head, profile })
    }

    pub(super) fn lookup(&'a self, snapshot: &'a Snapshot) -> Lookup<'a> {
        Lookup {
            tenant: self.tenant,
            fleet: &snapshot.policy.fleet,
            profile: &self.profile,
            headers: &self.head.headers,
        }
    }

    /// Returns whether the request of a fetch goes to the same pools. If not, it is cached after they are selected.
    pub(super) fn keeps_content_rule(&self, facts: &RequestFacts) -> bool {
        self.tenant.content.is_empty() || {
            let mut head = reduced(&self.settings.table, &facts.request);
            remove_conditions(&mut head.headers);
            let content = Content {
                query: head.target.query().unwrap_or_default(),
                headers: &head.headers,
                ..facts.content()
            };
            self.tenant.content_rule(&content) == self.tenant.content_rule(&facts.content())
        }
    }
}

/// Returns why no cache responds to the request, if so.
pub(super) fn bypass_reason(edge: &EdgeRequest) -> Option<CacheReason> {
    let request = &edge.facts.request;
    bypass(&request.method, &request.headers, request.is_upgrade, !edge.body.stream.is_empty())
}
