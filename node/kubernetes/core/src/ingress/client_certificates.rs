//! `auth-tls-secret` and its relatives: the certificates that clients need.

use graticule_node_policy::policy::CertificateAuthorities;
use serde_json::{Value, json};
use x509_parser::pem::Pem;

use super::annotations::Annotations;
use super::backend::has_only_certificates;
use super::expressions::SPECIAL;
use super::served::{Cluster, Served};
use crate::model::Table;

pub(super) struct ClientCertificates {
    pub(super) is_required: bool,
    /// The keys of the consumer that say which certificates are valid.
    pub(super) trust: Value,
    /// The table `certificate_headers`.
    pub(super) headers: Table,
}

impl ClientCertificates {
    /// Reads the `auth-tls-*` annotations. Returns `None` if clients are not asked for a certificate, or if an error in
    /// the annotations has closed all paths.
    pub(super) fn read(
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        annotations: &mut Annotations<'_>,
    ) -> Option<Self> {
        let mode = annotations.text("auth-tls-verify-client");
        let reference = annotations.raw(SECRET);
        let pattern = annotations.text(MATCH_CN);
        let passes_certificate = annotations.flag("auth-tls-pass-certificate-to-upstream") == Some(true);
        // OpenSSL counts only the intermediates, and ingress-nginx takes 0 for its default.
        let depth = annotations.number(DEPTH).unwrap_or_default().max(1) as usize;
        if annotations.text("auth-tls-error-page").is_some() {
            annotations.ignore("auth-tls-error-page", "clients without a valid certificate get 401");
        }
        if pattern.is_none() && mode.map_or(reference.is_none(), |mode| mode == "off") {
            return None;
        }
        if mode == Some("optional_no_ca") {
            annotations.differ(
                "`optional_no_ca`: backends learn only of certificates that the CA has issued".to_owned(),
            );
        }
        let Some(reference) = reference else {
            annotations.close(SECRET, "it is missing, but another annotation asks for client certificates");
            return None;
        };
        let secret =
            cluster.secret(ingress, reference).map_err(|why| annotations.close(SECRET, &why)).ok()?;
        let mut trust = json!({ "ca": "ca.crt", "intermediates_max": depth.min(CertificateAuthorities::INTERMEDIATES_MAX) });
        if let Some(secret) = &secret {
            let has_revocations = cluster
                .resources
                .secrets
                .get(secret)
                .and_then(|secret| secret.data.as_ref())
                .is_some_and(|data| data.contains_key("ca.crl"));
            let authorities = cluster.resources.secret_text(secret, "ca.crt").unwrap_or_default();
            if has_revocations || !has_only_certificates(authorities) {
                annotations.close(
                    SECRET,
                    &format!("the Secret {secret} must have only certificates in `ca.crt`, and no `ca.crl`"),
                );
                return None;
            }
            if has_intermediate(authorities) {
                annotations.differ(format!("`{DEPTH}` does not count the intermediates in the Secret {secret}, which are trusted like roots"));
            }
            trust["ca"] = authorities.into();
        }
        if let Some(pattern) = pattern {
            let Some(names) = common_names(pattern) else {
                annotations.close(MATCH_CN, "expected `CN=NAME` or `CN=(NAME|NAME)`");
                return None;
            };
            annotations.differ(format!("`{MATCH_CN}` matches whole names, and also alternative names"));
            trust["subjects"] = names.into();
        }
        let headers =
            HEADERS.into_iter().chain(passes_certificate.then_some(("ssl-client-cert", "certificate")));
        Some(Self {
            is_required: pattern.is_some() || !matches!(mode, Some("optional" | "optional_no_ca")),
            trust,
            headers: headers.map(|(name, fact)| (name.to_owned(), fact.into())).collect(),
        })
    }
}

fn has_intermediate(authorities: &str) -> bool {
    Pem::iter_from_buffer(authorities.as_bytes())
        .map_while(Result::ok)
        .any(|block| block.parse_x509().is_ok_and(|one| one.subject().as_raw() != one.issuer().as_raw()))
}

fn common_names(pattern: &str) -> Option<Vec<String>> {
    let choices = pattern.strip_prefix("CN=")?.trim_end_matches('$');
    let choices = choices.strip_prefix('(').and_then(|group| group.strip_suffix(')')).unwrap_or(choices);
    let literal = |choice: &str| {
        let name = choice.trim_start_matches("CN=").replace("\\.", ".");
        (!name.is_empty() && !name.contains(SPECIAL) && !name.contains([',', '='])).then_some(name)
    };
    choices.split('|').map(literal).collect()
}

pub(super) const SECRET: &str = "auth-tls-secret";
const DEPTH: &str = "auth-tls-verify-depth";
const MATCH_CN: &str = "auth-tls-match-cn";
const HEADERS: [(&str, &str); 3] = [
    ("ssl-client-verify", "verified"),
    ("ssl-client-subject-dn", "subject"),
    ("ssl-client-issuer-dn", "issuer"),
];
