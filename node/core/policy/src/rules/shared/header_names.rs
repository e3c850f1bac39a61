//! The names of headers in documents: which can be changed, and which are the same for backends.

use graticule_node_http::headers::{Kind, dashed};
use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::HeaderName;

/// Returns whether `names` has `name`, whatever its punctuation.
pub(crate) fn has_name<'n>(mut names: impl Iterator<Item = &'n str>, name: &str) -> bool {
    names.any(|other| other.bytes().map(dashed).eq(name.bytes().map(dashed)))
}

/// Returns a header's name in lower case, if documents may change the header.
pub(crate) fn header_name(diagnostics: &Diagnostics, written: &str, location: Location) -> Option<Box<str>> {
    let Some(name) = written.parse::<HeaderName>().ok().filter(|_| written.len() <= NAME_BYTES_MAX) else {
        diagnostics.error(location, format!("expected the name of a header, found `{}`", shortened(written)));
        return None;
    };
    let dashed = name.as_str().replace('_', "-");
    if is_managed_header(&dashed) {
        diagnostics.error_with(location, format!("`{name}` cannot be changed"), managed_help(&dashed));
        return None;
    }
    if name.as_str().contains('*') {
        let help = "names are no patterns; list each header";
        // Headers that it seems to remove or replace would pass.
        diagnostics.hazard(location, format!("`*` in `{name}` is a literal character"), help);
    }
    Some(name.as_str().into())
}

/// Like [`header_name`], for a name that is a value.
pub(crate) fn written_header_name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    header_name(diagnostics, &text(diagnostics, node)?, node.location)
}

/// Returns whether nodes alone set a header. Its name is in lower case, with `-` in place of `_`.
pub fn is_managed_header(dashed: &str) -> bool {
    matches!(
        Kind::of(dashed.as_bytes()),
        Kind::HopByHop | Kind::Connection | Kind::Coding | Kind::Address | Kind::ForwardedFor
    ) || MANAGED.contains(&dashed)
        || dashed.starts_with("x-forwarded-")
        || dashed.starts_with("x-graticule-")
}

/// Returns whether nodes interpret, change or remove a header, so that it cannot name a client. Its name is in lower
/// case, with `-` in place of `_`.
pub(crate) fn is_interpreted_header(dashed: &str) -> bool {
    Kind::of(dashed.as_bytes()) != Kind::Other
        || INTERPRETED.contains(&dashed)
        || dashed.starts_with("x-graticule-")
}

/// Returns what to write in place of a rule for a header that nodes manage.
fn managed_help(name: &str) -> &'static str {
    match name {
        "x-real-ip" | "x-forwarded-host" | "x-forwarded-port" | "x-forwarded-scheme" => {
            "leave it out; nodes set it for a pool with `forwarded_headers = true`"
        }
        "x-forwarded-for" | "x-forwarded-proto" => {
            "leave it out; nodes set it, and believe the proxies in `ingress.trusted`"
        }
        "x-forwarded-prefix" => "leave it out; nodes set it where `rewrite` replaces a prefix",
        "host" => "leave it out; backends get the client's host, unless their pool has `host`",
        "connection" | "upgrade" => "leave it out; WebSockets and persistent connections need no settings",
        _ => "headers about the connection, the length, the host and proxies are set by nodes alone",
    }
}

const MANAGED: [&str; 7] =
    ["content-length", "content-encoding", "content-range", "expect", "host", "trailer", "via"];
/// Those that have no [`Kind`].
const INTERPRETED: [&str; 9] = [
    "content-encoding",
    "content-type",
    "cookie",
    "expect",
    "trailer",
    "traceparent",
    "tracestate",
    "via",
    "x-request-id",
];
const NAME_BYTES_MAX: usize = 128;
