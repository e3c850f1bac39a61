//! `[[match]]`: how requests for a tenant are recognised.

use std::borrow::Cow;
use std::net::Ipv6Addr;
use std::sync::Arc;

use graticule_node_http::headers::{HTTP_PORT, HTTPS_PORT, address_name};
use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::look_alike::in_text;
use graticule_node_reader::table_reader::{Table, tables};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, header_value, list, text};
use http::{HeaderName, HeaderValue};

use super::TenantDocument;
use crate::digest::Canonical;
use crate::document::placeholder::ID_PLACEHOLDER;
use crate::policy::{CredentialMatch, Gate, HeaderMatch, HostPattern, HostPatternError, TenantMatch};

/// Reads every `[[match]]` and `domains`, and returns a claim for each of their hosts.
pub(super) fn read(table: &Table<'_>) -> Vec<Located<TenantMatch>> {
    let diagnostics = table.diagnostics();
    let has_domains =
        table.entry("domains").is_some_and(|entry| entry.node.as_list().is_none_or(|list| !list.is_empty()));
    let matches = |diagnostics, node| tables(diagnostics, node, TenantDocument::CLAIMS_MAX);
    let written =
        if has_domains { table.optional("match", matches) } else { table.required("match", matches) };
    if let Some(Located { value: nodes, location }) = &written
        && nodes.is_empty()
        && !has_domains
    {
        diagnostics.error_with(
            *location,
            "no match for the tenant's requests",
            "add `[[match]]` with `host = \"..\"`",
        );
    }
    let id = table.entry("id").and_then(|id| id.node.as_text()).unwrap_or_default();
    let mut claims: Vec<Located<TenantMatch>> = written
        .into_iter()
        .flat_map(|at| at.value)
        .flat_map(|node| read_match(diagnostics, node, id))
        .collect();
    for domain in table.or("domains", Vec::new(), list(TenantDocument::CLAIMS_MAX, host)) {
        let claim = domain.map(|host| TenantMatch {
            host: Some(host),
            path_prefix: None,
            header: None,
            credential: None,
            port: None,
            is_portal: false,
            listener: None,
        });
        if claims.iter().all(|other| other.value != claim.value) {
            claims.push(claim);
        }
    }
    if let Some(over) = claims.get(TenantDocument::CLAIMS_MAX) {
        diagnostics.error(over.location, format!("more than {} claims", TenantDocument::CLAIMS_MAX));
        claims.truncate(TenantDocument::CLAIMS_MAX);
    }
    claims
}

/// Gives the claims with `api_key` the keys of the tenant's consumers.
pub(super) fn add_api_keys(claims: &mut [Located<TenantMatch>], gate: Option<&Gate>) {
    let mut all = None;
    for credential in claims.iter_mut().filter_map(|claim| claim.value.credential.as_deref_mut()) {
        if let (CredentialMatch::ApiKeys(keys), Some(gate)) = (credential, gate) {
            *keys =
                Arc::clone(all.get_or_insert_with(|| gate.consumers.keys().map(|(key, _)| *key).collect()));
        }
    }
}

/// Reports the tenant's own claims of tokens that none of its consumers can verify. With those of a plan, it has no
/// requests until it has such a consumer.
pub(super) fn check_issuers(diagnostics: &Diagnostics, claims: &[Located<TenantMatch>], gate: Option<&Gate>) {
    let has_issuer = gate.is_some_and(|gate| gate.consumers.with_tokens().next().is_some());
    for claim in claims.iter().filter(|claim| !has_issuer && !claim.location.is_inherited()) {
        if let Some(CredentialMatch::Claim { .. }) = claim.value.credential.as_deref() {
            let help = "add `[consumers.NAME]` with `issuer` and `audience`";
            diagnostics.hazard(claim.location, "no consumer can verify the tokens of this match", help);
        }
    }
}

fn read_match(diagnostics: &Diagnostics, node: &Node, id: &str) -> Vec<Located<TenantMatch>> {
    let Some(table) = Table::open(diagnostics, node, MatchKeys::KEYS) else {
        return Vec::new();
    };
    let path_prefix = MatchKeys::path_prefix(&table);
    let header = MatchKeys::header(&table).map(Box::new);
    let credential = credential(&table, id).map(Box::new);
    let port = MatchKeys::port(&table);
    let written = |key| table.entry(key).is_some();
    report_if_unconditional(&table);
    // An invalid condition must not result in a claim for all requests.
    let partly_wrong = (written("path_prefix") && path_prefix.is_none())
        || (written("header") && header.is_none())
        || ((written("claim") || written("api_key")) && credential.is_none());
    let claim = |host: Option<HostPattern>| TenantMatch {
        host,
        path_prefix: path_prefix.clone(),
        header: header.clone(),
        credential: credential.clone(),
        port,
        is_portal: false,
        listener: None,
    };
    match hosts(&table) {
        _ if partly_wrong => Vec::new(),
        Some(hosts) => hosts.into_iter().map(|at| at.map(|host| claim(Some(host)))).collect(),
        None if path_prefix.is_none() && header.is_none() && credential.is_none() && port.is_none() => {
            Vec::new()
        }
        None => vec![Located { value: claim(None), location: node.location }],
    }
}

/// Reads `claim` or `api_key`.
fn credential(table: &Table<'_>, id: &str) -> Option<CredentialMatch> {
    let diagnostics = table.diagnostics();
    if let Some(second) = ["header", "claim", "api_key"].into_iter().filter_map(|key| table.entry(key)).nth(1)
    {
        let message = "expected only one of `header`, `claim` and `api_key`";
        diagnostics.error_with(second.location, message, "write one `[[match]]` for each");
        return None;
    }
    if let Some(api_key) = table.optional("api_key", boolean) {
        if !api_key.value {
            diagnostics.error_with(
                api_key.location,
                "expected `true`",
                "leave `api_key` out to match without a key",
            );
        }
        return api_key.value.then(|| CredentialMatch::ApiKeys(Arc::default()));
    }
    let ClaimTable { name, value } = MatchKeys::claim(table)?;
    Some(CredentialMatch::Claim { name: name.into(), value: value.replace(ID_PLACEHOLDER, id).into() })
}

fn claim_part(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let is_legal = (1..=CLAIM_PART_BYTES_MAX).contains(&written.len()) && !written.contains(char::is_control);
    if !is_legal {
        let message = format!("expected 1 to {CLAIM_PART_BYTES_MAX} bytes without control characters");
        diagnostics.error(node.location, message);
    }
    is_legal.then_some(written)
}

fn report_if_unconditional(table: &Table<'_>) {
    if MatchKeys::KEYS.iter().all(|key| table.entry(key.name).is_none()) {
        let help = "add `host`, `path_prefix` or `header`";
        table.diagnostics().error_with(table.location, "this matches every request", help);
    }
}

/// Reads `host` and `hosts`. Returns `None` if neither is present.
fn hosts(table: &Table<'_>) -> Option<Vec<Located<HostPattern>>> {
    let diagnostics = table.diagnostics();
    if let (Some(_), Some(many)) = (table.entry("host"), table.entry("hosts")) {
        diagnostics.error_with(many.location, "`host` and `hosts` in one match", "put every host in `hosts`");
    }
    let many = MatchKeys::hosts(table);
    if let Some(Located { location, .. }) = many.as_ref().filter(|at| at.value.is_empty()) {
        diagnostics.error_with(*location, "no host", "add one, or leave `hosts` out to match every host");
    }
    let one = MatchKeys::host(table);
    let written = table.entry("host").is_some() || table.entry("hosts").is_some();
    written.then(|| one.into_iter().chain(many.into_iter().flat_map(|at| at.value)).collect())
}

/// Reads a host pattern. A default port (80 or 443) is accepted and ignored; IPv6 addresses may have
/// brackets or not.
fn host(diagnostics: &Diagnostics, node: &Node) -> Option<HostPattern> {
    let written = text(diagnostics, node)?;
    let name = [HTTP_PORT, HTTPS_PORT].iter().find_map(|port| written.strip_suffix(&format!(":{port}")));
    let name = name.unwrap_or(&written);
    let literal = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    // Without brackets, an apparent port is the last group of the address.
    if let Ok(address) = literal.unwrap_or(&written).parse::<Ipv6Addr>() {
        return Some(HostPattern::Exact(address_name(address.into())));
    }
    let report = |error: HostPatternError| {
        diagnostics.error_with_optional_help(node.location, error.to_string(), in_text(name));
    };
    name.parse().map_err(report).ok()
}

/// Reads a path prefix: absolute, as paths are sent, and with only one interpretation. Returns its
/// normalized form.
pub(in crate::document) fn path_prefix(diagnostics: &Diagnostics, node: &Node) -> Option<PathPrefix> {
    let written = text(diagnostics, node)?;
    let report = |problem| report_path(diagnostics, node.location, &written, problem);
    let normalized = normalized_prefix(&written).map_err(report).ok()?;
    check_star(diagnostics, node.location, &written);
    PathPrefix::new(&normalized)
}

/// Reads a whole path, in the form that rules match. A trailing `/` is part of it.
pub(super) fn exact_path(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let report = |problem| report_path(diagnostics, node.location, &written, problem);
    let normalized = normalized_prefix(&written).map_err(report).ok()?;
    check_star(diagnostics, node.location, &written);
    Some(normalized.into())
}

fn report_path(diagnostics: &Diagnostics, location: Location, written: &str, problem: &str) {
    let is_pattern = written.starts_with(['^', '~', '*']) || written.ends_with('$') || written.contains('|');
    let help = is_pattern.then(|| "for a regular expression, write `path_regex` in `[[content]]`".to_owned());
    diagnostics.error_with_optional_help(
        location,
        format!("{problem}, found `{}`", shortened(written)),
        help,
    );
}

/// Returns the normalized form of a path prefix, or what is wrong with it.
pub fn normalized_prefix(written: &str) -> Result<Cow<'_, str>, &'static str> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#\"<>\\^`{|}".contains(&byte);
    if !written.starts_with('/') {
        Err("expected a path that begins with `/`")
    } else if written.len() > PATH_PREFIX_BYTES_MAX {
        Err("a path prefix of more than 512 bytes")
    } else if !written.bytes().all(is_plain) {
        Err(
            "expected a path as it is sent: no spaces, `?`, `#` or letters outside of ASCII (percent-encode them)",
        )
    } else if written.contains("//") || written.split('/').any(|segment| matches!(segment, "." | "..")) {
        Err("expected a path without empty segments, `.` and `..`")
    } else if written.contains(';') || written.to_ascii_lowercase().contains("%3b") {
        Err("expected a path without `;`: parameters of a segment are not matched")
    } else {
        let unambiguous = path::read(written).ok().filter(|readings| readings.alternatives.is_empty());
        let problem =
            "expected a path without escapes that are malformed or stand for `.`, `..`, NUL or a backslash";
        unambiguous.map(|readings| readings.path).ok_or(problem)
    }
}

/// Reports a `*`, which is a wildcard in other gateways but a literal character here. A rule for `/admin/*` would
/// protect nothing.
fn check_star(diagnostics: &Diagnostics, location: Location, written: &str) {
    let Some((before, _)) = written.split_once('*') else { return };
    // The prefix may have been copied from a regular expression such as `/shop/.*` or `/shop(.*)`.
    let prefix = match before.trim_end_matches(['/', '.', '(']) {
        "" => "/",
        prefix => prefix,
    };
    diagnostics.hazard(
        location,
        format!("`*` is not a wildcard in `{}`", shortened(written)),
        format!(
            "remove the `*`: `path_prefix = \"{}\"` matches everything below it; write `%2A` for a literal `*`",
            shortened(prefix)
        ),
    );
}

fn header_match(diagnostics: &Diagnostics, node: &Node) -> Option<HeaderMatch> {
    HeaderTable::read(diagnostics, node).map(|HeaderTable { name, value }| HeaderMatch { name, value })
}

pub(super) fn header_name(diagnostics: &Diagnostics, node: &Node) -> Option<HeaderName> {
    let written = text(diagnostics, node)?;
    let (message, help) = match HeaderName::from_bytes(written.as_bytes()) {
        Ok(name) if HOP_HEADERS.contains(&name.as_str()) => {
            (format!("`{name}` belongs to one connection and cannot be matched"), None)
        }
        Ok(name) if name == http::header::HOST => {
            ("`host` is not matched as a header".to_owned(), Some("use `host = \"..\"` of the match"))
        }
        Ok(name) => return Some(name),
        Err(_) => (format!("`{}` is no header name", shortened(&written)), None),
    };
    diagnostics.error_with_optional_help(node.location, message, help.map(str::to_owned));
    None
}

/// Returns the canonical encoding of a claim.
pub(super) fn canonical(claim: &TenantMatch) -> Canonical {
    let text = |text: String| Canonical::default().text(&text);
    let prefix = claim.path_prefix.as_ref().map_or("", PathPrefix::as_str);
    let header = claim
        .header
        .as_ref()
        .map(|header| Canonical::default().text(header.name.as_str()).bytes(header.value.as_bytes()));
    let canonical = Canonical::default()
        .maybe(claim.host.as_ref().map(|host| text(host.to_string())))
        .text(prefix)
        .maybe(header);
    if let Some(port) = claim.port {
        return canonical.text("port").number(port.into());
    }
    // The keys are in the digest of the gate.
    match claim.credential.as_deref() {
        None => canonical,
        Some(CredentialMatch::Claim { name, value }) => canonical.text("claim").text(name).text(value),
        Some(CredentialMatch::ApiKeys(_)) => canonical.text("api_key"),
    }
}

keys! {
    /// The keys of a match.
    pub(super) struct MatchKeys;

    /// A host, or a wildcard with `*.`.
    fn host: Option<Located<HostPattern>> = string(host).located().otherwise("any host");
    /// Several hosts, instead of `host`.
    fn hosts: Option<Located<Vec<Located<HostPattern>>>> =
        list(TenantDocument::CLAIMS_MAX, string(host)).located();
    /// `/a` matches `/a` and `/a/b`, not `/ab`.
    fn path_prefix: Option<PathPrefix> = string(path_prefix).optional();
    /// A header that occurs once, with this value.
    fn header: Option<HeaderMatch> = custom(header_match, HeaderTable::form).optional();
    /// A claim of the bearer token.
    fn claim: Option<ClaimTable> = ClaimTable::form().optional();
    /// Matches any API key of the tenant's consumers.
    key api_key = words([true]);
    /// The port of a TCP service.
    fn port: Option<u16> = integer(1..=u16::MAX).optional();
}

keys! {
    /// `header` of a match.
    struct HeaderTable {
        /// The name.
        pub name: HeaderName = string(header_name).required("\"x-tenant\"");
        /// The exact value.
        pub value: HeaderValue = string(header_value).required("\"acme\"");
    }
}

keys! {
    /// `claim` of a match.
    pub(super) struct ClaimTable {
        /// The name.
        pub name: String = string(claim_part).required("\"tenant_id\"");
        /// The exact value.
        pub value: String = string(claim_part).required("\"{id}\"");
    }
}

const CLAIM_PART_BYTES_MAX: usize = 256;

/// Headers that apply to one connection only.
const HOP_HEADERS: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

const PATH_PREFIX_BYTES_MAX: usize = 512;
