//! Keeps the CA of one namespace from vouching for clients at the paths of another.
//!
//! Where a client certificate is optional, nodes accept the certificates of all the tenant's consumers, and tell the
//! backend that they are verified. So a host with such a path can trust the CAs of only one namespace.

use super::annotations::CLOSED;
use crate::model::{Rule, Source};
use crate::report::{Objection, Reports};
use crate::tenant::{Tenant, Traffic};

/// The client certificates that the rules of one Ingress ask for.
#[derive(PartialEq)]
struct Trust {
    source: Source,
    ca: String,
    is_optional: bool,
}

/// Closes the rules whose client certificates conflict with those of the owner, or of an earlier guest.
pub(crate) fn separate_authorities(tenant: &mut Tenant, reports: &mut Reports) {
    let owner = tenant.owner().map(str::to_owned);
    let Traffic::Http(entries) = &mut tenant.traffic else { return };
    let mut rules: Vec<_> = entries.iter_mut().map(|entry| &mut entry.rule).collect();
    rules.sort_by_key(|rule| owner.as_deref() != Some(rule.source.namespace()));
    let mut accepted = Vec::<Trust>::new();
    for rule in rules {
        let Some(trust) = Trust::of(rule) else { continue };
        if let Some(earlier) = accepted.iter().find(|earlier| earlier.conflicts_with(&trust)) {
            let message = format!(
                "paths of {} get 503: {} trusts other CAs for this host, and one of the two does not require a \
                 client certificate; require it in both, or use a separate host",
                tenant.host, earlier.source
            );
            reports.note(&rule.source, Objection::new(CLOSED, message));
            *rule = rule.closed();
        } else if !accepted.contains(&trust) {
            accepted.push(trust);
        }
    }
}

impl Trust {
    fn of(rule: &Rule) -> Option<Self> {
        let mut consumers = rule.tenant.get("consumers")?.as_object()?.values();
        Some(Self {
            source: rule.source.clone(),
            ca: consumers.find_map(|consumer| consumer.get("ca")?.as_str())?.to_owned(),
            is_optional: !rule.policies.contains_key("access"),
        })
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.source.namespace() != other.source.namespace()
            && self.ca != other.ca
            && (self.is_optional || other.is_optional)
    }
}
