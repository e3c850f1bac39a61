//! `[acme]`: the certificate authorities from which the node orders certificates.

use std::path::PathBuf;

use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;

use super::path;

keys! {
    /// The configuration of automatic certificates.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct AcmeConfig {
        /// The contact of new accounts.
        pub email: String = string(email).required("\"ops@example.com\"");
        /// The CAs, in order of preference.
        fn authorities: Vec<AcmeAuthority> =
            values(4, AcmeAuthority::form()).or_default().otherwise("that of `directory`").public();
        /// The URL of one CA; replaces `authorities`.
        fn directory: String = string(directory).or_text(LETS_ENCRYPT.to_owned());
        use AcmeAuthority::{ca, profile};
        /// The CAs in the order in which they are tried, at least one.
        let authorities: Vec<AcmeAuthority> = authorities;
    }
}

keys! {
    /// One CA.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct AcmeAuthority {
        /// The URL of the CA's ACME directory.
        pub directory: String = string(directory).required("\"https://ca.example/acme/directory\"");
        /// The file of CA certificates for HTTPS to the directory.
        pub ca: Option<PathBuf> = string(path).otherwise("public CAs");
        /// A certificate profile, such as `shortlived`.
        pub profile: Option<String> = text().optional().public();
        /// The external account binding.
        pub eab: Option<ExternalAccount> = ExternalAccount::form().optional();
    }
}

keys! {
    /// The credentials for an external account binding.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ExternalAccount {
        /// The key id that the CA has issued.
        pub id: String = text().required("\"k1\"");
        /// The file with the HMAC key.
        // It is written in Base64.
        pub key_file: PathBuf = string(path).required("\"eab.key\"");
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
    let listed = AcmeConfig::authorities(table);
    if listed.is_empty() || table.entry("directory").is_some() {
        if let Some(entry) = table.entry("authorities").filter(|_| !listed.is_empty()) {
            table.diagnostics().warn(
                entry.location,
                "`directory` replaces these authorities",
                "remove one of both",
            );
        }
        return vec![AcmeAuthority {
            directory: AcmeConfig::directory(table),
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

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
