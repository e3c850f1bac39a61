//! Which residency rules apply to a path.
//!
//! Some backends read `/Payroll` or `/payroll.json` as `/payroll`, and others do not. Such a path may go only where the
//! rules of all these readings permit.

use std::cmp::Reverse;

use graticule_node_http::path_prefix::PathPrefix;

use super::residency::{Permission, Residency, Route};
use crate::index::{Indexed, Key, Keyed};
use crate::prefix_match::{PrefixMatch, depth, unpadded};

/// The rules for other spellings of the paths of a tenant's routes, longest prefix first. They are computed with the
/// tenant, so that a request only looks them up.
#[derive(Debug, Clone, Default)]
pub struct SimilarPaths(Indexed<SimilarRoute>);

#[derive(Debug, Clone)]
struct SimilarRoute {
    prefix: PathPrefix,
    /// The route's position among those of the tenant.
    position: usize,
    /// Its rules within those of ever shorter prefixes, for each prefix that narrows them.
    narrowed: Vec<NarrowedRules>,
}

#[derive(Debug, Clone)]
struct NarrowedRules {
    /// The number of segments of that prefix.
    depth: usize,
    /// The position of the route that the rules come from; `None` for the general rules.
    position: Option<usize>,
    residency: Residency,
}

impl SimilarPaths {
    pub(crate) fn of(general: &Residency, routes: &[Route]) -> Self {
        let mut prefixes: Vec<_> =
            routes.iter().map(|route| unpadded(&route.path_prefix)).enumerate().collect();
        prefixes.sort_by_key(|(_, prefix)| Reverse(prefix.as_str().len()));
        // A route for `/` leaves no path to the general rules.
        let has_root = prefixes.iter().any(|(_, prefix)| depth(prefix) == 0);
        let similar = prefixes.iter().map(|(position, prefix)| {
            let above = prefixes
                .iter()
                .filter(|(at, other)| at != position && PrefixMatch::of(other, prefix.as_str()).is_some())
                .map(|(at, other)| (depth(other), Some(*at), &routes[*at].residency))
                .chain((!has_root).then_some((0, None, general)));
            let mut route =
                SimilarRoute { prefix: prefix.clone(), position: *position, narrowed: Vec::new() };
            route.narrow(&routes[*position].residency, above);
            route
        });
        Self(similar.collect())
    }

    /// Returns the rules for a normalized path, and the position of the route that they come from. `general` and `routes`
    /// are those that this was made of.
    #[inline]
    pub(super) fn find<'t>(
        &'t self,
        general: &'t Residency,
        routes: &'t Indexed<Route>,
        path: &str,
    ) -> (Option<usize>, &'t Residency) {
        if routes.is_empty() {
            return (None, general);
        }
        let exact = routes.longest(path).map(|(at, _)| at);
        let mut candidates = self.0.candidates(|search| search.add_path(path));
        let mut position = exact;
        if let Some((_, similar)) =
            candidates.find(|(_, route)| PrefixMatch::of(&route.prefix, path).is_some())
            && exact != Some(similar.position)
        {
            // A route for the very spelling says what it means, so only a deeper one can add to it.
            let depth_min = exact.map_or(0, |at| depth(&routes[at].path_prefix));
            if depth(&similar.prefix) > depth_min {
                match similar.narrowed.iter().rfind(|rules| rules.depth >= depth_min) {
                    Some(rules) => return (rules.position, &rules.residency),
                    None => position = Some(similar.position),
                }
            }
        }
        (position, position.and_then(|at| routes.get(at)).map_or(general, |route| &route.residency))
    }
}

impl Indexed<Route> {
    /// Returns the longest route whose prefix a normalized path has, with its position.
    pub fn longest(&self, path: &str) -> Option<(usize, &Route)> {
        self.candidates(|search| search.add_path(path)).find(|(_, route)| route.path_prefix.matches(path))
    }
}

impl Keyed for SimilarRoute {
    type Summary = ();

    fn keys(&self) -> Vec<Key> {
        Key::path(self.prefix.as_str()).into_iter().collect()
    }

    fn summarize(_: &[Self]) {}
}

impl SimilarRoute {
    /// Applies each of the rules `above`, which come with their depths and positions, to the route's `own`.
    fn narrow<'r>(
        &mut self,
        own: &Residency,
        above: impl Iterator<Item = (usize, Option<usize>, &'r Residency)>,
    ) {
        for (count, (depth, at, bound)) in above.enumerate().take(NESTING_MAX + 1) {
            let last = self.narrowed.last().map(|last| (last.position, &last.residency));
            let (position, rules) = last.unwrap_or((Some(self.position), own));
            let (position, residency) = if count == NESTING_MAX {
                (position, Residency::for_all_clients(Permission::new([])))
            } else if rules.is_within(bound) {
                continue;
            } else if bound.is_within(rules) {
                (at, bound.clone())
            } else {
                (position, rules.within(bound))
            };
            self.narrowed.push(NarrowedRules { depth, position, residency });
        }
    }
}

/// A spelling that depends on more rules above its route is served nowhere. This bounds the time to read a document.
const NESTING_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use graticule_node_base::RegionIndex;
    use graticule_node_base::testing::seeded;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::{loaded, tenant};
    use crate::index::tests::{prefix, readings, sent_path};
    use crate::policy::{Policy, Receive, Receiving};

    fn policy(general: &str, routes: &[(&str, &str)]) -> Policy {
        let routes = routes.iter().map(|(prefix, places)| {
            format!(
                "\n[[route]]\npath_prefix = '{prefix}'\nresidency = {{ receive = 'any', allow = [{places}] }}"
            )
        });
        loaded(&[tenant("a", &format!("allow = [{general}]{}", routes.collect::<String>()))]).policy
    }

    fn regions(policy: &Policy, path: &str) -> String {
        let permitted = policy.tenants[0].residency_for(path).permission.all;
        let names: Vec<_> =
            permitted.iter().map(|at| policy.fleet.region(at).unwrap().name.as_str()).collect();
        names.join(" ")
    }

    fn residency(regions: u8) -> Residency {
        let regions = (0..8).filter(|at| regions >> at & 1 == 1).filter_map(RegionIndex::new);
        Residency::for_all_clients(Permission::new([regions.collect()]))
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn index_finds_the_rules_that_a_linear_search_finds(
            mut written in vec((prefix(), any::<u8>()), 5..20),
            paths in vec(sent_path(), 20),
        ) {
            written.sort_by_key(|(prefix, _)| Reverse(prefix.as_str().len()));
            let route = |(path_prefix, regions)| Route { path_prefix, residency: residency(regions) };
            let routes: Indexed<Route> = written.into_iter().map(route).collect();
            let general = residency(0x7f);
            let similar = SimilarPaths::of(&general, &routes);
            let (all_similar, all_routes) = (SimilarPaths(similar.0.linear()), routes.linear());
            for path in paths.iter().flat_map(|path| readings(path)) {
                let expected = all_similar.find(&general, &all_routes, &path);
                prop_assert_eq!(similar.find(&general, &routes, &path), expected, "{}", path);
            }
        }
    }

    #[test]
    fn narrower_route_covers_the_spellings_of_its_path() {
        let policy = policy("'any'", &[("/payroll", "'country:DE'")]);
        for path in ["/payroll", "/payroll.json", "/Payroll", "/Payroll/2027", "/payroll%20/x", "/payroll./x"]
        {
            assert_eq!(regions(&policy, path), "de", "{path}");
            assert_eq!(policy.tenants[0].route_for(path), Some(0), "{path}");
        }
        for path in ["/", "/payrolls", "/payroll-2", "/x/payroll"] {
            assert_eq!(regions(&policy, path), "ch de fr gb us", "{path}");
            assert_eq!(policy.tenants[0].route_for(path), None, "{path}");
        }
    }

    #[test]
    fn other_spelling_is_never_wider_than_the_general_rules() {
        let routes = [("/open", "'any'"), ("/some", "'country:DE', 'country:US'"), ("/us", "'country:US'")];
        let policy = policy("'set:EU'", &routes);
        let found = ["/Open", "/some.json", "/US", "/us"].map(|path| regions(&policy, path));
        assert_eq!(found, ["de fr", "de", "", "us"]);
        assert_eq!(policy.tenants[0].route_for("/Open"), None);
        assert_eq!(policy.tenants[0].residency_for("/some.json").receive, Receive::Encrypted);
    }

    #[test]
    fn spelling_is_bound_by_the_routes_from_its_exact_one_downwards() {
        let routes = [("/us", "'country:US', 'country:CH'"), ("/us/east", "'country:US', 'country:DE'")];
        let policy = policy("'set:EU'", &routes);
        let found = ["/us/east", "/us/east.json", "/US/east"].map(|path| regions(&policy, path));
        assert_eq!(found, ["de us", "us", ""]);
    }

    #[test]
    fn route_for_the_very_spelling_decides() {
        let policy = policy("'any'", &[("/report", "'country:DE'"), ("/report.pdf", "'set:EU'")]);
        let found = ["/report.pdf", "/report.csv", "/Report.pdf"].map(|path| regions(&policy, path));
        assert_eq!(found, ["de fr", "de", "de"]);
    }

    #[test]
    fn route_for_the_root_takes_the_place_of_the_general_rules() {
        let policy = policy("'country:US'", &[("/", "'set:EU'"), ("/a", "'country:DE'")]);
        assert_eq!(["/A", "/b"].map(|path| regions(&policy, path)), ["de", "de fr"]);
    }

    #[test]
    fn every_kind_of_rules_among_repeated_ones_narrows_where_a_tenant_is_received() {
        let (wide, narrow) = ("'set:EU', 'country:CH'", "'country:DE', 'country:US'");
        let routes = [("/aaa", wide), ("/bb", wide), ("/c", narrow), ("/d", wide)].map(|(prefix, places)| {
            format!("\n[[route]]\npath_prefix = '{prefix}'\nresidency.allow = [{places}]")
        });
        let policy = loaded(&[tenant("a", &format!("allow = ['any']{}", routes.concat()))]).policy;
        let germany = policy.fleet.region_by_name(&"de".parse().unwrap()).unwrap();
        let regions = Receiving::of(&policy.tenants[0]).unwrap().key_regions();
        assert_eq!(regions.iter().collect::<Vec<_>>(), [germany]);
    }

    #[test]
    fn padded_prefix_bounds_the_routes_below_it() {
        let policy = policy("'any'", &[("/a.....", "'country:DE'"), ("/a/b", "'set:EU'")]);
        assert_eq!(regions(&policy, "/a...../b"), "de");
    }
}
