//! The annotations that redirect requests, and the URLs in annotations.

use serde_json::{Value, json};

use super::annotations::Annotations;
use super::backend::is_host;
use super::paths::is_plain;
use crate::model::PathMatch;

/// A URL in which the scheme and the host may be variables that stand for those of the request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Url<'t> {
    pub(super) scheme: Option<&'t str>,
    pub(super) host: Option<&'t str>,
    pub(super) port: Option<u16>,
    /// The path, query and fragment.
    pub(super) rest: &'t str,
}

/// `permanent-redirect`, `temporal-redirect`, or a redirect in a snippet.
pub(super) struct Redirect<'t> {
    status: u16,
    written: &'t str,
    url: Url<'t>,
}

impl<'t> Url<'t> {
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') || text.starts_with("//") {
            return None;
        } else if text.starts_with('/') {
            return Some(Self { scheme: None, host: None, port: None, rest: text });
        }
        let (scheme, after) = match text.split_once("://")? {
            (scheme @ ("http" | "https"), after) => (Some(scheme), after),
            ("$scheme" | "$pass_access_scheme", after) => (None, after),
            _ => return None,
        };
        let variable = ["$host", "$http_host", "$best_http_host", "$server_name"]
            .iter()
            .find_map(|name| after.strip_prefix(name));
        let (host, after) = variable.map_or_else(
            || {
                let (host, after) =
                    after.split_at(after.find([':', '/', '?', '#', '$']).unwrap_or(after.len()));
                (Some(host), after)
            },
            |after| (None, after),
        );
        let (port, rest) = after.split_at(after.find(['/', '?', '#', '$']).unwrap_or(after.len()));
        let port = if port.is_empty() {
            None
        } else {
            Some(port.strip_prefix(':')?.parse().ok().filter(|port| *port > 0)?)
        };
        host.is_none_or(is_host).then_some(Self { scheme, host, port, rest })
    }

    /// Returns the table `redirect` for everything but the path.
    fn origin(self) -> Value {
        let keys = [
            ("scheme", self.scheme.map(Value::from)),
            ("host", self.host.map(Value::from)),
            ("port", self.port.map(Value::from)),
        ];
        keys.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

impl<'t> Redirect<'t> {
    /// Parses the target of a redirect. Returns `None` if nodes cannot redirect to this URL.
    pub(super) fn new(status: u16, written: &'t str) -> Option<Self> {
        let redirect = Self { status, written, url: Url::parse(written)? };
        redirect.respond(&PathMatch::Rest).is_some().then_some(redirect)
    }

    pub(super) fn read(annotations: &mut Annotations<'t>) -> Option<Self> {
        let [temporal, permanent] =
            [("temporal-redirect", 302), ("permanent-redirect", 301)].map(|(name, default)| {
                let status =
                    annotations.parsed(&format!("{name}-code"), "301, 302, 303, 307 or 308", |text| {
                        text.parse().ok().filter(|status| matches!(status, 301..=303 | 307 | 308))
                    });
                Some((name, annotations.text(name)?, status.unwrap_or(default)))
            });
        let (name, written, status) = temporal.or(permanent)?;
        let redirect = Self::new(status, written);
        if redirect.is_none() {
            annotations.close(
                name,
                "expected a URL whose only variables are `$scheme`, `$host` and a final `$request_uri`",
            );
        }
        redirect
    }

    /// Returns the table `respond` for a rule.
    pub(super) fn respond(&self, matched: &PathMatch) -> Option<Value> {
        let mut redirect = self.url.origin();
        match (self.url.rest.strip_suffix("$request_uri").map(|start| start.trim_end_matches('/')), matched) {
            (Some(""), _) if redirect != json!({}) => {}
            (Some(start), _) if !is_plain(start) => return None,
            (Some(start), PathMatch::Rest) => redirect["prefix"] = start.into(),
            (Some(start), PathMatch::Exact(path)) => redirect["path"] = format!("{start}{path}").into(),
            (Some(start), PathMatch::Prefix(path)) => {
                redirect["prefix"] = format!("{start}{}", path.trim_end_matches('/')).into();
            }
            // Nodes append nothing to such a URL.
            (None, _) if self.written.contains(['?', '#']) && !self.written.contains('$') => {
                redirect = self.written.into();
            }
            (None, _) if self.url.rest.is_empty() => redirect["path"] = "/".into(),
            (None, _) => redirect["path"] = is_plain(self.url.rest).then_some(self.url.rest)?.into(),
        }
        Some(json!({ "status": self.status, "redirect": redirect }))
    }
}

/// Returns the table `respond` for the path `/`.
pub(super) fn app_root(annotations: &mut Annotations<'_>) -> Option<Value> {
    let redirect = annotations.parsed("app-root", "a path other than `/`", |text| {
        let is_target = Url::parse(text).is_some() && text.starts_with('/') && !text.contains('$');
        if is_target && text.contains(['?', '#']) && !text.starts_with("/?") && !text.starts_with("/#") {
            Some(text.into())
        } else {
            (is_plain(text) && text != "/").then(|| json!({ "path": text }))
        }
    })?;
    Some(json!({ "status": 302, "redirect": redirect }))
}

/// Returns the table `respond` for cleartext requests.
pub(super) fn to_https(port: u16) -> Value {
    json!({ "status": 308, "redirect": { "scheme": "https", "port": port } })
}
