//! Checks that budgets of tokens and cost can count what the tenant uses.

use graticule_node_reader::diagnostics::Diagnostics;

use crate::document::tenant::TenantDocument;
use crate::policy::{BudgetUnit, Fleet, ModelTarget};

pub(super) fn check(document: &TenantDocument, fleet: &Fleet, diagnostics: &Diagnostics) {
    let budgets = document.budgets.iter().zip(&document.budget_locations);
    let mut budgets = budgets.filter(|(budget, _)| budget.is_for_models());
    let Some(models) = &document.models else {
        // A plan may limit the models that only some of its tenants have.
        for (budget, location) in budgets.filter(|(_, location)| !location.is_inherited()) {
            let message = format!(
                "this budget of {} limits nothing, because the tenant has no models",
                budget.unit.into_str()
            );
            diagnostics.warn(
                *location,
                message,
                "add `[models.NAME]`, or limit requests with `unit = \"requests\"`",
            );
        }
        return;
    };
    let Some((budget, location)) = budgets.find(|(budget, _)| budget.unit == BudgetUnit::Cost) else {
        return;
    };
    let is_unpriced = |target: &&ModelTarget| {
        fleet.provider(&target.provider).is_some_and(|provider| !provider.prices.contains_key(&*target.model))
    };
    for (name, alias) in models.aliases.iter() {
        for target in alias.targets.iter().filter(is_unpriced) {
            let message = format!(
                "the quota `{}` cannot count the cost of `{name}`, because `{target}` has no price",
                budget.name
            );
            let help = format!(
                "add `prices.{:?} = {{ input = \"..\", output = \"..\" }}` to `[providers.{}]` in fleet.toml; a free model has \"0\"",
                target.model, target.provider
            );
            diagnostics.error_with(*location, message, help);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::document::testing::{PROVIDERS, load_models, loaded, shown, tenant_with_budgets};

    const TENANT: &str = "residency.allow = ['any']
access = 'anyone'
models.chat.targets = ['eu/large']
route = [{ path_prefix = '/v1', model_api = true, residency.allow = ['set:EU'] }]
budgets.spend = { unit = 'cost', quota = '5/month' }";

    #[test]
    fn quota_of_cost_needs_a_price_for_every_target() {
        let priced = PROVIDERS.replace("key = 'eu'", "prices.large = { input = '0', output = '0' }");
        assert!(load_models(&priced, TENANT).is_ok());
        let second = TENANT.replace("'eu/large'", "'eu/large', 'eu/v4.1'");
        let error = shown(&load_models(&priced, &second).unwrap_err());
        assert!(error.contains("`eu/v4.1` has no price") && error.contains("prices.\"v4.1\""), "{error}");
    }

    #[test]
    fn budget_of_tokens_without_models_is_a_warning() {
        let warnings = loaded(&[tenant_with_budgets("a", "a = { unit = 'tokens', rate = '5/s' }")]).warnings;
        assert!(shown(&warnings).contains("limits nothing"));
    }

    #[test]
    fn only_the_regions_of_routes_to_models_charge_tokens() {
        let policy = load_models(PROVIDERS, &TENANT.replace("cost", "tokens")).unwrap().policy;
        let tenant = &policy.tenants[0];
        let regions = tenant.regions_charging(&tenant.budgets[0]).unwrap();
        let charges =
            |name: &str| regions.contains(policy.fleet.region_by_name(&name.parse().unwrap()).unwrap());
        assert_eq!(["de", "us"].map(charges), [true, false]);
    }
}
