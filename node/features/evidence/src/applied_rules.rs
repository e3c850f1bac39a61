//! Notices since when this node applies each tenant's rules.
//!
//! Records state that for idle tenants too: only a node that has new rules can show that another one lacks them.

use std::sync::{Arc, Weak};

use graticule_node_evidence_core::{
    Activity, Applied, Event, Interval, Period, Revision, Rule, Rules, Stamp,
};
use graticule_node_policy::policy::{Policy, TenantSettings};

use crate::activity::RuleTexts;
use crate::period::{LISTED_TENANTS_MAX, OpenPeriod, TenantLife};

/// The rules of all tenants in the last policy.
#[derive(Default)]
pub(crate) struct RuleWatch {
    policy: Weak<Policy>,
    /// Ordered by id, as in the policy.
    tenants: Vec<AppliedRules>,
    /// The beginning of the month for which all of them are listed.
    listed_month_s: Option<u64>,
}

struct AppliedRules {
    tenant: TenantLife,
    /// The same settings have the same rules.
    settings: Weak<TenantSettings>,
    rules: Rules,
    /// The first one with these rules, and when this process got it.
    revision: Revision,
    since_ms: u64,
    listed_month_s: Option<u64>,
}

impl RuleWatch {
    /// Notes the tenants that are new or have other rules.
    pub(crate) fn follow(&mut self, policy: &Arc<Policy>, texts: &mut RuleTexts, now_ms: u64) {
        if self.policy.as_ptr() == Arc::as_ptr(policy) {
            return;
        }
        let mut before = std::mem::take(&mut self.tenants).into_iter().peekable();
        let tenants = policy.tenants.iter().map(|tenant| {
            while before.next_if(|known| known.tenant.id < tenant.id).is_some() {}
            let settings = Arc::downgrade(&tenant.settings);
            match before.next_if(|known| known.tenant.id == tenant.id && known.tenant.life == tenant.life) {
                Some(known)
                    if known.settings.ptr_eq(&settings) || known.rules == texts.of(policy, tenant) =>
                {
                    AppliedRules { settings, ..known }
                }
                _ => AppliedRules {
                    tenant: TenantLife::of(tenant),
                    settings,
                    rules: texts.of(policy, tenant),
                    revision: Revision::of(policy, tenant),
                    since_ms: now_ms,
                    listed_month_s: None,
                },
            }
        });
        *self = Self { policy: Arc::downgrade(policy), tenants: tenants.collect(), listed_month_s: None };
    }

    /// Adds rules that the records of its month lack to the period. Returns the number of their tenants.
    pub(crate) fn list(&mut self, period: &mut OpenPeriod, now_ms: u64) -> usize {
        let month_s = Some(Period::month_of(period.heading.start_s).from);
        if self.listed_month_s == month_s {
            return 0;
        }
        let mut listed = 0;
        let unlisted = self.tenants.iter_mut().filter(|applied| applied.listed_month_s != month_s);
        for applied in unlisted.take(LISTED_TENANTS_MAX) {
            let stamp = Stamp { revision: applied.revision.clone(), time: Interval::at(now_ms) };
            let event = Event::Applied(Applied { since_ms: applied.since_ms });
            let mut activity = Activity::default();
            activity.add(&applied.rules, &stamp, Rule::CONNECTION, event, 1);
            period.add(applied.tenant.clone(), activity);
            applied.listed_month_s = month_s;
            listed += 1;
        }
        if listed < LISTED_TENANTS_MAX {
            self.listed_month_s = month_s;
        }
        listed
    }
}
