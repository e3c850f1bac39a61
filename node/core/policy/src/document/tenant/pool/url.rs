//! Backends that are written as URLs, whose scheme gives the default port and may switch on TLS.

use graticule_node_http::headers::{HTTP_PORT, HTTPS_PORT};
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use crate::policy::{Backend, BackendAuthorities, BackendHost, BackendTls, Mode};

/// Returns a URL as `HOST:PORT`, and any other text unchanged. Errors do not quote it, because it may have a password.
pub(super) fn host_and_port(
    diagnostics: &Diagnostics,
    location: Location,
    written: String,
) -> Option<String> {
    let Some((scheme, rest)) = written.split_once("://") else { return Some(written) };
    let default_port = match scheme.to_ascii_lowercase().as_str() {
        "http" => HTTP_PORT,
        "https" => HTTPS_PORT,
        _ => {
            diagnostics.error_with(
                location,
                "expected a URL with `http://` or `https://`",
                "or write `HOST:PORT`",
            );
            return None;
        }
    };
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains(['/', '?', '#', '@']) {
        let help = "a `[[route]]` with `rewrite` changes paths, and `secret_headers` adds credentials";
        diagnostics.error_with(location, "expected a URL without a path, query or user", help);
        return None;
    }
    let has_port = authority.contains(':') && !authority.ends_with(']');
    Some(if has_port { authority.to_owned() } else { format!("{authority}:{default_port}") })
}

/// Returns the TLS settings of a pool: the `written` ones, or those that its URLs imply.
pub(super) fn pool_tls(
    pool: &Table<'_>,
    mode: Mode,
    backends: &[Located<Backend>],
    written: Option<BackendTls>,
) -> Option<BackendTls> {
    let nodes = pool.entry("backends").and_then(|entry| entry.node.as_list()).unwrap_or_default();
    let cleartext = nodes.iter().find(|node| has_scheme(node, "http"));
    let secured = nodes.iter().find(|node| has_scheme(node, "https"));
    let has_table = pool.entry("tls").is_some();
    let (node, message, help) = match (cleartext, secured) {
        (Some(node), _) | (_, Some(node)) if mode != Mode::Http => {
            (node, "a URL needs HTTP, which nodes do not read in this `mode`", "write `HOST:PORT`")
        }
        (Some(node), _) if has_table || secured.is_some() => {
            (node, "`http://` in a pool with TLS", "use one scheme for all backends of a pool")
        }
        (_, Some(node)) if !has_table => {
            let host = &backends.first()?.value.host;
            if let BackendHost::Name(name) = host
                && backends.iter().all(|backend| backend.value.host == *host)
                && nodes.iter().all(|node| has_scheme(node, "https"))
            {
                return Some(BackendTls {
                    name: name.trim_end_matches('.').into(),
                    authorities: BackendAuthorities::Public,
                    client_certificate: None,
                });
            }
            (
                node,
                "these backends do not show the one name in their certificates",
                "add `tls = { name = \"backend.example\" }`",
            )
        }
        _ => return written,
    };
    pool.diagnostics().error_with(node.location, message, help);
    None
}

fn has_scheme(backend: &Node, scheme: &str) -> bool {
    let url = backend.get("address").unwrap_or(backend).as_text().and_then(|text| text.split_once("://"));
    url.is_some_and(|(written, _)| written.eq_ignore_ascii_case(scheme))
}
