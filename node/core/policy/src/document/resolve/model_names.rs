//! Checks the models of a tenant's targets against their providers.

use graticule_node_reader::diagnostics::{Diagnostics, shortened};

use crate::document::global_names::doubt_about_model;
use crate::document::tenant::models::ModelsDocument;
use crate::policy::Fleet;

/// Reports the names that a provider's list lacks, and warns about suspect ones if it has no list.
pub(super) fn check(models: &ModelsDocument, fleet: &Fleet, diagnostics: &Diagnostics) {
    let mut listed_targets = 0;
    for (target, location) in &models.targets {
        let Some(provider) = fleet.provider(&target.provider) else { continue };
        let Some(listed) = &provider.models else {
            if let Some(doubt) = doubt_about_model(&target.model, provider.countries.as_ref()) {
                let message = format!("`{target}` {doubt}, but residency goes by the provider's `countries`");
                let help = format!(
                    "list it with its `countries` in fleet.toml: `[providers.{}.models.{:?}]`",
                    target.provider, target.model
                );
                diagnostics.warn(*location, message, help);
            }
            continue;
        };
        if !listed.contains_key(&target.model) {
            let message = format!(
                "the provider `{}` does not list the model `{}`",
                target.provider,
                shortened(&target.model)
            );
            let help = diagnostics.suggestion("model", &target.model, listed.keys().map(|name| &**name));
            diagnostics.error_with_optional_help(*location, message, help);
        }
        listed_targets += 1;
        if listed_targets == LISTED_TARGETS_MAX + 1 {
            diagnostics.error(*location, format!("more than {LISTED_TARGETS_MAX} different models of lists"));
        }
    }
}

/// An edge names each of them in the head of a relayed request.
const LISTED_TARGETS_MAX: usize = 256;
