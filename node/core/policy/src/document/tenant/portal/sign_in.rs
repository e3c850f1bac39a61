//! `portal.sign_in`: the OIDC provider of a portal.

use std::sync::Arc;

use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, mismatch_with, text};

use crate::document::tenant::plan::ID_PLACEHOLDER;
use crate::policy::{ClaimCondition, ClientSecret, KeyLocation, KeySource, SecretId, SignIn};
use crate::rules::consumers::grants::{claims, scopes};
use crate::rules::shared::GateReader;

pub(super) fn read(reader: &GateReader<'_>, node: &Node) -> Option<SignIn> {
    let table = Table::open(reader.diagnostics, node, KEYS)?;
    let issuer = table.required("issuer", issuer);
    let client_id = table.required("client_id", name);
    let secret = table.optional("secret", secret).map(|at| at.value);
    let authorities = table.or("issuer_ca", Arc::default(), |_, node| reader.authorities(node));
    let scopes = table.or("scopes", Vec::new(), scopes);
    let claims = table.or("claims", Vec::new(), claims);
    let admin_claims = table.or("admins", Vec::new(), admins);
    let teams_claim = table.optional("teams_claim", name).map(|at| (*at.value).into());
    let issuer = issuer?.value;
    let client_id = client_id?.value;
    if node.location.is_inherited() && !claims.iter().any(uses_id) {
        reader.diagnostics.warn(
            node.location,
            "no claim depends on `{id}`, so whoever can sign in to one tenant of this plan can sign in to all",
            "bind sign-in to the tenant, for example with `claims = { organization = \"{id}\" }`",
        );
    }
    let key_source =
        KeySource { location: KeyLocation::Discovery(issuer.clone()), authorities, networks: None };
    Some(SignIn {
        issuer,
        client_id,
        scopes,
        key_source: Arc::new(key_source),
        teams_claim,
        secret,
        claims,
        admin_claims,
    })
}

/// Returns whether all values that a condition accepts differ from tenant to tenant.
fn uses_id(condition: &ClaimCondition) -> bool {
    condition.values.iter().all(|value| value.as_str().is_some_and(|text| text.contains(ID_PLACEHOLDER)))
}

fn issuer(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    if IssuerUrl::parse(&written).is_none() || written.contains(['{', '?']) {
        let help = "`http://` is for loopback only; for a private authority, add `issuer_ca = \"FILE.pem\"`";
        mismatch_with(
            diagnostics,
            node,
            "the URL of one issuer, beginning with `https://`",
            Some(help.to_owned()),
        );
        return None;
    }
    Some(written.into())
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    if written.is_empty() || written.contains(ID_PLACEHOLDER) {
        mismatch(diagnostics, node, "a string that is not empty, without `{id}`");
        return None;
    }
    Some(written.into())
}

/// The issuer receives the secret, so no document can name the other secrets of the fleet. Errors quote no value, which may
/// be the secret itself.
fn secret(diagnostics: &Diagnostics, node: &Node) -> Option<ClientSecret> {
    let written = node.as_text().unwrap_or_default();
    let of_fleet = written.strip_prefix("fleet/");
    let (message, help) = match of_fleet {
        _ if SecretId::new(None, of_fleet.unwrap_or(written)).is_none() => (
            "expected the name of a file in `backends.secrets` of the nodes, not a path or a value",
            "use 1 to 63 of a-z, 0-9, `-`, `_` and `.`",
        ),
        None => return Some(ClientSecret::OfTenant(written.into())),
        Some(_) if !node.location.is_inherited() => (
            "only a plan can name a secret of the fleet",
            "remove `fleet/`, and give the tenant a secret of its own",
        ),
        Some(name) if name.starts_with("portal-") => return Some(ClientSecret::OfFleet(name.into())),
        Some(_) => (
            "a portal can use only the secrets of the fleet whose names begin with `portal-`",
            "rename the file, for example to `fleet/portal-oidc`",
        ),
    };
    diagnostics.error_with(node.location, message, help);
    None
}

fn admins(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<ClaimCondition>> {
    let conditions = Table::open(diagnostics, node, ADMIN_KEYS)?.required("claims", claims)?;
    if conditions.value.is_empty() && !diagnostics.has_errors() {
        let help = "name a claim that only admins have, or leave `admins` out";
        diagnostics.error_with(conditions.location, "without a claim, everybody would be an admin", help);
    }
    Some(conditions.value)
}

const KEYS: &[Key] = &[
    key("issuer", "\"https://login.example\""),
    key("client_id", "\"portal\""),
    keys("secret issuer_ca scopes claims admins teams_claim"),
];
const ADMIN_KEYS: &[Key] = &[key("claims", "{ roles = \"admin\" }")];
