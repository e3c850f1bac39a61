//! Translates the rules of a route, regardless of its hosts.

use std::collections::BTreeSet;

use super::backends::Backends;
use super::filters::{Effects, response_timeout};
use crate::gateway_api::{Comparison, Match, Method, Route};
use crate::model::{Action, Condition, Host, Name, PathMatch, Rule, Share, Source};
use crate::report::{Objection, Verdict};

pub(super) struct Translated {
    pub(super) rules: Vec<Rule>,
    /// The backends of all rules, for a route of TLS connections.
    pub(super) shares: Vec<Share>,
    pub(super) accepted: Verdict,
    pub(super) resolved: Verdict,
    pub(super) partly_invalid: Option<Objection>,
}

pub(super) fn translate(
    source: &Source,
    route: &Route,
    gateways: &BTreeSet<Name>,
    backends: &mut Backends<'_>,
) -> Translated {
    let (mut rules, mut all_shares) = (Vec::new(), Vec::new());
    let (mut unresolved, mut invalid) = (None, None);
    let mut has_valid_rule = false;
    for (index, spec) in route.rules.iter().enumerate() {
        let shares = spec.backend_refs.iter().map(|backend| {
            let pool = backends.pool(source, &backend.target, gateways);
            let pool = match pool {
                Ok(mut pool) => {
                    let timeout =
                        response_timeout(spec).map(|time| ("response_timeout".to_owned(), time.into()));
                    pool.settings.extend(timeout);
                    Some(pool)
                }
                Err(objection) => {
                    unresolved.get_or_insert(objection);
                    None
                }
            };
            Share { weight: backend.weight.unwrap_or(1), pool }
        });
        let shares: Vec<_> = shares.collect();
        let everything = Match::default();
        for matching in spec.matches.iter().chain(spec.matches.is_empty().then_some(&everything)) {
            let (condition, understood) = condition(matching);
            let mut rule = Rule::new(source.clone(), Host::ANY, condition, Action::Close(500));
            rule.yields = understood.is_err();
            match understood.and(Effects::of(spec, &rule.condition.path)) {
                Ok(Effects { policies, respond }) => {
                    rule.action = respond.map_or_else(|| Action::Forward(shares.clone()), Action::Respond);
                    rule.policies = policies;
                    has_valid_rule = true;
                }
                Err(Objection { reason, message }) => {
                    // The API prescribes the first two words.
                    let message = format!("Dropped Rule {index}, whose requests get 500: {message}");
                    invalid.get_or_insert(Objection { reason, message });
                }
            }
            rules.push(rule);
        }
        all_shares.extend(shares);
    }
    let (accepted, partly_invalid) = match invalid {
        Some(objection) if !has_valid_rule => (Err(objection), None),
        invalid => (Ok(()), invalid),
    };
    Translated {
        rules,
        shares: all_shares,
        accepted,
        resolved: unresolved.map_or(Ok(()), Err),
        partly_invalid,
    }
}

/// Returns the condition of a match. If a part is not supported, the condition is wider, so that it can be closed.
fn condition(matching: &Match) -> (Condition, Verdict) {
    let mut understood = Ok(());
    let mut path = match &matching.path {
        None => PathMatch::Prefix("/".to_owned()),
        Some(Comparison { r#type, value, .. }) => match r#type.as_str() {
            "Exact" => PathMatch::Exact(value.clone()),
            "" | "PathPrefix" => PathMatch::Prefix(value.clone()),
            other => {
                understood = Err(Objection::unsupported(&format!("a path of the type {other}")));
                PathMatch::Prefix(literal_prefix(value))
            }
        },
    };
    let mut method = None;
    match &matching.method {
        None => {}
        Some(Method::Http(name)) => method = Some(name.clone()),
        Some(Method::Grpc { r#type, service: Some(service), method })
            if r#type.as_deref().is_none_or(|own| own == "Exact") =>
        {
            let service = service.trim_start_matches('.');
            path = match method {
                Some(method) => PathMatch::Exact(format!("/{service}/{method}")),
                None => PathMatch::Prefix(format!("/{service}")),
            };
        }
        Some(Method::Grpc { .. }) => {
            understood = Err(Objection::unsupported("a method without the exact name of its service"));
        }
    }
    let mut pairs = |comparisons: &[Comparison], normalize: fn(&str) -> String| {
        let mut pairs = Vec::<(String, String)>::new();
        for Comparison { r#type: kind, name, value } in comparisons {
            let name = normalize(name);
            if !matches!(kind.as_str(), "" | "Exact") {
                understood = Err(Objection::unsupported(&format!("a match of the type {kind}")));
            } else if pairs.iter().all(|(earlier, _)| *earlier != name) {
                pairs.push((name, value.clone()));
            }
        }
        pairs
    };
    let headers = pairs(&matching.headers, str::to_ascii_lowercase);
    let query = pairs(&matching.query_params, str::to_owned);
    (Condition { path, method, headers, query, ..Condition::default() }, understood)
}

/// Returns the whole segments with which every path of a regular expression begins.
fn literal_prefix(expression: &str) -> String {
    let text = expression.trim_start_matches('^');
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !"/-_~".contains(letter));
    let (literal, rest) = text.split_at(end.unwrap_or(text.len()));
    let is_whole = matches!(rest, "" | "$") || rest.starts_with("(/");
    let prefix = if is_whole { literal } else { literal.rsplit_once('/').map_or("", |(parent, _)| parent) };
    if prefix.starts_with('/') { prefix } else { "/" }.to_owned()
}
