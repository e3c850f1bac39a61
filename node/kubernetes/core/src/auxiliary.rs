//! Recognises auxiliary rules: redirects from HTTP to HTTPS, and responses to ACME challenges.
//!
//! They often come from the namespace of a shared Gateway, so a resource with only such rules never becomes the owner of a host.

use graticule_node_http::path::is_acme_token_path;

use crate::model::{Action, PathMatch, Rule, Scheme};

impl Rule {
    /// Returns whether the rule only redirects cleartext requests to the same URL with HTTPS.
    pub(crate) fn is_https_redirect(&self) -> bool {
        let Action::Respond(respond) = &self.action else { return false };
        let redirect = &respond["redirect"];
        self.condition.scheme == Some(Scheme::Http)
            && redirect["scheme"] == "https"
            && ["host", "path", "prefix"].into_iter().all(|part| redirect.get(part).is_none())
    }

    /// Returns whether the rule only serves the path of one ACME challenge.
    pub(crate) fn is_challenge(&self) -> bool {
        let (PathMatch::Exact(path) | PathMatch::Prefix(path)) = &self.condition.path else { return false };
        is_acme_token_path(path) && !self.condition.has_regex() && !self.policies.contains_key("rewrite")
    }

    /// Lets it skip the networks and authentication of the plan, if it leads one challenge to a solver of cert-manager.
    pub(crate) fn exempt_if_solver(&mut self) {
        let Action::Forward(shares) = &self.action else { return };
        let is_solver = shares.iter().all(|share| {
            let service = share.pool.as_ref().and_then(|pool| pool.backend.split_once('/'));
            service.is_some_and(|(_, name)| name.starts_with(SOLVERS))
        });
        if is_solver
            && self.is_challenge()
            && matches!(self.condition.path, PathMatch::Exact(_))
            && self.condition.method.is_none()
            && !self.policies.contains_key("cors")
        {
            self.condition.method = Some("GET".to_owned());
            self.policies.insert("acme_challenge".to_owned(), true.into());
        }
    }
}

/// The beginning of the names of cert-manager's Services.
pub(crate) const SOLVERS: &str = "cm-acme-http-solver-";
