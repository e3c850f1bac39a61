//! What one document says about one request. It follows the manual and uses no code of the node. It
//! verifies no signature, because it knows how each token was made.

use std::net::IpAddr;

use http::Method;

use crate::credentials;
use crate::run::wallet::{Credential, Token};
use crate::scenario::{Access, Consumer, Gate, Networks, Requirement, Route};

/// The parts of a request that access depends on.
pub(super) struct Request<'r> {
    pub(super) method: &'r Method,
    /// The path without query.
    pub(super) path: &'r str,
    pub(super) credential: &'r Credential,
}

/// A result that a correct node may arrive at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The request is admitted, as this consumer or without one.
    Admit(Option<String>),
    /// The request is refused for this reason.
    Refuse(&'static str),
}

/// What may happen to a token for reasons outside of the document.
pub(super) struct Doubts {
    /// Whether the node may have the key that the token names.
    pub(super) may_have_key: bool,
    /// The reasons that the node may give because it lacks that key.
    pub(super) without_key: Vec<&'static str>,
    /// The possible answers to whether the token has expired by the node's clock.
    pub(super) expired: Vec<bool>,
}

impl Doubts {
    /// The node has the key, and the token has not expired.
    pub(super) fn none() -> Self {
        Self { may_have_key: true, without_key: Vec::new(), expired: vec![false] }
    }
}

impl Verdict {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Admit(_) => "admission",
            Self::Refuse(reason) => reason,
        }
    }
}

/// Returns whether the tenant and all matching routes permit a client's address.
pub(super) fn permits_network(gate: &Gate, path: &str, client: IpAddr) -> bool {
    let mut tables = routes(gate, path).filter_map(|route| route.networks.as_ref()).chain(&gate.networks);
    tables.all(|Networks { allow, deny }| {
        !deny.iter().any(|network| network.contains(&client))
            && allow.as_ref().is_none_or(|allow| allow.iter().any(|network| network.contains(&client)))
    })
}

/// Returns every result that authentication and access may have.
pub(super) fn verdicts(gate: &Gate, request: &Request<'_>, doubts: &Doubts) -> Vec<Verdict> {
    let identities = identities(gate, request.credential, doubts);
    let Some(requirement) = requirement(gate, request) else {
        // A node may name the consumer although the route does not need one.
        let named = identities.into_iter().flatten().map(|identity| Some(identity.name.to_owned()));
        return named.chain([None]).map(Verdict::Admit).collect();
    };
    let verdict = |identity: Result<Identity<'_>, _>| match identity {
        Ok(identity) if identity.meets(requirement) => Verdict::Admit(Some(identity.name.to_owned())),
        Ok(_) => Verdict::Refuse(NOT_PERMITTED),
        Err(reason) => Verdict::Refuse(reason),
    };
    identities.into_iter().map(verdict).collect()
}

/// Returns the route that rewrites a path, and the new path.
pub(super) fn rewritten<'g>(gate: &'g Gate, path: &str) -> Option<(&'g Route, String)> {
    let rewriting = routes(gate, path).filter(|route| route.rewrite.is_some());
    let route = rewriting.max_by_key(|route| route.path_prefix.len())?;
    let new = route.rewrite.as_deref()?;
    let rest = after_prefix(path, &route.path_prefix)?;
    Some((
        route,
        if rest.is_empty() { new.to_owned() } else { format!("{}{rest}", new.trim_end_matches('/')) },
    ))
}

/// Returns the consumer that has an API key.
pub(super) fn key_consumer<'g>(gate: &'g Gate, key: &str) -> Option<(&'g str, &'g Consumer)> {
    gate.consumers()
        .find(|(name, consumer)| consumer.keys.iter().any(|own| credentials::api_key(name, own) == key))
}

/// A recognised consumer, with the scopes of its credential.
struct Identity<'i> {
    name: &'i str,
    scopes: &'i [String],
}

impl Identity<'_> {
    fn meets(&self, Requirement { consumers, scopes }: &Requirement) -> bool {
        consumers.as_ref().is_none_or(|names| names.iter().any(|name| name == self.name))
            && scopes.iter().all(|scope| self.scopes.contains(scope))
    }
}

/// Returns every result that authentication may have: a consumer, or the reason of a refusal.
fn identities<'i>(
    gate: &'i Gate,
    credential: &'i Credential,
    doubts: &Doubts,
) -> Vec<Result<Identity<'i>, &'static str>> {
    match credential {
        Credential::Nothing => vec![Err(UNKNOWN)],
        Credential::Key(key) => {
            let key_holder =
                key_consumer(gate, key).map(|(name, consumer)| Identity { name, scopes: &consumer.scopes });
            vec![key_holder.ok_or(UNKNOWN)]
        }
        Credential::Token(token) => token_identities(gate, token, doubts),
    }
}

fn token_identities<'i>(
    gate: &'i Gate,
    token: &'i Token,
    doubts: &Doubts,
) -> Vec<Result<Identity<'i>, &'static str>> {
    let of_issuer = || gate.consumers().filter(|(_, consumer)| consumer.issuer == token.holder.issuer);
    let holders: Vec<_> = of_issuer().filter(|(_, consumer)| is_for(token, consumer)).collect();
    let lacking = doubts.without_key.iter().filter(|_| of_issuer().next().is_some());
    let mut results: Vec<_> = lacking.map(|reason| Err(*reason)).collect();
    if !token.is_genuine || holders.is_empty() {
        results.push(Err(UNKNOWN));
    }
    if token.is_genuine && doubts.may_have_key && of_issuer().next().is_some() {
        results.extend(doubts.expired.contains(&true).then_some(Err(EXPIRED)));
        let current = holders.into_iter().filter(|_| doubts.expired.contains(&false));
        results.extend(current.map(|(name, _)| Ok(Identity { name, scopes: &token.scopes })));
    }
    results
}

fn is_for(token: &Token, consumer: &Consumer) -> bool {
    consumer.audience.iter().any(|audience| token.holder.audience.contains(audience))
        && consumer.claims.iter().all(|(claim, value)| token.holder.claims.get(claim) == Some(value))
}

/// Returns what a request needs, or `None` if anyone may send it.
fn requirement<'g>(gate: &'g Gate, request: &Request<'_>) -> Option<&'g Requirement> {
    let route = routes(gate, request.path).filter(|route| route.access.is_some());
    let route = route.max_by_key(|route| route.path_prefix.len());
    let Access(by_method) = route.map_or(&gate.access, |route| &route.access).as_ref()?;
    let like_get = by_method.get("GET").filter(|_| request.method == Method::HEAD);
    by_method.get(request.method.as_str()).or(like_get).or(by_method.get("*"))?.as_ref()
}

fn routes<'g>(gate: &'g Gate, path: &str) -> impl Iterator<Item = &'g Route> {
    gate.routes.iter().flatten().filter(move |route| after_prefix(path, &route.path_prefix).is_some())
}

/// Returns the rest of a path if it begins with the segments of `prefix`.
fn after_prefix<'p>(path: &'p str, prefix: &str) -> Option<&'p str> {
    path.strip_prefix(prefix.trim_end_matches('/')).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) const NETWORK_NOT_PERMITTED: &str = "network-not-permitted";
pub(super) const UNKNOWN: &str = "consumer-unknown";
pub(super) const ISSUER_UNAVAILABLE: &str = "issuer-unavailable";
const EXPIRED: &str = "consumer-expired";
const NOT_PERMITTED: &str = "consumer-not-permitted";
/// The reasons for which request policies refuse.
pub(super) const REASONS: [&str; 5] =
    [NETWORK_NOT_PERMITTED, UNKNOWN, ISSUER_UNAVAILABLE, EXPIRED, NOT_PERMITTED];

#[cfg(test)]
mod tests;
