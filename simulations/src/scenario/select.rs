//! Selectors, which refer to nodes or regions by name or place.

use std::collections::BTreeSet;

use graticule_node_reader::diagnostics::{listed, shortened};
use graticule_node_reader::toml_tree::Node;

use super::context::Context;
use super::form::Form;
use super::values::{list, place, text};
use crate::places;
use crate::plan::RegionPlan;

/// A list of selectors that results in nodes, in the order of the fleet.
pub(super) fn nodes() -> Form<Vec<String>> {
    selected("node or place", Sites::Always)
}

/// Like [`nodes`], for the nodes at which clients arrive.
pub(super) fn edges() -> Form<Vec<String>> {
    selected("node or place", Sites::IfNamed)
}

/// When a selector includes nodes behind NAT.
#[derive(Clone, Copy, PartialEq)]
enum Sites {
    Always,
    /// Only if it names the node or its region.
    IfNamed,
}

/// A list of selectors that results in regions.
pub(super) fn regions() -> Form<Vec<String>> {
    selected("region or place", Sites::Always).then(|context, _, nodes| {
        let selected = |region: &&RegionPlan| region.node_names().any(|name| nodes.contains(&name));
        Some(context.fleet.regions.iter().filter(selected).map(|region| region.name.clone()).collect())
    })
}

fn selected(what: &'static str, sites: Sites) -> Form<Vec<String>> {
    let selector = text().then(move |context, node, written| {
        Selector { context, node, written: &written, what }.select(sites)
    });
    let about = "Node names, region:NAME, country:CC, set:NAME, label:NAME, or any.";
    list(SELECTORS_MAX, selector).with("description", about).then(|context, node, selected| {
        if node.as_list().is_some_and(|written| written.is_empty()) {
            let region = context.fleet.regions.first();
            let region = region.map(|region| format!("`[\"region:{}\"]`, or ", region.name));
            let help = format!("write {}`[\"any\"]`", region.unwrap_or_default());
            context.diagnostics.error_with(node.location, "nothing is selected", help);
        }
        if selected.is_empty() {
            return None;
        }
        let selected: Vec<_> = selected.into_iter().flat_map(|at| at.value).collect();
        Some(context.fleet.node_names().filter(|name| selected.contains(name)).collect())
    })
}

/// One selector of a list.
struct Selector<'s> {
    context: &'s Context<'s>,
    node: &'s Node,
    written: &'s str,
    /// What errors call the selected things.
    what: &'s str,
}

impl Selector<'_> {
    /// Returns the selected nodes. Reports a selector that matches none.
    fn select(&self, sites: Sites) -> Option<Vec<String>> {
        let Self { context, node, written, .. } = *self;
        let mut found = self.matching_nodes()?;
        if found.is_empty() && !self.perhaps_broken() {
            self.report();
        }
        let is_place = written == places::ANY || written.contains(':') && !written.starts_with("region:");
        if sites == Sites::IfNamed && is_place && !found.is_empty() {
            found.retain(|name| context.fleet.region_of(name).is_some_and(|region| region.nat.is_none()));
            if found.is_empty() && !self.perhaps_broken() {
                let message =
                    format!("`{written}` selects only nodes behind NAT, which clients cannot reach");
                context.diagnostics.error_with(
                    node.location,
                    message,
                    "for clients at a site, write `region:NAME`",
                );
            }
        }
        (!found.is_empty()).then_some(found)
    }

    /// Returns `None` if the selector is an invalid place, which is reported.
    fn matching_nodes(&self) -> Option<Vec<String>> {
        let Self { context, node, written, .. } = *self;
        let fleet = &context.fleet;
        let of_regions = |selected: &dyn Fn(&RegionPlan) -> bool| -> Vec<String> {
            fleet.regions.iter().filter(|region| selected(region)).flat_map(RegionPlan::node_names).collect()
        };
        Some(match written.split_once(':') {
            None if written == places::ANY => of_regions(&|_| true),
            None => fleet.node_names().filter(|name| *name == written).collect(),
            Some(("region", name)) => of_regions(&|region| region.name == name),
            Some(("country" | "set" | "label", _)) => {
                place(context.diagnostics, node)?;
                let expanded = context.expand(written);
                of_regions(&|region| expanded.iter().any(|place| places::includes(place, region)))
            }
            Some(_) => Vec::new(),
        })
    }

    /// Returns whether a selector may refer to an invalid region, whose errors are reported elsewhere.
    fn perhaps_broken(&self) -> bool {
        let Self { context, written, .. } = *self;
        let broken = &context.broken;
        match written.split_once(':') {
            _ if context.fleet.regions.is_empty() => true,
            Some(("region", name)) => broken.contains(name),
            Some(("country" | "label", _)) => !broken.is_empty(),
            Some(("set", _)) => !broken.is_empty() && places::is_defined(written),
            Some(_) => false,
            None if written == places::ANY => !broken.is_empty(),
            None => written.rsplit_once('-').is_some_and(|(region, _)| broken.contains(region)),
        }
    }

    /// Reports a selector that matches nothing in the fleet.
    fn report(&self) {
        let Self { context, node, written, .. } = *self;
        let diagnostics = context.diagnostics;
        let regions = &context.fleet.regions;
        let names = regions.iter().map(|region| &*region.name);
        match written.split_once(':') {
            Some(("region", name)) => diagnostics.unknown(node.location, "region", name, names),
            Some(("set", name)) if !context.sets().contains(&name) => {
                diagnostics.unknown(node.location, "set", name, context.sets().into_iter());
            }
            Some(("label", name)) => _ = known_label(context, node, name),
            Some(("country" | "set", _)) => {
                let countries: BTreeSet<_> =
                    regions.iter().map(|region| format!("country:{}", region.country)).collect();
                let help = format!("regions are in {}", listed(countries.iter().map(String::as_str)));
                diagnostics.error_with(node.location, format!("no region is in `{written}`"), help);
            }
            Some(_) => diagnostics.error_with(
                node.location,
                format!("`{}` selects nothing", shortened(written)),
                "write a node's name, `region:x`, `country:DE`, `set:EU`, `label:x` or `any`",
            ),
            None => self.report_unknown_name(),
        }
    }

    fn report_unknown_name(&self) {
        let Self { context: Context { diagnostics, fleet, .. }, node, written, what } = *self;
        if fleet.region(written).is_some() {
            let help = format!("did you mean `region:{written}`?");
            return diagnostics.error_with(node.location, format!("unknown {what} `{written}`"), help);
        }
        let regions = fleet.regions.iter().map(|region| format!("region:{}", region.name));
        let known: Vec<_> = fleet.node_names().chain(regions).collect();
        diagnostics.unknown(node.location, what, written, known.iter().map(String::as_str));
    }
}

/// Returns whether a region has this label, or an invalid one may have it. Otherwise, reports the label
/// as unknown.
pub(super) fn known_label(context: &Context<'_>, node: &Node, name: &str) -> bool {
    let regions = &context.fleet.regions;
    let labels: BTreeSet<_> = regions.iter().flat_map(|region| &region.labels).map(String::as_str).collect();
    let is_known = labels.contains(name) || !context.broken.is_empty() || regions.is_empty();
    if !is_known {
        context.unknown(node, "label", labels.iter().copied());
    }
    is_known
}

/// Returns whether the fleet has a region, and reports it if not.
pub(super) fn known_region(context: &Context<'_>, node: &Node, name: &str) -> bool {
    let fleet = &context.fleet;
    let is_known = fleet.region(name).is_some() || context.broken.contains(name) || fleet.regions.is_empty();
    if !is_known {
        context.diagnostics.unknown(
            node.location,
            "region",
            name,
            fleet.regions.iter().map(|region| &*region.name),
        );
    }
    is_known
}

/// Maximum number of selectors in a list.
const SELECTORS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use crate::testing::scenario;

    fn nodes(selectors: &str) -> Vec<String> {
        scenario(&[&format!("load.web.edges = [{selectors}]")]).loads.remove(0).edges
    }

    #[test]
    fn every_kind_of_selector_selects_nodes() {
        assert_eq!(nodes("'eu-2'"), ["eu-2"]);
        assert_eq!(nodes("'country:US'"), ["us-1"]);
        for selector in ["'region:eu'", "'set:EU'", "'label:europe'"] {
            assert_eq!(nodes(selector), ["eu-1", "eu-2"], "{selector}");
        }
    }

    #[test]
    fn nodes_are_selected_once_and_in_the_order_of_the_fleet() {
        assert_eq!(nodes("'us-1', 'eu-2', 'region:eu'"), ["eu-1", "eu-2", "us-1"]);
    }

    #[test]
    fn keys_for_regions_select_the_regions_of_nodes() {
        assert_eq!(scenario(&["tenants.shop.pools = ['eu-2', 'eu-1']"]).fleet.tenants[0].pools, ["eu"]);
    }
}
