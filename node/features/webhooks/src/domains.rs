//! Follows the status of the domains that customers point at the fleet.
//!
//! That takes lookups, so tenants are checked in turns: soon if a host, a proof or a certificate has changed or a domain
//! is not ready yet, and otherwise in rotation.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_api::{Domain, DomainEvent};
use graticule_node_config::config::EventType;
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use tokio::time::sleep;

use crate::fact::{Condition, Fact, Owner, Subject, hosts};
use crate::{DomainSource, Webhooks};

/// The tenants with domains of their own. Times are those since the start.
#[derive(Default)]
struct Schedule {
    tenants: BTreeMap<TenantId, Watched>,
    /// When all tenants are looked at again; `None` before the first time.
    next_survey: Option<Duration>,
}

struct Watched {
    /// The hash of its hosts, proofs and certificates.
    fingerprint: u64,
    changed: Duration,
    due: Duration,
    is_urgent: bool,
}

/// Runs until the future is dropped.
pub(super) async fn watch(webhooks: &Arc<Webhooks>, source: &Arc<dyn DomainSource>) {
    let mut schedule = Schedule::default();
    let mut checked = Vec::new();
    loop {
        let shared = Arc::clone(&webhooks.shared);
        let surveyed = Arc::clone(source);
        let planning = webhooks.with(move |_, now| {
            for (tenant, is_ready) in checked {
                schedule.handle_checked(&tenant, is_ready, now.elapsed);
            }
            if schedule.next_survey.is_none_or(|time| time <= now.elapsed) {
                let policy = Arc::clone(&shared.snapshot().policy);
                let is_watched = |tenant: &Tenant| has_own_domain(&policy, tenant);
                schedule.survey(&policy, &surveyed.certificates(&is_watched), now.elapsed);
            }
            let due = schedule.due(now.elapsed);
            (schedule, due)
        });
        let due;
        (schedule, due) = planning.await.unwrap_or_default();
        checked = Vec::new();
        let mut facts = Vec::new();
        let found = join_all(due.iter().map(|tenant| check(webhooks, &**source, tenant))).await;
        for (tenant, found) in due.into_iter().zip(found) {
            let (own, is_ready) = found.unwrap_or_default();
            facts.extend(own);
            checked.push((tenant, is_ready));
        }
        if !facts.is_empty() {
            // The state of the destinations has the error.
            drop(webhooks.record(facts, false).await);
        }
        sleep(ROUND_TIME).await;
    }
}

/// Returns the facts about the domains of a tenant, and whether all of them are ready.
async fn check(webhooks: &Webhooks, source: &dyn DomainSource, id: &TenantId) -> Option<(Vec<Fact>, bool)> {
    let tenant = {
        let snapshot = webhooks.shared.snapshot();
        Arc::clone(snapshot.policy.tenant(snapshot.policy.tenant_by_id(id)?)?)
    };
    let domains = source.statuses(id).await?;
    let deriving = webhooks.with(move |_, _| {
        // The history can be ahead of what this node serves.
        let served: Vec<_> = hosts(&tenant).map(ToString::to_string).collect();
        let known = domains.iter().filter(|domain| served.contains(&domain.host));
        let facts: Vec<_> = known.filter_map(|domain| fact(Owner::of(&tenant), domain)).collect();
        let is_ready =
            facts.iter().filter(|fact| fact.condition == Condition::Ready).count() == domains.len();
        (facts, is_ready)
    });
    deriving.await.ok()
}

/// Returns `None` while a domain is on its way, or if its status is unknown.
fn fact(owner: Owner, domain: &Domain) -> Option<Fact> {
    let mut errors: Vec<_> = domain.errors.iter().flatten().map(|error| error.code.clone()).collect();
    // Without a history there is no status, and only the certificate tells.
    let status = match (&domain.status, domain.state.as_str()) {
        (Some(status), _) => status.as_str(),
        (None, "valid" | "file" | "uploaded") => "active",
        (None, "failed" | "overdue" | "key-lost") => {
            errors.push(CERTIFICATE_FAILED.to_owned());
            "pending-certificate"
        }
        (None, _) => return None,
    };
    let has = |code: &str| errors.iter().any(|known| known == code);
    let (condition, only_after) = match status {
        "lost" | "moved" => (Condition::Failing, None),
        "unproven" => return None,
        _ if has(CERTIFICATE_FAILED) => (Condition::Failing, None),
        "pending-dns" => (Condition::Failing, Some(Condition::Ready)),
        "active" if !has("lookup-failed") => (Condition::Ready, None),
        _ => return None,
    };
    let kind = if condition == Condition::Ready { EventType::DomainReady } else { EventType::DomainFailing };
    let Owner { tenant, life } = owner.clone();
    let data = DomainEvent { tenant, life, host: domain.host.clone(), status: status.to_owned(), errors };
    Some(Fact {
        condition,
        only_after,
        ..Fact::reached(owner, Subject::of_domain(&domain.host), kind, u64::MAX, &data)
    })
}

/// Returns whether a tenant has another host than those that are made from its id.
fn has_own_domain(policy: &Policy, tenant: &Tenant) -> bool {
    let is_platform = |parent: &str| {
        policy.plan_domains.iter().any(|known| known == parent)
            || policy.fleet.dns.as_ref().is_some_and(|zone| zone.name.as_str() == parent)
    };
    hosts(tenant).any(|host| {
        let parent = host.name().strip_prefix(tenant.id.as_str()).and_then(|rest| rest.strip_prefix('.'));
        host.is_certifiable() && !parent.is_some_and(is_platform)
    })
}

impl Schedule {
    fn survey(&mut self, policy: &Policy, certificates: &[Domain], now: Duration) {
        let mut hashers = BTreeMap::<&str, DefaultHasher>::new();
        for domain in certificates {
            (&domain.state, domain.cause.is_some()).hash(hashers.entry(&domain.tenant).or_default());
        }
        let mut known = std::mem::take(&mut self.tenants);
        for tenant in policy.tenants.iter().filter(|tenant| has_own_domain(policy, tenant)) {
            let mut hasher = hashers.remove(tenant.id.as_str()).unwrap_or_default();
            tenant.life.hash(&mut hasher);
            hosts(tenant).for_each(|host| host.name().hash(&mut hasher));
            tenant.proofs.iter().for_each(|proof| proof.state.name().hash(&mut hasher));
            let fingerprint = hasher.finish();
            // After a start, nothing is known to have changed.
            let changed = Watched {
                fingerprint,
                changed: now,
                due: Duration::ZERO,
                is_urgent: self.next_survey.is_some(),
            };
            let same = known.remove(&tenant.id).filter(|watched| watched.fingerprint == fingerprint);
            self.tenants.insert(tenant.id.clone(), same.unwrap_or(changed));
        }
        self.next_survey = Some(now + SURVEY_INTERVAL_PER_TENANT * policy.tenants.len() as u32);
    }

    /// Returns the urgent and the other tenants that have waited longest.
    fn due(&self, now: Duration) -> Vec<TenantId> {
        let mut all = Vec::new();
        for (is_urgent, count) in [(true, ROUND_URGENT_MAX), (false, ROUND_OTHERS_MAX)] {
            let due = self
                .tenants
                .iter()
                .filter(|(_, watched)| watched.is_urgent == is_urgent && watched.due <= now);
            let mut due: Vec<_> = due.collect();
            if due.len() > count {
                due.select_nth_unstable_by_key(count, |(_, watched)| watched.due);
            }
            all.extend(due.into_iter().take(count).map(|(tenant, _)| tenant.clone()));
        }
        all
    }

    fn handle_checked(&mut self, tenant: &TenantId, is_ready: bool, now: Duration) {
        if let Some(watched) = self.tenants.get_mut(tenant) {
            watched.is_urgent = !is_ready && now < watched.changed + URGENT_TIME;
            watched.due = now + if watched.is_urgent { URGENT_INTERVAL } else { INTERVAL };
        }
    }
}

const CERTIFICATE_FAILED: &str = "certificate-failed";
const ROUND_TIME: Duration = Duration::from_secs(1);
const ROUND_URGENT_MAX: usize = 8;
const ROUND_OTHERS_MAX: usize = 4;
/// This limits the cost of looking at all tenants.
const SURVEY_INTERVAL_PER_TENANT: Duration = Duration::from_micros(200);
/// How long after a change a tenant whose domains are not ready is urgent.
const URGENT_TIME: Duration = Duration::from_mins(20);
const URGENT_INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use graticule_node_api::DomainError;

    use super::*;

    #[test]
    fn only_certain_statuses_are_facts() {
        let condition = |status: &str, code: &str| {
            let errors = Some(vec![DomainError { code: code.to_owned(), detail: String::new() }]);
            let domain = Domain { status: Some(status.to_owned()), errors, ..Domain::default() };
            fact(Owner::default(), &domain).map(|fact| (fact.condition, fact.only_after))
        };
        assert_eq!(condition("active", "foreign-address"), Some((Condition::Ready, None)));
        assert_eq!(condition("pending-dns", "no-record"), Some((Condition::Failing, Some(Condition::Ready))));
        for (status, code) in [("moved", ""), ("lost", ""), ("pending-certificate", CERTIFICATE_FAILED)] {
            assert_eq!(condition(status, code), Some((Condition::Failing, None)), "{status}");
        }
        for (status, code) in [("active", "lookup-failed"), ("unproven", ""), ("pending-certificate", "")] {
            assert_eq!(condition(status, code), None, "{status}");
        }
    }
}
