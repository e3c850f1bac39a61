//! Reads the annotations of one Ingress, and decides about those that nothing has read.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::model::{Note, Source};
use crate::nginx::{PREFIX, flag};

/// The annotations of an Ingress, with what its owner is told about the translation.
pub(super) struct Annotations<'r> {
    /// Those of ingress-nginx that have not been read, without their prefix.
    unread: BTreeMap<&'r str, &'r str>,
    /// Those of other controllers, unless ingress-nginx has one of the same name.
    foreign: Vec<&'r str>,
    /// Reasons with messages.
    findings: BTreeSet<(&'static str, String)>,
    /// Whether all paths get 503.
    is_closed: bool,
}

/// Returns whether the reason of an Event says that an Ingress is served, but not exactly as by ingress-nginx.
pub fn is_loss(reason: &str) -> bool {
    [IGNORED, DIFFERENT, "InvalidCertificateRef"].contains(&reason)
}

impl<'r> Annotations<'r> {
    pub(super) fn of(metadata: &'r ObjectMeta) -> Self {
        let all = || metadata.annotations.iter().flatten();
        let unread: BTreeMap<_, _> =
            all().filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.trim()))).collect();
        let is_foreign = |key: &&str| {
            key.split_once('/').is_some_and(|(prefix, name)| {
                CONTROLLERS.iter().any(|suffix| prefix.ends_with(suffix))
                    && !unread.contains_key(name)
                    && !RECORDS.contains(&name)
            })
        };
        let foreign = all().map(|(key, _)| key.as_str()).filter(is_foreign).collect();
        Self { unread, foreign, findings: BTreeSet::new(), is_closed: false }
    }

    pub(super) fn inheriting(mut self, inherited: &BTreeMap<&'r str, &'r str>) -> Self {
        // The authorizer of the whole controller has only its own settings.
        if inherited.contains_key("auth-url") {
            self.skip_authorizer();
        }
        self.unread.extend(inherited);
        self
    }

    /// Skips the annotations that have no effect without an `auth-url` of the Ingress.
    pub(super) fn skip_authorizer(&mut self) {
        for start in
            ["auth-method", "auth-response-headers", "auth-signin", "auth-snippet", "enable-global-auth"]
        {
            self.skip(start);
        }
    }

    /// Returns the harmless annotations of the other controller that a class is named after.
    pub(super) fn meant_for(&self, class: &str) -> Vec<&'r str> {
        let is_named =
            |key: &str| VENDORS.iter().any(|vendor| class.contains(vendor) && key.contains(vendor));
        self.foreign.iter().copied().filter(|key| is_named(key) && !has_restricting_word(key)).collect()
    }

    /// Returns a value, which may be empty.
    pub(super) fn raw(&mut self, name: &str) -> Option<&'r str> {
        self.unread.remove(name)
    }

    pub(super) fn text(&mut self, name: &str) -> Option<&'r str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// Returns a value if `parse` accepts it, and otherwise reports what is `expected`.
    pub(super) fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'r str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.text(name)?);
        if value.is_none() {
            self.ignore(name, &format!("expected {expected}"));
        }
        value
    }

    pub(super) fn flag(&mut self, name: &str) -> Option<bool> {
        self.parsed(name, "\"true\" or \"false\"", flag)
    }

    pub(super) fn number(&mut self, name: &str) -> Option<u32> {
        self.parsed(name, "a whole number", |text| text.parse().ok())
    }

    /// Returns whether an unread annotation begins with `start`.
    pub(super) fn has(&self, start: &str) -> bool {
        self.unread.keys().any(|name| name.starts_with(start))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Skips the annotations that begin with `start`, because they depend on one that is not set.
    pub(super) fn skip(&mut self, start: &str) {
        self.unread.retain(|name, _| !name.starts_with(start));
    }

    /// Returns the unread annotations that may keep clients out.
    pub(super) fn restrictions(&self) -> BTreeSet<(&'r str, &'r str)> {
        let own = self.unread.iter().map(|(name, value)| (*name, *value));
        let foreign = self.foreign.iter().filter(|key| has_restricting_word(key)).map(|key| (*key, ""));
        own.filter(|(name, value)| may_restrict(name, value)).chain(foreign).collect()
    }

    /// Reports an annotation that has no effect.
    pub(super) fn ignore(&mut self, name: &str, why: &str) {
        self.findings.insert((IGNORED, format!("`{name}` is ignored: {why}")));
    }

    /// Reports that requests are served differently.
    pub(super) fn differ(&mut self, message: String) {
        self.findings.insert((DIFFERENT, message));
    }

    /// Reports that some requests get 503.
    pub(super) fn close_part(&mut self, part: &str, why: &str) {
        self.findings.insert((CLOSED, format!("{part} gets 503: {why}")));
    }

    /// Closes all paths because of an annotation.
    pub(super) fn close(&mut self, name: &str, why: &str) {
        self.is_closed = true;
        self.findings.insert((CLOSED, format!("all paths get 503 because of `{name}`: {why}")));
    }

    /// Reports that some requests do not reach the Ingress's backends.
    pub(super) fn omit(&mut self, message: String) {
        self.findings.insert((NOT_SERVED, message));
    }

    /// Reports the unread annotations, apart from harmless ones that ingress-nginx ignores too. Returns whether all paths are closed.
    pub(super) fn conclude(&mut self) -> bool {
        let unread = std::mem::take(&mut self.unread);
        for (name, value) in unread {
            if may_restrict(name, value) {
                self.close(name, UNKNOWN_RESTRICTION);
            } else if !is_needless(name, value) && KNOWN.split(' ').any(|start| name.starts_with(start)) {
                self.ignore(name, "it is not supported");
            }
        }
        for key in std::mem::take(&mut self.foreign) {
            if has_restricting_word(key) {
                self.close(key, UNKNOWN_RESTRICTION);
            }
        }
        self.is_closed
    }

    pub(super) fn into_notes(self, source: &Source) -> impl Iterator<Item = Note> {
        self.findings.into_iter().map(|(reason, message)| Note { source: source.clone(), reason, message })
    }
}

/// Returns an annotation for another controller that may keep clients out.
pub(crate) fn foreign_restriction(metadata: &ObjectMeta) -> Option<&str> {
    Annotations::of(metadata).foreign.into_iter().find(|key| has_restricting_word(key))
}

/// Returns the items of a list with commas.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn may_restrict(name: &str, value: &str) -> bool {
    has_restricting_word(name)
        && !is_needless(name, value)
        && !HARMLESS.iter().any(|start| name.starts_with(start))
}

fn has_restricting_word(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    RESTRICTING.split(' ').any(|word| name.contains(word))
}

/// Returns whether nodes do what an annotation asks for without being told.
fn is_needless(name: &str, value: &str) -> bool {
    let is_off =
        flag(value) == Some(false) && (name.starts_with("enable-") || OFF_BY_DEFAULT.contains(&name));
    is_off && name != "enable-access-log"
        || value.is_empty() && (name.contains("snippet") || !has_restricting_word(name))
        || name.contains("buffer") && !has_restricting_word(name)
        || name.starts_with("auth-keepalive")
        || NEEDLESS.contains(&name)
        || DEFAULTS.contains(&(name, value))
}

/// The beginnings of the names that ingress-nginx reads.
const KNOWN: &str = "affinity allowlist-source-range app-root auth- backend-protocol canary client-body-buffer-size \
    configuration-snippet connection-proxy-header cors- custom-headers custom-http-errors \
    default-backend denylist-source-range disable-proxy-intercept-errors enable-access-log enable-cors \
    enable-global-auth enable-modsecurity enable-opentelemetry enable-owasp-core-rules \
    enable-rewrite-log fastcgi- force-ssl-redirect from-to-www-redirect global-rate-limit \
    http2-push-preload limit-allowlist limit-burst-multiplier limit-connections limit-rate limit-rpm \
    limit-rps limit-whitelist load-balance mirror- modsecurity- opentelemetry- permanent-redirect \
    preserve-trailing-slash proxy-body-size proxy-buffer-size proxy-buffering proxy-buffers-number \
    proxy-busy-buffers-size proxy-connect-timeout proxy-cookie-domain proxy-cookie-path \
    proxy-http-version proxy-max-temp-file-size proxy-next-upstream proxy-read-timeout \
    proxy-redirect-from proxy-redirect-to proxy-request-buffering proxy-send-timeout proxy-ssl- \
    relative-redirects rewrite-target satisfy server-alias server-snippet service-upstream \
    session-cookie- ssl-ciphers ssl-passthrough ssl-prefer-server-ciphers ssl-redirect stream-snippet \
    temporal-redirect upstream-hash-by upstream-vhost use-port-in-redirects use-regex x-forwarded-prefix";
/// The ends of the prefixes of ingress controllers.
const CONTROLLERS: [&str; 9] = [
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "konghq.com",
    "apisix.apache.org",
    "ingress.pomerium.io",
];
const VENDORS: [&str; 7] = ["alb", "apisix", "appgw", "haproxy", "kong", "pomerium", "traefik"];
/// Annotations in which the controller of Google Cloud keeps its state.
const RECORDS: [&str; 7] = [
    "backends",
    "forwarding-rule",
    "https-forwarding-rule",
    "https-target-proxy",
    "ssl-cert",
    "target-proxy",
    "url-map",
];
/// Parts of the names of annotations that may keep clients out.
const RESTRICTING: &str = "snippet auth whitelist white-list allowlist allow-list denylist deny-list blacklist blocklist \
    block- source-range modsecurity owasp waf app-protect jwt oidc middlewares plugin inbound-cidrs security-groups \
    allowed- /policy policies verify-client client-ca";
/// The beginnings of names that have such a part, but decide about nobody's access.
const HARMLESS: [&str; 7] = [
    "auth-always-set-cookie",
    "auth-cache-",
    "auth-realm",
    "auth-request-redirect",
    "limit-allowlist",
    "limit-whitelist",
    "modsecurity-transaction-id",
];
const NEEDLESS: [&str; 7] = [
    "enable-rewrite-log",
    "preserve-trailing-slash",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "service-upstream",
    "session-cookie-hash",
    "ssl-prefer-server-ciphers",
];
const OFF_BY_DEFAULT: [&str; 7] = [
    "auth-tls-pass-certificate-to-upstream",
    "from-to-www-redirect",
    "http2-push-preload",
    "session-cookie-change-on-failure",
    "session-cookie-conditional-samesite-none",
    "upstream-hash-by-subset",
    "use-port-in-redirects",
];
const DEFAULTS: [(&str, &str); 5] = [
    ("satisfy", "all"),
    ("affinity-mode", "balanced"),
    ("affinity-mode", "persistent"),
    ("auth-method", "GET"),
    ("proxy-redirect-from", "off"),
];
const UNKNOWN_RESTRICTION: &str = "it may restrict access, and is not supported";

const IGNORED: &str = "IgnoredAnnotation";
pub(crate) const DIFFERENT: &str = "DifferentBehaviour";
pub(crate) const CLOSED: &str = "PathsClosed";
pub(crate) const NOT_SERVED: &str = "NotServed";
