//! Decides whether a request may select a service tier, with `service_tier` or `speed`, by the prices that its target has.

use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::ServiceTier;

use crate::adaptation::Adaptation;
use crate::json::{Json, Object};

/// Returns whether a value of `service_tier` or `speed` may be sent. A surcharge that budgets would not count may not,
/// and the request is then processed as usual.
pub(super) fn may_select_tier(value: Json<'_>, tiers: &TierFactors) -> bool {
    let name = value.text();
    !value.is_string()
        || USUAL_TIERS.contains(&&*name)
        || ServiceTier::named(&name).is_some_and(|tier| tiers.get(tier).is_some())
}

/// Returns the tier with a price of its own that a request selects, unless the target has refused that.
pub(super) fn selected_tier(
    fields: &Object<'_>,
    tiers: &TierFactors,
    adaptation: &Adaptation,
) -> Option<ServiceTier> {
    let named = |key| ServiceTier::named(&fields.get(key).text());
    let sent = ["speed", "service_tier"].into_iter().filter(|key| !adaptation.removes(key));
    sent.filter_map(named).find(|tier| tiers.get(*tier).is_some())
}

const USUAL_TIERS: [&str; 6] = ["auto", "default", "flex", "on_demand", "standard", "standard_only"];
