//! Applies residency rules to providers: one is permitted if a region in each of its countries, with its labels, would be.

use graticule_geo::Place;
use graticule_node_reader::diagnostics::{Diagnostics, Located};

use crate::document::fleet::FleetDocument;
use crate::document::tenant::models::ModelsDocument;
use crate::document::tenant::{PermissionRules, PermittedPlaces};
use crate::policy::{Fleet, ModelTarget, Provider, Tenant};

/// Returns the last tier that one of the provider's countries is in; `None` if one is not permitted. `denied` is what the
/// enclosing rules deny. The fleet must define all places.
pub(super) fn tier(
    fleet: &FleetDocument,
    provider: &Provider,
    rules: &PermissionRules,
    denied: &[Located<Place>],
) -> Option<usize> {
    let tiers = || std::iter::once(&rules.allow).chain(&rules.fallback);
    let Some(countries) = &provider.countries else {
        let denies_nothing = rules.deny.is_empty() && denied.is_empty();
        return tiers().position(|tier| denies_nothing && matches!(tier, PermittedPlaces::Anywhere));
    };
    countries.iter().try_fold(0, |last, country| {
        let includes = |places: &[Located<Place>]| {
            places
                .iter()
                .any(|place| fleet.sets().includes(&place.value, *country, &provider.labels) == Ok(true))
        };
        let tier = tiers().position(|tier| match tier {
            PermittedPlaces::Anywhere => true,
            PermittedPlaces::Places(places) => includes(places),
        })?;
        (!includes(&rules.deny) && !includes(denied)).then_some(tier.max(last))
    })
}

/// Warns about aliases whose requests are all refused. A plan lists targets for tenants with different rules, so single
/// targets may be forbidden.
pub(super) fn warn_about_unusable_models(
    models: &ModelsDocument,
    tenant: &Tenant,
    fleet: &Fleet,
    diagnostics: &Diagnostics,
) {
    let is_usable = |target: &ModelTarget| {
        // The tenants of a plan share this result, whatever their ids are.
        let is_offered = |provider: &Provider| tenant.plan.is_some() || provider.is_offered_to(&tenant.id);
        fleet.provider(&target.provider).is_some_and(is_offered)
            && tenant.permissions().any(|permission| permission.provider_tier(&target.provider).is_some())
    };
    for ((name, alias), location) in models.aliases.iter().zip(&models.locations) {
        if !location.is_inherited() && !alias.targets.iter().any(is_usable) {
            let help = "the rules must permit all `countries` of a provider, and its `tenants` must not leave this one out";
            diagnostics.warn(
                *location,
                format!("no target of `{name}` is permitted, so its requests are refused"),
                help,
            );
        }
    }
}
