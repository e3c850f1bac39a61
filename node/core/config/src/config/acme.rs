//! `[acme]`: the certificate authorities from which the node orders certificates.

use std::path::PathBuf;

use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{combined, optional, required, settings};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{text, values};

use super::path;

settings! {
    /// The configuration of automatic certificates.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct AcmeConfig {
        /// The contact of new accounts.
        email: String = required("\"ops@example.com\"", email);
        /// The CAs in the order in which they are tried, at least one.
        authorities: Vec<AcmeAuthority> = combined(authorities) => "authorities directory ca profile";
    }
}

settings! {
    /// One CA.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct AcmeAuthority {
        directory: String = required("\"https://ca.example/acme/directory\"", directory);
        /// The roots that verify the CA's server; `None` for the public ones.
        ca: Option<PathBuf> = optional(path);
        profile: Option<String> = optional(text);
        eab: Option<ExternalAccount> = optional(ExternalAccount::read);
    }
}

settings! {
    /// The credentials for an external account binding.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ExternalAccount {
        id: String = required("\"k1\"", text);
        /// The file with the HMAC key in Base64.
        key_file: PathBuf = required("\"eab.key\"", path);
    }
}

impl AcmeConfig {
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.authorities.iter_mut().flat_map(|AcmeAuthority { ca, eab, .. }| {
            ca.iter_mut().chain(eab.as_mut().map(|eab| &mut eab.key_file))
        })
    }
}

/// Reads `[acme]` of the whole configuration.
pub(super) fn read(config: &Table<'_>) -> Option<AcmeConfig> {
    let acme = config.optional("acme", AcmeConfig::read)?;
    if config.entry("ingress").and_then(|ingress| ingress.node.get("https")).is_none() {
        config.diagnostics().error_with(
            acme.location,
            "`[acme]` without `ingress.https`",
            "add `https = \"[::]:443\"` to `[ingress]`",
        );
    }
    Some(acme.value)
}

/// `directory` replaces the list, so that a variable keeps a trial away from all configured CAs.
fn authorities(table: &Table<'_>) -> Vec<AcmeAuthority> {
    let listed = table.or("authorities", Vec::new(), values(AUTHORITIES_MAX, AcmeAuthority::read));
    if listed.is_empty() || table.entry("directory").is_some() {
        if let Some(entry) = table.entry("authorities").filter(|_| !listed.is_empty()) {
            table.diagnostics().warn(
                entry.location,
                "`directory` replaces these authorities",
                "remove one of both",
            );
        }
        return vec![AcmeAuthority {
            directory: table.or("directory", LETS_ENCRYPT.to_owned(), directory),
            ca: table.optional("ca", path).map(|at| at.value),
            profile: table.optional("profile", text).map(|at| at.value),
            eab: None,
        }];
    }
    for entry in ["ca", "profile"].into_iter().filter_map(|key| table.entry(key)) {
        table.diagnostics().error_with(
            entry.location,
            format!("`{}` beside `authorities`", entry.key),
            "move it into the table of its authority",
        );
    }
    listed
}

fn directory(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let url = Some(text(diagnostics, node)?).filter(|url| IssuerUrl::parse(url).is_some());
    if url.is_none() {
        diagnostics.error(node.location, "expected the URL of an ACME directory, beginning with `https://`");
    }
    url
}

fn email(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let address = written.trim().trim_start_matches("mailto:");
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,<>?".contains(&byte))
    };
    let is_valid = address.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain));
    if !is_valid {
        diagnostics.error(node.location, "expected one email address such as `ops@example.com`");
    }
    is_valid.then(|| address.to_owned())
}

const AUTHORITIES_MAX: usize = 4;
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
