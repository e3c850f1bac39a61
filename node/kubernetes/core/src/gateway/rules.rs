//! Translates the rules of a route, regardless of its hosts.

use std::collections::BTreeSet;

use graticule_node_policy::policy::CapturingRegex;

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

impl Translated {
    /// Refuses all requests and connections that would reach a backend.
    pub(super) fn close(&mut self) {
        self.shares.clear();
        for rule in self.rules.iter_mut().filter(|rule| matches!(rule.action, Action::Forward(_))) {
            *rule = rule.closed();
        }
    }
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
    let (mut path_regex, mut written_path) = (None, None);
    let mut path = match &matching.path {
        None => PathMatch::Prefix("/".to_owned()),
        Some(Comparison { r#type, value, .. }) => match r#type.as_str() {
            "Exact" => PathMatch::Exact(value.clone()),
            "" | "PathPrefix" => PathMatch::Prefix(value.clone()),
            other => {
                match whole_regex(other, value) {
                    Ok((regex, _)) => (path_regex, written_path) = (Some(regex), Some(value.clone())),
                    Err(objection) => understood = Err(objection),
                }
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
        let (mut exact, mut regexes, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
        for Comparison { r#type: kind, name, value } in comparisons {
            let name = normalize(name);
            if !names.insert(name.clone()) {
                continue;
            }
            if matches!(kind.as_str(), "" | "Exact") {
                exact.push((name, value.clone()));
                continue;
            }
            match whole_regex(kind, value) {
                Ok((regex, compiled)) => {
                    // For nodes, a missing value counts as an empty one.
                    if compiled.groups("").is_some() {
                        regexes.push((name.clone(), ".".to_owned()));
                    }
                    regexes.push((name, regex));
                }
                Err(objection) => understood = Err(objection),
            }
        }
        (exact, regexes)
    };
    let (headers, header_regexes) = pairs(&matching.headers, str::to_ascii_lowercase);
    let (query, query_regexes) = pairs(&matching.query_params, str::to_owned);
    let condition = Condition {
        path,
        method,
        headers,
        query,
        path_regex,
        header_regexes,
        query_regexes,
        written_path,
        ..Condition::default()
    };
    (condition, understood)
}

/// Returns the expression for the texts that `value` matches as a whole, if its type is `RegularExpression`.
fn whole_regex(kind: &str, value: &str) -> Result<(String, CapturingRegex), Objection> {
    if kind != "RegularExpression" {
        return Err(Objection::unsupported(&format!("a match of the type {kind}")));
    }
    match value.parse::<CapturingRegex>() {
        Ok(compiled) => Ok((format!("^(?:{value})$"), compiled)),
        Err(error) => Err(Objection::new("UnsupportedValue", error.to_string())),
    }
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
