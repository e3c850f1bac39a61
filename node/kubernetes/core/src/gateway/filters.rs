//! Translates the filters and timeouts of a rule.

use serde_json::{Value, json};

use crate::gateway_api::{Cors, HeaderModifier, RouteRule, UrlChange};
use crate::model::{PathMatch, Table};
use crate::report::Objection;

#[derive(Debug, Clone, Default)]
pub(super) struct Effects {
    pub(super) policies: Table,
    pub(super) respond: Option<Value>,
}

impl Effects {
    pub(super) fn of(rule: &RouteRule, path: &PathMatch) -> Result<Self, Objection> {
        if rule.backend_refs.iter().any(|backend| !backend.filters.is_empty()) {
            return Err(Objection::unsupported("a filter of a single backend"));
        }
        let mut effects = Self::default();
        let mut headers = Table::new();
        for filter in &rule.filters {
            match filter.r#type.as_str() {
                "RequestHeaderModifier" => {
                    put(&mut headers, "request", changes(&filter.request_header_modifier));
                }
                "ResponseHeaderModifier" => {
                    put(&mut headers, "response", changes(&filter.response_header_modifier));
                }
                "RequestRedirect" => effects.respond = Some(redirect(&filter.request_redirect, path)),
                "URLRewrite" => put(&mut effects.policies, "rewrite", url_parts(&filter.url_rewrite)),
                "CORS" => put(&mut effects.policies, "cors", cors(&filter.cors)),
                other => return Err(Objection::unsupported(&format!("the filter {other}"))),
            }
        }
        if effects.respond.is_some() {
            headers.remove("request");
        }
        put(&mut effects.policies, "headers", headers);
        let mut timeouts_ms = Vec::new();
        for text in [&rule.timeouts.request, &rule.timeouts.backend_request].into_iter().flatten() {
            timeouts_ms.push(milliseconds(text).ok_or_else(|| Objection::unsupported("this duration"))?);
        }
        if let Some(shortest) = timeouts_ms.into_iter().filter(|ms| *ms > 0).min() {
            let limits = json!({"request_timeout": format!("{}ms", shortest.min(DAY_S * 1_000))});
            effects.policies.insert("limits".to_owned(), limits);
        }
        Ok(effects)
    }
}

/// Returns `response_timeout` for the pools of a rule whose timeouts exceed its default.
pub(super) fn response_timeout(rule: &RouteRule) -> Option<String> {
    let stated = rule.timeouts.backend_request.as_ref().or(rule.timeouts.request.as_ref())?;
    match milliseconds(stated)? {
        1..=RESPONSE_TIMEOUT_MS_DEFAULT => None,
        0 | RESPONSE_TIMEOUT_MS_MAX.. => Some(format!("{RESPONSE_TIMEOUT_MS_MAX}ms")),
        longer => Some(format!("{longer}ms")),
    }
}

fn put(table: &mut Table, key: &str, value: Table) {
    if !value.is_empty() {
        table.insert(key.to_owned(), value.into());
    }
}

fn changes(modifier: &HeaderModifier) -> Table {
    let set = modifier.set.iter().map(|header| (&header.name, json!(header.value)));
    let add = modifier.add.iter().map(|header| (&header.name, json!({"append": header.value})));
    let remove = modifier.remove.iter().map(|name| (name, json!(false)));
    let mut table = Table::new();
    for (name, change) in set.chain(add).chain(remove) {
        table.entry(name.to_ascii_lowercase()).or_insert(change);
    }
    table
}

fn redirect(change: &UrlChange, path: &PathMatch) -> Value {
    let mut parts = url_parts(change);
    // A document must name a part, also for a redirect to the same URL.
    match path {
        PathMatch::Exact(own) if parts.is_empty() => parts.insert("path".to_owned(), json!(own)),
        PathMatch::Prefix(own) if parts.is_empty() => parts.insert("prefix".to_owned(), json!(own)),
        _ => None,
    };
    json!({"status": change.status_code.unwrap_or(302), "redirect": parts})
}

fn url_parts(change: &UrlChange) -> Table {
    let path = |path: &String| json!(if path.is_empty() { "/" } else { path });
    let parts = [
        ("scheme", change.scheme.as_deref().map(Value::from)),
        ("host", change.hostname.as_deref().map(Value::from)),
        ("port", change.port.map(Value::from)),
        ("path", change.path.replace_full_path.as_ref().map(path)),
        ("prefix", change.path.replace_prefix_match.as_ref().map(path)),
    ];
    parts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

fn cors(cors: &Cors) -> Table {
    let origins = cors.allow_origins.iter().flat_map(|origin| match origin.as_str() {
        "*" => vec!["http://**".to_owned(), "https://**".to_owned()],
        _ => vec![origin.replacen("://*", "://**", 1)],
    });
    let or_safelisted =
        |list: &[String], safelisted: &[&str]| if list.is_empty() { json!(safelisted) } else { json!(list) };
    let mut table = Table::new();
    if !cors.allow_origins.is_empty() {
        let keys = [
            ("origins", origins.collect()),
            ("methods", or_safelisted(&cors.allow_methods, &["GET", "HEAD", "POST"])),
            ("headers", or_safelisted(&cors.allow_headers, &["accept"])),
            ("expose_own", false.into()),
            ("credentials", cors.allow_credentials.into()),
            ("max_age", format!("{}s", u64::from(cors.max_age.unwrap_or(5)).min(DAY_S)).into()),
        ];
        let expose = (!cors.expose_headers.is_empty()).then(|| ("expose", json!(cors.expose_headers)));
        table.extend(keys.into_iter().chain(expose).map(|(key, value)| (key.to_owned(), value)));
    }
    table
}

/// Parses a duration such as `1m30s`.
fn milliseconds(mut text: &str) -> Option<u64> {
    let mut sum = 0_u64;
    while !text.is_empty() {
        let (digits, rest) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit())?);
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        let (rest, unit_ms) =
            units.into_iter().find_map(|(unit, ms)| Some((rest.strip_prefix(unit)?, ms)))?;
        sum = sum.checked_add(digits.parse::<u64>().ok()?.checked_mul(unit_ms)?)?;
        text = rest;
    }
    Some(sum)
}

/// The most that documents accept for `request_timeout` and `max_age`.
const DAY_S: u64 = 86_400;
const RESPONSE_TIMEOUT_MS_DEFAULT: u64 = 60_000;
const RESPONSE_TIMEOUT_MS_MAX: u64 = 3_600_000;
