//! What ingress-nginx does for an Ingress without being asked: its defaults, and its `ConfigMap`.

use std::collections::BTreeMap;
use std::str::FromStr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::dry_run::{self, Refusal};
use crate::model::Table;

mod blocks;

/// The keys of the `ConfigMap` that differ from the defaults. It is parsed from a JSON object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NginxConfig(BTreeMap<String, String>);

#[derive(Debug, thiserror::Error)]
pub enum NginxConfigError {
    #[error("expected the `data` of the ConfigMap as a JSON object: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error(
        "`{0}` may restrict access, and is not supported; replace it by a policy of your plans, and leave it out"
    )]
    Restriction(String),
    #[error("`hsts-max-age`: expected a number of seconds")]
    MaxAge,
    #[error("`hide-headers`: {0}")]
    Headers(#[from] Refusal),
    #[error("`block-user-agents` or `block-referers`: {0}")]
    Blocks(Refusal),
}

/// What becomes of a key of the `ConfigMap`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    Adopted,
    /// It changes requests or responses.
    Lost,
    /// It may keep clients out.
    LostRestriction,
    /// It is about the server as a whole, which the settings of nodes and plans configure here.
    Elsewhere,
}

impl FromStr for NginxConfig {
    type Err = NginxConfigError;

    fn from_str(text: &str) -> Result<Self, NginxConfigError> {
        let table: Table = serde_json::from_str(text)?;
        let config = Self::new(table.into_iter().map(|(key, value)| match value {
            Value::String(text) => (key, text),
            Value::Null => (key, String::new()),
            other => (key, other.to_string()),
        }));
        if let Some(key) = config.keys(Support::LostRestriction).next() {
            return Err(NginxConfigError::Restriction(key.to_owned()));
        }
        if config.get("hsts-max-age").is_some_and(|age| age.parse::<u64>().is_err()) {
            return Err(NginxConfigError::MaxAge);
        }
        let headers = config.response_headers();
        if !headers.is_empty() {
            let keys = Table::from_iter([("headers".to_owned(), json!({"response": headers}))]);
            dry_run::read_settings(Table::new(), keys)?;
        }
        let rule = |(name, regex): &(String, String)| json!({"header": {"name": name, "regex": regex}, "respond": {"status": 403}});
        let rules: Vec<_> = config.blocked_headers().iter().map(rule).collect();
        if !rules.is_empty() {
            let keys = Table::from_iter([("content".to_owned(), rules.into())]);
            dry_run::read_settings(Table::new(), keys).map_err(NginxConfigError::Blocks)?;
        }
        Ok(config)
    }
}

impl NginxConfig {
    pub(crate) fn new(data: impl IntoIterator<Item = (String, String)>) -> Self {
        let trimmed = data.into_iter().map(|(key, value)| (key, value.trim().to_owned()));
        let is_default = |key: &str, value: &str| {
            value.is_empty() || DEFAULTS.split(' ').any(|pair| pair.split_once('=') == Some((key, value)))
        };
        Self(trimmed.filter(|(key, value)| !is_default(key, value)).collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn keys(&self, wanted: Support) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(move |key| support(key) == wanted)
    }

    /// Returns the annotations that an Ingress gets in addition to its own, without their prefix.
    pub(crate) fn annotations_for(&self, ingress: &ObjectMeta) -> BTreeMap<&str, &str> {
        let mut all = BTreeMap::new();
        // A canary has those of its main Ingress, and nginx does not see the requests of a passthrough.
        if ["canary", "ssl-passthrough"]
            .into_iter()
            .any(|name| annotation(ingress, name).and_then(flag) == Some(true))
        {
            return all;
        }
        all.insert("proxy-body-size", "1m");
        all.extend(INHERITED.split(' ').filter_map(|name| Some((name, self.get(name)?))));
        all.retain(|name, value| {
            (*name, *value) != ("proxy-body-size", "0") && annotation(ingress, name).is_none()
        });
        if annotation(ingress, "allowlist-source-range").is_some() {
            all.remove("whitelist-source-range");
        }
        if self.get("global-auth-url").is_some()
            && annotation(ingress, "auth-url").is_none()
            && annotation(ingress, "enable-global-auth").and_then(flag) != Some(false)
        {
            let global = self.0.iter().filter(|(key, _)| key.starts_with("global-auth-"));
            all.extend(global.map(|(key, value)| (key.trim_start_matches("global-"), value.as_str())));
        }
        all
    }

    /// Returns the names of request headers, each with the regular expression for the values that get 403.
    pub(crate) fn blocked_headers(&self) -> Vec<(String, String)> {
        blocks::KEYS
            .into_iter()
            .filter_map(|(key, name)| Some((name.to_owned(), blocks::regex(self.get(key)?)?)))
            .collect()
    }

    /// Returns whether this is the data of a `ConfigMap`, which shows whether there is a global authorizer.
    pub(crate) fn has_data(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn trusts_proxies(&self) -> bool {
        ["enable-real-ip", "use-forwarded-headers", "use-proxy-protocol"]
            .into_iter()
            .any(|key| self.get(key).and_then(flag) == Some(true))
    }

    pub(crate) fn buffers_requests(&self, ingress: &ObjectMeta) -> bool {
        annotation(ingress, BUFFERING).or(self.get(BUFFERING)) != Some("off")
    }

    /// Returns the table `headers.response`. Nodes send HSTS only over TLS.
    pub(crate) fn response_headers(&self) -> Table {
        let hidden = self.get("hide-headers").unwrap_or_default().split(',').map(str::trim);
        let mut headers: Table = hidden
            .filter(|name| !name.is_empty())
            .map(|name| (name.to_ascii_lowercase(), false.into()))
            .collect();
        let is_on = |key: &str, default: bool| self.get(key).and_then(flag).unwrap_or(default);
        if is_on("hsts", true) {
            let age = self.get("hsts-max-age").unwrap_or("31536000");
            let subdomains = if is_on("hsts-include-subdomains", true) { "; includeSubDomains" } else { "" };
            let preload = if is_on("hsts-preload", false) { "; preload" } else { "" };
            headers.insert(HSTS.to_owned(), format!("max-age={age}{subdomains}{preload}").into());
        }
        headers
    }
}

/// Returns an annotation of ingress-nginx, unless it is empty.
pub(crate) fn annotation<'m>(ingress: &'m ObjectMeta, name: &str) -> Option<&'m str> {
    let value = ingress.annotations.as_ref()?.get(&format!("{PREFIX}{name}"))?.trim();
    (!value.is_empty()).then_some(value)
}

/// Parses a boolean as Go does.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn support(key: &str) -> Support {
    let begins = |starts: &str| starts.split(' ').any(|start| key.starts_with(start));
    if begins(INHERITED)
        || begins("block-referers block-user-agents global-auth- hide-headers hsts")
        || key == BUFFERING
    {
        Support::Adopted
    } else if key.ends_with("-snippet") || begins("allowlist- block- enable-modsecurity plugins") {
        Support::LostRestriction
    } else if begins(LOST) {
        Support::Lost
    } else {
        Support::Elsewhere
    }
}

pub(crate) const PREFIX: &str = "nginx.ingress.kubernetes.io/";
pub(crate) const HSTS: &str = "strict-transport-security";
const BUFFERING: &str = "proxy-request-buffering";
/// The keys that are defaults for the annotations of the same names.
const INHERITED: &str = "denylist-source-range force-ssl-redirect load-balance proxy-body-size proxy-connect-timeout \
    proxy-read-timeout proxy-send-timeout ssl-redirect whitelist-source-range";
/// The beginnings of keys.
const LOST: &str = "add-headers custom-http-errors http-redirect-code limit-rate no-auth-locations \
    no-tls-redirect-locations proxy-add-original-uri-header proxy-cookie- proxy-http-version proxy-redirect- \
    proxy-set-headers relative-redirects retry-non-idempotent service-upstream use-port-in-redirects";
const DEFAULTS: &str = "enable-modsecurity=false force-ssl-redirect=false http-redirect-code=308 limit-rate=0 \
    limit-rate-after=0 proxy-add-original-uri-header=false proxy-cookie-domain=off proxy-cookie-path=off \
    proxy-http-version=1.1 proxy-redirect-from=off proxy-redirect-to=off relative-redirects=false \
    retry-non-idempotent=false service-upstream=false ssl-redirect=true use-port-in-redirects=false";
