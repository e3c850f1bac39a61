//! Adds the time to top-ups and to changes of the billing day.

use std::cell::LazyCell;

use graticule_node_api::tenants::FieldError;
use graticule_node_base::calendar::Period;
use graticule_node_consensus::history::Catalogue;
use graticule_node_editing::{Object, date_billing_day, date_top_ups};
use graticule_node_policy::policy::{Budget, TenantId};

use crate::refusal::Refusal;
use crate::resources::Latest;

/// Completes the document `new`, which replaces `old` at the fleet's time `now_s`.
pub(super) fn date(catalogue: &Catalogue, tenant: &TenantId, old: &Object, new: &mut Object, now_s: u64) {
    let published = LazyCell::new(|| Latest::of(catalogue, tenant).checked(tenant, &catalogue.plans()).ok());
    let quotas = || published.iter().flat_map(|document| document.quotas());
    date_billing_day(old, new, now_s, || {
        quotas().filter_map(|quota| quota.schedule()?.changed).any(|changed| changed.contains(now_s))
    });
    date_top_ups(new, now_s, |name| {
        let schedule = quotas().find(|quota| *quota.name == *name).and_then(Budget::schedule);
        schedule.is_some_and(|schedule| schedule.period != Period::Lifetime)
    });
}

pub(super) fn other_top_up() -> Refusal {
    Refusal::new(409, "top-up-exists", "Top-up exists", "").with_errors(vec![FieldError {
        pointer: String::new(),
        detail: "the tenant has a top-up with this id, and another budget, amount or consumer".to_owned(),
        help: Some("give each purchase an id of its own".to_owned()),
    }])
}
