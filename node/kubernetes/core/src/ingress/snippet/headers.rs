//! The directives of snippets that set and remove headers.

use std::collections::BTreeMap;

use graticule_node_policy::policy::is_managed_header;
use serde_json::{Value, json};

use crate::ingress::backend::token;
use crate::ingress::variables::{Variables, header_of, substitute};
use crate::model::{Action, Rule, Table};

/// The changes that a snippet makes to headers. Their values may still contain [`Variables`].
#[derive(Default)]
pub(super) struct HeaderChanges {
    pub(super) request: Table,
    response: Table,
    /// The variables of `auth_request_set`, each with its header of the authorizer.
    variables: BTreeMap<String, String>,
    /// Request headers, each with its header of the authorizer.
    of_authorizer: BTreeMap<String, String>,
    /// The table `certificate_headers`.
    pub(super) of_certificate: Table,
    /// Whether nginx makes some changes before it asks an authorizer.
    pub(super) changes_input: bool,
    /// What is not as in nginx. It has no values, which can be secrets.
    pub(super) differences: Vec<String>,
}

impl HeaderChanges {
    /// Reads a directive about responses. Returns `None` for any other.
    pub(super) fn read_for_response(&mut self, words: &[&str]) -> Option<()> {
        match *words {
            ["add_header", name, value] | ["add_header", name, value, "always"] => {
                if words.len() == 3 && name.eq_ignore_ascii_case("cache-control") && value.contains("max-age")
                {
                    self.differences.push("`add_header Cache-Control` also applies to errors".to_owned());
                }
                self.add_to_response(name, value);
            }
            ["more_set_headers" | "more_clear_headers", ..]
                if words.contains(&"-s") || words.contains(&"-t") =>
            {
                self.differences.push("headers for some statuses or types are left as they are".to_owned());
            }
            ["more_set_headers", ref lines @ ..] => {
                for (name, value) in lines.iter().copied().map(split_line) {
                    self.change_response(name, change(name, value));
                }
            }
            ["more_clear_headers", ref lines @ ..] => {
                for (name, _) in lines.iter().copied().map(split_line) {
                    self.change_response(name, Some(false.into()));
                }
            }
            ["proxy_hide_header" | "grpc_hide_header", name] => {
                // It hides only the backend's lines.
                let own = self.response.get(&name.to_ascii_lowercase());
                let own = own.map(|own| own.get("append").unwrap_or(own).clone());
                self.change_response(name, own.or(Some(false.into())));
            }
            _ => return None,
        }
        Some(())
    }

    /// Reads a directive about requests. Returns `None` for any other, and if backends would get a client's own header.
    pub(super) fn read_for_request(&mut self, words: &[&str]) -> Option<()> {
        match *words {
            ["proxy_set_header" | "grpc_set_header", name, value] => self.set_in_request(name, value),
            ["more_set_input_headers" | "more_clear_input_headers", ref lines @ ..] => {
                self.changes_input = true;
                lines.iter().copied().map(split_line).try_for_each(|(name, value)| {
                    // Unlike `proxy_set_header`, this keeps WebSockets from the backend.
                    if name.eq_ignore_ascii_case("upgrade") { None } else { self.set_in_request(name, value) }
                })
            }
            ["auth_request_set", variable, source] => {
                self.variables
                    .extend(header_of(source, "$upstream_http_").map(|name| (variable.to_owned(), name)));
                Some(())
            }
            _ => None,
        }
    }

    pub(super) fn has_type(&self) -> bool {
        self.response.contains_key("content-type")
    }

    /// Adds the changes for the headers that a rule does not change yet.
    pub(super) fn apply(&self, variables: &Variables, rule: &mut Rule) {
        let mut request =
            if matches!(rule.action, Action::Forward(_)) { self.request.clone() } else { Table::new() };
        if let Some(ask) = rule.policies.get_mut("ask") {
            for (name, source) in &self.of_authorizer {
                request.remove(name);
                ask["renamed"][name] = source.as_str().into();
            }
        }
        for (direction, changes) in [("request", &request), ("response", &self.response)] {
            for (name, change) in changes {
                let place = &mut rule.policies.entry("headers").or_insert(Value::Null)[direction][name];
                if place.is_null() {
                    *place = expanded(change, variables);
                }
            }
        }
    }

    fn add_to_response(&mut self, name: &str, value: &str) {
        let name = name.to_ascii_lowercase();
        // Clients get an authorizer's cookies anyway.
        if value.is_empty() || name == "set-cookie" && value == "$auth_cookie" {
            return;
        }
        let joined = |old: &Value, new: &str| {
            if name == "set-cookie" { None } else { Some(format!("{}, {new}", old.as_str()?)) }
        };
        let added = match (self.response.get(&name), change(&name, value)) {
            (None, Some(Value::String(new))) if name != "content-type" => Some(json!({ "append": new })),
            (None | Some(Value::Bool(_)), new) => new,
            (Some(old), Some(Value::String(new))) => match old.get("append") {
                Some(old) => joined(old, &new).map(|both| json!({ "append": both })),
                None => joined(old, &new).map(Value::from),
            },
            (Some(_), _) => None,
        };
        self.change_response(&name, added);
    }

    fn change_response(&mut self, name: &str, change: Option<Value>) {
        match (changeable(name), change) {
            (Some(name), Some(change)) => {
                self.response.insert(name, change);
            }
            // Nodes set the length of their own responses.
            _ if name.eq_ignore_ascii_case("content-length") => {}
            _ => self
                .differences
                .push(format!("this change of the response header `{name:.64}` is not supported")),
        }
    }

    fn set_in_request(&mut self, name: &str, value: &str) -> Option<()> {
        let name = name.to_ascii_lowercase();
        if is_sent_anyway(&name, value) {
            return Some(());
        }
        if ABOUT_PROXIES.split(' ').any(|known| known == name) {
            self.differences.push(format!("the request header `{name}` cannot be changed"));
            return Some(());
        }
        let name = changeable(&name)?;
        // Without an authorizer or a certificate, their variables are empty.
        let value = if let Some(source) = self.variables.get(value) {
            self.of_authorizer.insert(name.clone(), changeable(source)?);
            ""
        } else if let Some((_, fact)) = CERTIFICATE_FACTS.into_iter().find(|(known, _)| *known == value) {
            self.of_certificate.insert(name.clone(), fact.into());
            ""
        } else {
            value
        };
        let change = change(&name, value)?;
        self.request.insert(name, change);
        Some(())
    }
}

/// Returns whether backends and authorizers get this value without being told. The name is in lower case.
pub(super) fn is_sent_anyway(name: &str, value: &str) -> bool {
    match name {
        "connection" | "upgrade" => true,
        "host" | "x-forwarded-host" => ["$host", "$http_host", "$best_http_host"].contains(&value),
        "x-real-ip" | "x-forwarded-for" => ["$remote_addr", "$proxy_add_x_forwarded_for"].contains(&value),
        "x-forwarded-proto" | "x-forwarded-scheme" => ["$scheme", "$pass_access_scheme"].contains(&value),
        "x-forwarded-port" => ["$server_port", "$pass_port"].contains(&value),
        "x-request-id" => ["$req_id", "$request_id"].contains(&value),
        _ => !is_managed_header(name) && header_of(value, "$http_").as_deref() == Some(name),
    }
}

fn split_line(line: &str) -> (&str, &str) {
    let (name, value) = line.split_once(':').unwrap_or((line, ""));
    (name.trim(), value)
}

/// Returns a name in lower case, if documents can change the header. A word that begins with `-` is an option.
fn changeable(name: &str) -> Option<String> {
    let name = token(name)?.to_ascii_lowercase();
    (!name.starts_with('-') && !is_managed_header(&name.replace('_', "-"))).then_some(name)
}

/// Returns what a document has for a value: a string, a template, or `false` for an empty one.
fn change(name: &str, value: &str) -> Option<Value> {
    let value = value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
    if value.len() > VALUE_BYTES_MAX || !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return None;
    } else if value.is_empty() {
        return Some(false.into());
    } else if Variables::default().expand(&value).is_some() {
        return Some(value.into());
    }
    let template = substitute(&value.replace('{', "{{").replace("${{", "${"), |variable| {
        match FACTS.into_iter().find(|(names, _)| names.split(' ').any(|known| known == variable)) {
            Some((_, fact)) => Some(fact.to_owned()),
            None => Variables::NAMES.contains(&variable).then(|| format!("${{{variable}}}")),
        }
    })?;
    (!WITHOUT_TEMPLATES.contains(&name.to_ascii_lowercase().as_str()))
        .then(|| json!({ "template": template }))
}

fn expanded(change: &Value, variables: &Variables) -> Value {
    match change {
        Value::String(text) => variables.expand(text).unwrap_or_default().into(),
        Value::Object(keys) => {
            keys.iter().map(|(key, value)| (key.as_str(), expanded(value, variables))).collect()
        }
        other => other.clone(),
    }
}

/// Variables, with what a template has for them.
const FACTS: [(&str, &str); 8] = [
    ("scheme pass_access_scheme", "{scheme}"),
    ("host server_name", "{host}"),
    ("http_host best_http_host", "{authority}"),
    ("uri", "{path}"),
    ("args query_string", "{query}"),
    ("request_uri", "{uri}"),
    ("req_id request_id", "{request_id}"),
    ("remote_addr", "{client_address}"),
];
const CERTIFICATE_FACTS: [(&str, &str); 4] = [
    ("$ssl_client_verify", "verified"),
    ("$ssl_client_s_dn", "subject"),
    ("$ssl_client_i_dn", "issuer"),
    ("$ssl_client_escaped_cert", "certificate"),
];
/// Headers that documents cannot change, and that name no user.
const ABOUT_PROXIES: &str = "host forwarded x-real-ip x-forwarded-for x-forwarded-host x-forwarded-method \
    x-forwarded-port x-forwarded-prefix x-forwarded-proto x-forwarded-scheme x-forwarded-server x-forwarded-ssl";
const WITHOUT_TEMPLATES: [&str; 4] = ["cache-control", "cdn-cache-control", "cookie", "vary"];
const VALUE_BYTES_MAX: usize = 4_096;
