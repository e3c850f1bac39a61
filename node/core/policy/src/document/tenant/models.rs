//! `[models.<alias>]`: the models that a tenant's clients can ask for, and the checks of the routes that lead to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::hosted_tool::{HostedTool, HostedTools};
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::text;

use super::gate::RouteTable;
use crate::digest::Canonical;
use crate::policy::{ModelAlias, ModelTarget, Models, ProviderName};

#[derive(Debug)]
pub(in crate::document) struct ModelsDocument {
    pub(in crate::document) aliases: Arc<Models>,
    /// Where each alias is written, in their order.
    pub(in crate::document) locations: Vec<Location>,
    /// Where each provider is first named.
    pub(in crate::document) providers: BTreeMap<ProviderName, Location>,
    /// Where each target is first named.
    pub(in crate::document) targets: BTreeMap<ModelTarget, Location>,
}

pub(super) fn read(tenant: &Table<'_>) -> Option<ModelsDocument> {
    let diagnostics = tenant.diagnostics();
    let written = tenant.optional("models", entries)?;
    if written.value.is_empty() {
        diagnostics.error_with(written.location, "no model", ALIAS_HELP);
    }
    if let Some(budget) = tenant
        .entry("budgets")
        .and_then(|entry| entry.node.get("tokens"))
        .filter(|budget| budget.get("unit").is_none())
    {
        diagnostics.warn(budget.location, "this budget counts requests", "add `unit = \"tokens\"`");
    }
    let mut aliases = Models::new();
    let mut locations = Vec::new();
    let mut providers = BTreeMap::new();
    let mut all_targets = BTreeMap::new();
    for entry in at_most(diagnostics, written.value, ALIASES_MAX, "models") {
        let Some(table) = alias_table(diagnostics, entry) else { continue };
        let output_tokens_max = ModelKeys::output_tokens_max(&table);
        let mut targets = Vec::new();
        let mut weights = Vec::new();
        for Located { value: (value, weight), location } in ModelKeys::targets(&table).unwrap_or_default() {
            if targets.contains(&value) {
                diagnostics.error(location, format!("`{value}` is written twice"));
            }
            providers.entry(value.provider.clone()).or_insert(location);
            all_targets.entry(value.clone()).or_insert(location);
            targets.push(value);
            weights.push(weight);
        }
        match weights.iter().flatten().count() {
            0 => weights = Vec::new(),
            1 => diagnostics.warn(
                entry.location,
                "a single `weight` has no effect",
                "give one to each target that shares the requests",
            ),
            _ => {}
        }
        let alias = ModelAlias {
            targets,
            weights,
            output_tokens_max,
            first_token_timeout: ModelKeys::first_token_timeout(&table),
            context_failover: ModelKeys::context_failover(&table),
            hosted_tools: HostedTools::default().with(ModelKeys::hosted_tools(&table)),
        };
        aliases.insert(entry.key.as_str().into(), alias);
        locations.push(entry.location);
    }
    Some(ModelsDocument { aliases: Arc::new(aliases), locations, providers, targets: all_targets })
}

fn alias_table<'d>(diagnostics: &'d Diagnostics, entry: &'d Entry) -> Option<Table<'d>> {
    if !is_model_name(&entry.key) {
        diagnostics.error(entry.location, format!("expected 1 to {NAME_BYTES_MAX} printable ASCII characters without spaces as the name of a model"));
        return None;
    }
    if let Some(rest) =
        entry.node.as_table().and_then(|inner| inner.iter().find(|rest| rest.node.get("targets").is_some()))
    {
        let help = "quote a name that has a dot: `[models.\"large-4.1\"]`";
        diagnostics.error_with(rest.location, "expected `targets`, found a further table", help);
        return None;
    }
    Table::open(diagnostics, &entry.node, ModelKeys::KEYS)
}

fn weighted_target(diagnostics: &Diagnostics, node: &Node) -> Option<(ModelTarget, Option<u16>)> {
    if node.as_table().is_none() {
        return Some((target(diagnostics, node)?, None));
    }
    let table = Table::open(diagnostics, node, TargetKeys::KEYS)?;
    let weight = TargetKeys::weight(&table);
    Some((TargetKeys::target(&table)?, weight))
}

fn target(diagnostics: &Diagnostics, node: &Node) -> Option<ModelTarget> {
    let written = text(diagnostics, node)?;
    let parts = written.split_once('/').filter(|(_, model)| is_model_name(model));
    let target = parts.and_then(|(provider, model)| {
        Some(ModelTarget { provider: provider.parse().ok()?, model: model.into() })
    });
    if target.is_none() {
        let message = format!("expected `PROVIDER/MODEL`, found `{}`", shortened(&written));
        diagnostics.error_with(
            node.location,
            message,
            "name one of the `[providers]` of fleet.toml, and its model",
        );
    }
    target
}

pub(in crate::document) fn is_model_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Reports routes that lack their models, or that anyone could use by an oversight.
pub(super) fn check_routes(tenant: &Table<'_>, routes: &[RouteTable<'_>], models: Option<&ModelsDocument>) {
    let diagnostics = tenant.diagnostics();
    let mut is_used = false;
    for RouteTable { prefix, table } in routes {
        let enabled = |key| table.entry(key).filter(|entry| entry.node.as_boolean() != Some(false));
        let Some(entry) = enabled("model_api").or_else(|| enabled("prompt")) else { continue };
        is_used = true;
        let above =
            routes.iter().filter(|other| other.prefix.matches(prefix.as_str())).map(|other| &other.table);
        if above.chain([tenant]).all(|table| table.entry("access").is_none()) {
            let help = "write `access = \"consumers\"`, or `access = \"anyone\"` if everybody may spend the tenant's tokens";
            diagnostics.error_with(entry.location, format!("`{}` without `access`", entry.key), help);
        }
        for other in ["rewrite", "cache"].into_iter().filter_map(enabled) {
            diagnostics.error_with(
                other.location,
                format!("`{}` does not apply to models", other.key),
                "leave it out",
            );
        }
        let Some(ModelsDocument { aliases, .. }) = models else {
            diagnostics.error_with(entry.location, format!("`{}` without models", entry.key), ALIAS_HELP);
            continue;
        };
        if let Some(node) = entry.node.get("model")
            && let Some(alias) = node.as_text().filter(|alias| !aliases.contains_key(*alias))
        {
            diagnostics.unknown(node.location, "model", alias, aliases.keys().map(AsRef::as_ref));
        }
    }
    if let Some(entry) = tenant.entry("models").filter(|entry| !is_used && !entry.location.is_inherited()) {
        diagnostics.warn(
            entry.location,
            "no route leads to the models",
            "add a `[[route]]` with `model_api = true` or `prompt`",
        );
    }
}

/// Reports the names in `models` of consumers that are no aliases. Those of a plan may be left to its tenants.
pub(super) fn check_consumers(tenant: &Table<'_>, models: Option<&ModelsDocument>, is_part: bool) {
    let Some(consumers) = tenant.entry("consumers").and_then(|entry| entry.node.as_table()) else { return };
    let diagnostics = tenant.diagnostics();
    let known = || models.into_iter().flat_map(|models| models.aliases.keys().map(AsRef::<str>::as_ref));
    for listed in consumers.iter().filter_map(|consumer| consumer.node.get("models")?.as_list()) {
        for node in listed.iter().filter(|node| !node.location.is_inherited()) {
            let Some(alias) = node.as_text() else { continue };
            if models.is_some_and(|models| models.aliases.contains_key(alias)) {
                continue;
            }
            if !is_part {
                diagnostics.unknown(node.location, "model", alias, known());
            } else if models.is_some() && tenant.entry("plan").is_none() {
                let message = format!("the plan has no model `{}`", shortened(alias));
                diagnostics.warn(
                    node.location,
                    message,
                    "correct the name, unless tenants define this model",
                );
            }
        }
    }
}

impl ModelsDocument {
    pub(super) fn canonical(&self) -> impl Iterator<Item = Canonical> {
        self.aliases.iter().map(|(name, alias)| {
            let ModelAlias {
                targets,
                weights,
                output_tokens_max,
                first_token_timeout,
                context_failover,
                hosted_tools,
            } = alias;
            let targets = targets.iter().map(|target| Canonical::of(&target.to_string()));
            let mut canonical =
                Canonical::of(name).list(targets).number(output_tokens_max.unwrap_or_default().into());
            for weight in weights {
                canonical = canonical.text("weight").number(weight.map_or(u64::MAX, u64::from));
            }
            if let Some(timeout) = first_token_timeout {
                canonical = canonical.text("first_token_timeout").number(timeout.as_millis() as u64);
            }
            for tool in hosted_tools.members() {
                canonical = canonical.text("hosted_tool").text(tool.name());
            }
            if *context_failover { canonical.text("context_failover") } else { canonical }
        })
    }
}

/// A target, with its weight if that is written.
type WeightedTarget = (ModelTarget, Option<u16>);

keys! {
    /// The keys of an alias.
    pub(super) struct ModelKeys;

    /// Each is `PROVIDER/MODEL`, in order of preference.
    fn targets: Option<Vec<Located<WeightedTarget>>> =
        list(8, custom(weighted_target, || text().also(table(TargetKeys::KEYS))))
            .non_empty()
            .required("[\"provider/model\"]");
    /// Caps the client's output limit, and applies if it sets none.
    fn output_tokens_max: Option<u32> = integer(1..=u32::MAX).optional();
    /// The wait for a target's first output.
    fn first_token_timeout: Option<Duration> = duration(millis(1)..=hours(1)).optional().keep_spelling();
    /// Tries the next target if a prompt is too long.
    fn context_failover: bool = boolean().or(false);
    /// The provider's tools that pass although residency restricts a request.
    fn hosted_tools: Vec<HostedTool> =
        values(HostedTool::NAMES.len(), one_of(HostedTool::NAMES)).or_default().since(8);
}

keys! {
    /// The keys of a target that is written as a table.
    struct TargetKeys;

    /// `PROVIDER/MODEL`.
    fn target: Option<ModelTarget> = string(target).required("\"provider/model\"");
    /// Its share among the targets that have a weight.
    fn weight: Option<u16> = integer(0..=1_000).optional();
}

const ALIAS_HELP: &str = "add `[models.<alias>]` with `targets`";
pub(super) const ALIASES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests;
