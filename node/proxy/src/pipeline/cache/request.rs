//! A request in the form that the cache's tasks can keep.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_cache_core::{
    Entry, Lookup, Profile, Request, Signature, invalidated_urls, reduce_encodings,
};
use graticule_node_policy::policy::{Cache, Inherited, Policy, Tenant};

use crate::gateway::Gateway;
use crate::message::{Response, UpstreamRequest};

pub(super) struct CacheRequest {
    pub(super) gateway: Rc<Gateway>,
    pub(super) policy: Arc<Policy>,
    pub(super) tenant: Arc<Tenant>,
    pub(super) settings: Inherited<Cache>,
    /// With the identity of the caller, and before rewrites.
    pub(super) head: UpstreamRequest,
    /// The path in the form that rules match.
    pub(super) path: String,
    pub(super) profile: Profile,
}

/// What a client's signature lets the cache change in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signing {
    /// It has none, or one that covers nothing which the cache changes.
    Free,
    /// No range or condition may be added or removed.
    FixedConditions,
    /// It covers what the key leaves out, so that the response must not be stored.
    Verbatim,
}

impl CacheRequest {
    pub(super) fn signing(&self) -> Signing {
        let head = &self.head;
        let Some(signature) = Signature::of(head.target.query(), &head.headers) else { return Signing::Free };
        let reduced = reduced(&self.settings.table, head);
        if reduced.target != head.target || !signature.survives(&head.headers, &reduced.headers) {
            Signing::Verbatim
        } else if signature.covers_conditions() {
            Signing::FixedConditions
        } else {
            Signing::Free
        }
    }

    /// Returns the bytes of an entry's body or object that the client gets.
    pub(super) fn content(&self, entry: &Entry) -> Range<usize> {
        entry.reply(&self.head.method, &self.head.headers, self.gateway.world.clock.now()).content
    }

    pub(super) fn view(&self) -> Request<'_> {
        view(&self.settings.table, &self.head, &self.path)
    }

    pub(super) fn lookup(&self) -> Lookup<'_> {
        Lookup {
            tenant: &self.tenant,
            fleet: &self.policy.fleet,
            profile: &self.profile,
            headers: &self.head.headers,
        }
    }
}

pub(super) fn view<'a>(settings: &'a Cache, head: &'a UpstreamRequest, path: &'a str) -> Request<'a> {
    let UpstreamRequest { method, authority, target, headers, .. } = head;
    Request { settings, method, authority, target, path, headers }
}

/// Returns a request without what the cache ignores, so that the response cannot depend on that.
pub(super) fn reduced(settings: &Cache, head: &UpstreamRequest) -> UpstreamRequest {
    let target = settings.without_ignored(head.target.as_str());
    let mut head = head.clone();
    if target != head.target.as_str()
        && let Ok(target) = target.into_owned().try_into()
    {
        head.target = target;
    }
    reduce_encodings(&mut head.headers);
    head
}

/// Removes what a request has changed or found outdated from this node's cache, if its method is unsafe.
pub(in crate::pipeline) fn invalidate<B>(
    gateway: &Gateway,
    tenant: &Tenant,
    head: &UpstreamRequest,
    response: &Response<B>,
) {
    let Some(gate) = tenant.gate.as_deref().filter(|_| !head.method.is_safe()) else { return };
    for url in invalidated_urls(gate, &head.authority, &head.target, response.status(), response.headers()) {
        gateway.shared.cache.write().invalidate(&tenant.id, url);
    }
}
