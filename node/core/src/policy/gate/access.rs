//! Access rules: which consumers may use which methods.

use std::fmt;

use http::Method;
use serde_json::Value;

use super::consumers::{ClaimCondition, Consumer};
use crate::policy::ConsumerName;

/// The access rules of a tenant or route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The rules for certain methods. That for `GET` covers `HEAD`, unless `HEAD` has its own.
    pub by_method: Vec<(Method, AccessRule)>,
    /// The rule for all other methods.
    pub otherwise: AccessRule,
}

/// Who may send a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessRule {
    /// Every client, with or without credentials.
    Anyone,
    /// Authenticated consumers.
    Consumers {
        /// The consumers, of which the client must be one; empty for all.
        names: Vec<ConsumerName>,
        /// The scopes, of which the client must have all.
        scopes: Vec<Box<str>>,
        /// The claims, of which the client's token must have all.
        claims: Vec<ClaimCondition>,
    },
}

/// What a client's credential proves.
#[derive(Debug, Clone, Copy)]
pub struct Grant<'a> {
    /// The consumer.
    pub consumer: &'a Consumer,
    /// The scopes of the token, in addition to those of the consumer.
    pub scopes: &'a [Box<str>],
    /// Those claims of the token that rules depend on.
    pub claims: &'a [(Box<str>, Value)],
}

impl Access {
    /// Returns the rules that a request with this method must pass. There are two for a method such as
    /// `delete`, which some backends read as `DELETE`.
    pub fn rules<'a>(&'a self, method: &Method) -> impl Iterator<Item = &'a AccessRule> + Clone + use<'a> {
        let name = method.as_str();
        let find =
            |name: &str| self.by_method.iter().find(|(known, _)| known.as_str().eq_ignore_ascii_case(name));
        let named = find(name).or_else(|| name.eq_ignore_ascii_case("HEAD").then(|| find("GET"))?);
        let is_settled = named.is_some() && !name.bytes().any(|byte| byte.is_ascii_lowercase());
        named.map(|(_, rule)| rule).into_iter().chain((!is_settled).then_some(&self.otherwise))
    }

    /// Returns the rules for all methods.
    pub fn all_rules(&self) -> impl Iterator<Item = &AccessRule> {
        self.by_method.iter().map(|(_, rule)| rule).chain([&self.otherwise])
    }

    /// Returns whether it permits nothing that `other` does not.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        let named = self.by_method.iter().chain(&other.by_method).map(|(method, _)| method);
        let is_within =
            |method| self.rules(method).zip(other.rules(method)).all(|(own, other)| own.is_within(other));
        self.otherwise.is_within(&other.otherwise) && named.chain([&Method::HEAD]).all(is_within)
    }
}

impl AccessRule {
    /// Returns whether it needs no credentials.
    pub fn is_anyone(&self) -> bool {
        matches!(self, Self::Anyone)
    }

    /// Returns whether it permits an authenticated client.
    pub fn permits(&self, grant: &Grant<'_>) -> bool {
        let Self::Consumers { names, scopes, claims } = self else { return true };
        let has_claim = |wanted: &ClaimCondition| {
            grant.claims.iter().any(|(name, value)| *name == wanted.name && wanted.is_met_by(value))
        };
        (names.is_empty() || names.contains(&grant.consumer.name))
            && scopes
                .iter()
                .all(|scope| grant.consumer.scopes.contains(scope) || grant.scopes.contains(scope))
            && claims.iter().all(has_claim)
    }

    fn is_within(&self, other: &Self) -> bool {
        let Self::Consumers { names: wider, scopes: fewer, claims: required } = other else { return true };
        let Self::Consumers { names, scopes, claims } = self else { return false };
        (wider.is_empty() || !names.is_empty() && names.iter().all(|name| wider.contains(name)))
            && fewer.iter().all(|scope| scopes.contains(scope))
            && required.iter().all(|claim| claims.contains(claim))
    }
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Consumers { names, scopes, claims } = self else { return f.write_str("anyone") };
        match names.iter().map(ConsumerName::as_str).collect::<Vec<_>>().as_slice() {
            [] => f.write_str("any consumer")?,
            names => write!(f, "consumer {}", names.join(" or "))?,
        }
        let scopes = scopes.iter().map(|scope| format!("scope {scope}"));
        let claims = claims.iter().map(|ClaimCondition { name, values }| {
            format!("claim {name} = {}", values.iter().map(Value::to_string).collect::<Vec<_>>().join(" or "))
        });
        let needed: Vec<_> = scopes.chain(claims).collect();
        if needed.is_empty() { Ok(()) } else { write!(f, " with {}", needed.join(" and ")) }
    }
}
