//! Lists the ways by which requests reach the paths of backends.
//!
//! Policies change only at the paths that a document names. So those paths, and one below each, stand for all. They are followed
//! to the backend, and from there back through every rewrite.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;

use super::{Analysis, Layer, Limit};
use crate::policy::ContentCondition;
use crate::regex::Matches;
use crate::rules::respond::responding_route;
use crate::rules::route_policy::Protection;
use crate::rules::{GateRoute, MatchedRoutes};

/// The requests for one path that select the same content rule.
#[derive(Clone)]
pub(super) struct Entrance {
    pub(super) path: String,
    /// Whether the document names this very path.
    pub(super) is_named: bool,
    pub(super) routes: MatchedRoutes,
    pub(super) rule: Option<usize>,
    pub(super) is_rewritten_by_rule: bool,
    /// The path that a backend would receive, without a trailing `/`.
    pub(super) target: String,
}

/// Returns the entrances below the `claimed` prefixes, grouped by the path that backends receive.
pub(super) fn by_target(
    analysis: &Analysis<'_>,
    claimed: &BTreeSet<PathPrefix>,
) -> Result<Vec<Vec<Entrance>>, Limit> {
    let mut rewrites = rewrites(analysis);
    if rewrites.is_empty() {
        return Ok(Vec::new());
    }
    rewrites.insert((String::new(), String::new()));
    let named = named_paths(analysis, claimed);
    let mut paths: BTreeSet<_> = named.iter().map(String::as_str).flat_map(with_child).collect();
    paths.extend(unclosed_spellings(analysis).map(|(_, spelling)| spelling));
    let mut targets = BTreeSet::new();
    for path in &paths {
        targets.extend(Entrance::all(analysis, path)?.into_iter().map(|entrance| entrance.target));
    }
    // Routes also restrict the paths that rules rewrite to.
    if analysis.gate.rules.iter().any(|rule| rule.rewrite.is_some()) {
        targets.extend(analysis.routes.iter().flat_map(|layer| with_child(layer.prefix().as_str())));
    }
    for target in &targets {
        analysis.spend(rewrites.len())?;
        for (from, to) in &rewrites {
            if let Some((start, rest)) = target.split_at_checked(to.len())
                && start.eq_ignore_ascii_case(to)
                && (rest.is_empty() || rest.starts_with('/'))
            {
                let path = format!("{from}{rest}");
                analysis.spend(path.len() + claimed.len())?;
                paths.insert(if path.is_empty() { "/".to_owned() } else { path });
            }
        }
    }
    let mut groups = BTreeMap::<String, Vec<Entrance>>::new();
    for path in paths.iter().filter(|path| claimed.iter().any(|prefix| prefix.matches(path))) {
        for mut entrance in Entrance::all(analysis, path)? {
            entrance.is_named = named.contains(path);
            // Many backends ignore letter case.
            groups.entry(entrance.target.to_ascii_lowercase()).or_default().push(entrance);
        }
    }
    Ok(groups.into_values().collect())
}

/// Returns the content rules whose error, such as 404, closes only their own spelling of a path, each with another one.
pub(super) fn unclosed_spellings(analysis: &Analysis<'_>) -> impl Iterator<Item = (usize, String)> {
    analysis.gate.rules.iter().zip(&analysis.rules).enumerate().filter_map(|(at, (rule, layer))| {
        let is_error = rule.tables.respond.as_ref()?.table.status.is_client_error();
        let spelling = layer.path.to_ascii_uppercase();
        (is_error && rule.refusal().is_none() && spelling != layer.path).then_some((at, spelling))
    })
}

/// Returns each prefix that is rewritten, with its replacement.
fn rewrites(analysis: &Analysis<'_>) -> BTreeSet<(String, String)> {
    let of_routes = analysis.gate.routes.iter().filter_map(|route| {
        let from = &route.rewrite.as_ref()?.path_prefix;
        Some((from, rewritten(route, from.as_path())?))
    });
    let of_rules = analysis.gate.rules.iter().filter_map(|rule| {
        let from = &rule.tables.path_prefix;
        Some((from, rule.rewrite.as_ref()?.matched_path(from, from.as_path())?))
    });
    of_routes
        .chain(of_rules)
        .map(|(from, to)| (from.as_str().to_owned(), to.trim_end_matches('/').to_owned()))
        .collect()
}

fn rewritten(route: &GateRoute, requested: &str) -> Option<String> {
    let rewrite = route.rewrite.as_ref()?;
    let written = format!("/{}{}", rewrite.table, requested.strip_prefix(rewrite.path_prefix.as_str())?);
    path::read(&written).ok().map(|read| read.path.into_owned())
}

fn named_paths(analysis: &Analysis<'_>, claimed: &BTreeSet<PathPrefix>) -> BTreeSet<String> {
    let body = analysis.body;
    let prefixes = (analysis.routes.iter().chain(&analysis.rules).map(Layer::prefix))
        .chain(body.routes.iter().map(|route| &route.path_prefix.value))
        .chain(body.budgets.iter().filter_map(|budget| budget.condition.path_prefix.as_ref()))
        .chain(claimed);
    let exact = analysis.rules.iter().map(|rule| rule.path.as_str());
    prefixes.map(PathPrefix::as_path).chain(exact).map(str::to_owned).collect()
}

/// Returns a path, and one that stands for those below it.
fn with_child(path: &str) -> [String; 2] {
    [path.to_owned(), format!("{}/*", path.trim_end_matches('/'))]
}

/// Returns the parts of a condition that the analysis evaluates. All others may hold or not.
pub(super) fn path_conditions(condition: &ContentCondition) -> ContentCondition {
    ContentCondition {
        path_prefix: condition.path_prefix.clone(),
        path: condition.path.clone(),
        path_regex: condition.path_regex.clone(),
        ..ContentCondition::default()
    }
}

/// Returns which of the paths that `path` stands for meet the conditions on paths.
pub(super) fn matches(condition: &ContentCondition, path: &str) -> Matches {
    let is_below = condition.path_prefix.as_ref().is_none_or(|prefix| prefix.matches(path));
    match (&condition.path_regex, path.strip_suffix('*')) {
        (Some(regex), Some(parent)) if is_below => regex.matches_after(parent),
        _ if condition.covers_path(path) => Matches::Always,
        _ => Matches::Never,
    }
}

impl Entrance {
    pub(super) fn new(analysis: &Analysis<'_>, path: &str, rule: Option<usize>) -> Result<Self, Limit> {
        analysis.spend(analysis.routes.len() + path.len() + ENTRANCE_STEPS)?;
        let gate = analysis.gate;
        let mut routes = gate.match_routes(path);
        let by_rule = rule
            .and_then(|at| gate.rules.get(at))
            .and_then(|rule| rule.rewrite.as_ref()?.matched_path(&rule.tables.path_prefix, path));
        if let Some(target) = &by_rule {
            gate.add_reached_routes(target, &mut routes);
        }
        let is_rewritten_by_rule = by_rule.is_some();
        let target = by_rule.or_else(|| rewritten(gate.route(routes.exact), path));
        let target = target.as_deref().unwrap_or(path).trim_end_matches('/').to_owned();
        Ok(Self { path: path.to_owned(), is_named: false, routes, rule, is_rewritten_by_rule, target })
    }

    /// Returns one entrance for each content rule that a request for `path` can select, and one if it can select none.
    pub(super) fn all(analysis: &Analysis<'_>, path: &str) -> Result<Vec<Self>, Limit> {
        analysis.spend(analysis.rules.len() + analysis.body.regexes.len() * path.len())?;
        let body = analysis.body;
        let mut found = Vec::new();
        for (at, rule) in body.content.iter().enumerate() {
            let matching = matches(&rule.condition, path);
            if matching != Matches::Never {
                found.push(Self::new(analysis, path, Some(at))?);
                if matching == Matches::Always && rule.condition == path_conditions(&rule.condition) {
                    return Ok(found);
                }
            }
        }
        // A plan can leave the pools to its tenants.
        if !body.pools.is_empty() || body.shared_pool.is_some() || body.plan.is_some() {
            found.push(Self::new(analysis, path, None)?);
        }
        Ok(found)
    }

    /// Returns its longest route.
    pub(super) fn route<'a, 'd>(&self, analysis: &'a Analysis<'d>) -> &'a Layer<'d> {
        &analysis.routes[self.routes.exact.position()]
    }

    /// Returns the routes and the rule that apply a policy to it.
    pub(super) fn layers<'a, 'd>(
        &self,
        analysis: &'a Analysis<'d>,
        protection: Protection,
    ) -> Vec<&'a Layer<'d>> {
        let mut layers = if let Protection::Similar(_, depth) = protection {
            analysis
                .gate
                .applying(&self.routes, depth)
                .map(|(index, _)| &analysis.routes[index.position()])
                .collect()
        } else {
            vec![self.route(analysis)]
        };
        layers.extend(self.rule.map(|at| &analysis.rules[at]));
        layers
    }

    /// Returns the layer that answers all of its requests, if any.
    pub(super) fn closed_by<'a, 'd>(&self, analysis: &'a Analysis<'d>) -> Option<&'a Layer<'d>> {
        let route = responding_route(analysis.gate, &self.routes, None)
            .map(|index| &analysis.routes[index.position()]);
        route.into_iter().chain(self.rule.map(|at| &analysis.rules[at])).find(|layer| layer.is_closed())
    }

    pub(super) fn reaches_backend(&self, analysis: &Analysis<'_>) -> bool {
        self.closed_by(analysis).is_none() && self.route(analysis).policies.model.is_none()
    }
}

/// Also limits the memory of all entrances.
const ENTRANCE_STEPS: usize = 64;
