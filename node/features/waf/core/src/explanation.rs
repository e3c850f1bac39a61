//! Names the places where rules have matched as documents name fields, and keeps all other data of a request out.

use std::collections::BTreeSet;

use graticule_node_base::waf_outcome::RuleMatch;
use graticule_node_policy::policy::{FieldKind, WafField};
use jsonptr::Token;

use crate::RequestCopy;
use crate::protocol::Report;

/// Returns what may be recorded of an engine's reports about `copy`.
pub fn explain(copy: &RequestCopy, reports: Vec<Report>) -> Vec<RuleMatch> {
    if reports.is_empty() {
        return Vec::new();
    }
    let fields = copy.fields();
    // A name that has matched is itself the data that must not be recorded.
    let suspect: BTreeSet<String> = reports
        .iter()
        .map(|report| variable(&report.variable))
        .filter(|(collection, _)| collection.ends_with("_NAMES"))
        .map(|(_, name)| name.to_owned())
        .collect();
    let explained = |report: Report| {
        let (collection, name) = variable(&report.variable);
        let field = place(collection, if suspect.contains(name) { "" } else { name }, &fields);
        RuleMatch { rule: report.rule, message: report.message, field }
    };
    reports.into_iter().map(explained).collect()
}

/// Splits a variable into its collection and its name. The later links of a chain read `MATCHED_VARS`.
fn variable(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches("MATCHED_VARS:");
    text.split_once(':').unwrap_or((text, ""))
}

fn place(collection: &str, name: &str, fields: &BTreeSet<WafField>) -> Option<String> {
    let find = |kind, name: &str| WafField::new(kind, name).ok().filter(|field| fields.contains(field));
    let in_body = || {
        find(FieldKind::Form, name)
            .or_else(|| find(FieldKind::File, name))
            .or_else(|| json_field(name, fields))
    };
    let (field, part) = match collection {
        "ARGS" => match (find(FieldKind::Query, name), in_body()) {
            (Some(query), Some(body)) if is_plain(&query) && is_plain(&body) => {
                return Some(format!("{query} or {body}"));
            }
            (query, body) => (query.or(body), "query or body"),
        },
        "ARGS_GET" => (find(FieldKind::Query, name), "query"),
        "ARGS_POST" => (in_body(), "body"),
        "FILES" => (find(FieldKind::File, name), "name of a file"),
        "REQUEST_COOKIES" => (find(FieldKind::Cookie, name), "cookies"),
        // These include the headers that cannot be skipped.
        "REQUEST_HEADERS" => {
            (Some(WafField { kind: FieldKind::Header, name: name.to_ascii_lowercase().into() }), "headers")
        }
        "ARGS_NAMES" | "ARGS_GET_NAMES" | "ARGS_POST_NAMES" | "FILES_NAMES" => (None, "name of a field"),
        "REQUEST_COOKIES_NAMES" => (None, "name of a cookie"),
        "REQUEST_HEADERS_NAMES" => (None, "name of a header"),
        "REQUEST_FILENAME" | "REQUEST_BASENAME" => (None, "path"),
        "REQUEST_URI" | "REQUEST_URI_RAW" | "REQUEST_LINE" => (None, "path or query"),
        "QUERY_STRING" => (None, "query"),
        "REQUEST_METHOD" => (None, "method"),
        "REQUEST_BODY" | "XML" | "MULTIPART_PART_HEADERS" => (None, "body"),
        _ => return None,
    };
    Some(field.filter(is_plain).map_or_else(|| part.to_owned(), |field| field.to_string()))
}

/// Finds the pointer for a name such as `json.items.array_0.text`, in which keys may contain dots too.
fn json_field(name: &str, fields: &BTreeSet<WafField>) -> Option<WafField> {
    let is_position = |step: &str| step.strip_prefix("array_").is_some_and(|at| at.parse::<u32>().is_ok());
    let steps: Vec<_> = name
        .strip_prefix("json.")?
        .split('.')
        .map(|step| if is_position(step) { "*" } else { step })
        .collect();
    let dotted = format!(".{}.", steps.join("."));
    let is_match = |pointer: &str| {
        let escaped = pointer.replace('/', ".") + ".";
        let Ok(token) = Token::from_encoded(&escaped) else { return false };
        let own = token.decoded();
        // Deeper values are named by the container that a pointer can reach.
        own == dotted || dotted.starts_with(&*own) && pointer.matches('/').count() == WafField::LEVELS_MAX
    };
    fields.iter().find(|field| field.kind == FieldKind::Json && is_match(&field.name)).cloned()
}

/// Returns whether a name looks like one that a program has chosen, and is safe to show on a terminal.
fn is_plain(field: &WafField) -> bool {
    (1..=NAME_BYTES_MAX).contains(&field.name.len())
        && field
            .name
            .chars()
            .all(|character| character.is_alphanumeric() || "_-.[]/*~$@:".contains(character))
}

const NAME_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use graticule_node_http::headers::Headers;
    use graticule_node_policy::policy::Waf;
    use http::Method;

    use super::*;

    fn places(media_type: &str, body: &'static str, variables: &[&str]) -> Vec<String> {
        let headers = Headers::from_iter([("content-type", media_type), ("cookie", "theme=1")]);
        let copy =
            RequestCopy::of_head(&Method::POST, "/?q=1", &headers, &Waf::DEFAULT).with_body(body.into());
        let report =
            |variable: &&str| Report { rule: 1, message: String::new(), variable: (*variable).to_owned() };
        explain(&copy, variables.iter().map(report).collect())
            .into_iter()
            .filter_map(|found| found.field)
            .collect()
    }

    #[test]
    fn variables_get_the_names_of_documents() {
        let variables = [
            "ARGS:q",
            "MATCHED_VARS:ARGS:json.a.b.array_1.c",
            "REQUEST_COOKIES:theme",
            "REQUEST_HEADERS:X-Note",
            "TX:0",
        ];
        assert_eq!(
            places("application/json", r#"{"a.b":[{"c":1},{"c":2}]}"#, &variables),
            ["query:q", "json:/a.b/*/c", "cookie:theme", "header:x-note"]
        );
    }

    #[test]
    fn data_in_the_place_of_a_name_is_left_out() {
        assert_eq!(places("text/plain", "secret=1", &["ARGS:secret"]), ["query or body"]);
        assert_eq!(
            places(
                "application/x-www-form-urlencoded",
                "secret=1&a+b=2",
                &["ARGS_NAMES:secret", "ARGS:secret", "ARGS:a b"]
            ),
            ["name of a field", "query or body", "query or body"]
        );
    }
}
