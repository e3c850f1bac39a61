//! The fields of a request that depend on the prices and the output limit of its target.

use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::ServiceTier;

use crate::json::{Json, Object, ObjectWriter};

/// Returns whether a value of `service_tier` or `speed` may be sent. A surcharge that budgets would not count may not,
/// and the request is then processed as usual.
pub(super) fn may_select_tier(value: Json<'_>, tiers: &TierFactors) -> bool {
    let name = value.text();
    !value.is_string()
        || USUAL_TIERS.contains(&&*name)
        || ServiceTier::named(&name).is_some_and(|tier| tiers.get(tier).is_some())
}

/// Returns the tier with a price of its own that a request selects.
pub(super) fn selected_tier(fields: &Object<'_>, tiers: &TierFactors) -> Option<ServiceTier> {
    let named = |key| ServiceTier::named(&fields.get(key).text());
    ["speed", "service_tier"].into_iter().filter_map(named).find(|tier| tiers.get(*tier).is_some())
}

/// Returns `thinking` for a request whose output limit is lowered to `limit`, unless it can stay. Its budget must be
/// below the limit.
pub(super) fn thinking_within(thinking: Json<'_>, limit: u64) -> Option<ObjectWriter> {
    let thinking = thinking.as_object()?;
    if thinking.get("budget_tokens").as_u64()? < limit {
        None
    } else if limit <= THINKING_TOKENS_MIN {
        Some(ObjectWriter::of_kind("disabled"))
    } else {
        // A quarter is left for the answer.
        let budget = (limit - limit / 4).max(THINKING_TOKENS_MIN);
        Some(thinking.without(&["budget_tokens"]).with("budget_tokens", budget))
    }
}

const USUAL_TIERS: [&str; 6] = ["auto", "default", "flex", "on_demand", "standard", "standard_only"];
/// Anthropic refuses a smaller budget.
const THINKING_TOKENS_MIN: u64 = 1024;
