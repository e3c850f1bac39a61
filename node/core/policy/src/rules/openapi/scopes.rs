//! Adds the scopes of an API to the access rules of its routes, so that requests pass one check for both.

use std::sync::Arc;

use http::Method;

use crate::rules::route_policy::Section;
use crate::rules::{Access, AccessRule, GateRoute, Inherited, Written};

/// The `access` of a route before the scopes of its API were added. Routes below it inherit this one.
#[derive(Debug, Clone)]
pub struct UnscopedAccess(Option<Inherited<Access>>);

/// Updates `access` of a route whose own `access` and `openapi` have been read.
pub(super) fn add_to_access(section: Section<'_>, route: &mut GateRoute) {
    let has_access = section.table.entry("access").is_some();
    if !has_access && section.table.entry("openapi").is_none() {
        return;
    }
    if let Some(UnscopedAccess(inherited)) = route.unscoped_access.take()
        && !has_access
    {
        route.access = inherited;
    }
    let scopes: Vec<Box<str>> =
        route.openapi.iter().flat_map(|api| api.table.scopes()).map(Into::into).collect();
    if scopes.is_empty() {
        return;
    }
    let unscoped = route.access.take();
    let open = Access { by_method: Vec::new(), otherwise: AccessRule::Anyone };
    let Access { by_method, otherwise } = unscoped.as_ref().map_or(&open, |access| &access.table);
    let by_method = by_method.iter().map(|(method, rule)| {
        // Browsers send no credentials with a preflight request. This is how it reaches a backend that answers it.
        let is_for_preflights = *method == Method::OPTIONS && rule.is_anyone();
        (method.clone(), if is_for_preflights { AccessRule::Anyone } else { with_scopes(rule, &scopes) })
    });
    let table = Access { by_method: by_method.collect(), otherwise: with_scopes(otherwise, &scopes) };
    route.access =
        Some(Arc::new(Written { path_prefix: section.prefix.clone(), is_in_route: section.is_route, table }));
    route.unscoped_access = Some(UnscopedAccess(unscoped));
}

fn with_scopes(rule: &AccessRule, added: &[Box<str>]) -> AccessRule {
    let (names, mut scopes, claims) = match rule.clone() {
        AccessRule::Anyone => (Vec::new(), Vec::new(), Vec::new()),
        AccessRule::Consumers { names, scopes, claims } => (names, scopes, claims),
    };
    for scope in added {
        if !scopes.contains(scope) {
            scopes.push(scope.clone());
        }
    }
    AccessRule::Consumers { names, scopes, claims }
}
