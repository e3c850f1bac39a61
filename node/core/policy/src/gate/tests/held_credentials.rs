//! Tests of the changes that revoke the credential of a request in flight.

use graticule_node_base::Revocation;

use super::*;
use crate::policy::{DocumentVersion, Tenant};

const KEYS: &str = "consumers.app = { keys = ['$app-key', '$old-key'], header = 'apikey' }";
const OLD_KEY_ONLY: &str = "consumers.app = { keys = ['$old-key'], header = 'apikey' }";

fn document(version: u64, consumers: &str, files: &[(&str, &[u8])]) -> Tenant {
    let loaded = load(&format!("access = 'anyone'\n{consumers}"), files).unwrap();
    Tenant { version: DocumentVersion(version), ..Tenant::clone(&loaded.policy.tenants[0]) }
}

/// Returns the credential of `app` in a request that `tenant` has admitted, or an edge with the version `edge`.
fn held(tenant: &Tenant, header: (&str, &str), edge: Option<u64>) -> HeldCredential {
    let mut headers: Headers = [header].into_iter().collect();
    if edge.is_some() {
        Attestation::enclose_keys(document(1, KEYS, &[]).gate.as_ref().unwrap(), &mut headers);
    }
    let mut held = HeldCredential::new("app".parse().unwrap(), None, edge.map(DocumentVersion));
    held.secrets = Secrets::of(tenant.gate.as_deref(), &headers);
    assert_eq!(review(&mut held, tenant), Ok(()));
    held
}

fn review(held: &mut HeldCredential, tenant: &Tenant) -> Result<(), Revocation> {
    held.review(tenant, "/", NOW, |_, _| true)
}

#[test]
fn only_changes_of_its_own_key_and_consumer_revoke_a_request() {
    let first = document(1, KEYS, &[]);
    for (consumers, expected) in [
        ("consumers.app.keys = ['$app-key']", Ok(())),
        (
            "consumers.aaa.keys = ['$old-key']\nconsumers.app = { keys = ['$app-key'], scopes = ['x'] }",
            Ok(()),
        ),
        (OLD_KEY_ONLY, Err(Revocation::KeyRevoked)),
        ("consumers.app.keys = ['$old-key']\nconsumers.b.keys = ['$app-key']", Err(Revocation::KeyRevoked)),
        ("consumers.b.keys = ['$app-key']", Err(Revocation::ConsumerRemoved)),
        ("consumers.app = { keys = ['$app-key'], pending = true }", Err(Revocation::ConsumerPending)),
        (
            "consumers.app.keys = [{ digest = '$app-key', expires = '2020-01-01' }]",
            Err(Revocation::KeyExpired),
        ),
    ] {
        for header in [("x-api-key", "app-key"), ("authorization", "Bearer app-key"), ("apikey", "app-key")] {
            for edge in [None, Some(1)] {
                let mut held = held(&first, header, edge);
                assert_eq!(
                    review(&mut held, &document(1, consumers, &[])),
                    expected,
                    "{consumers} {header:?}"
                );
            }
        }
    }
}

#[test]
fn key_is_due_from_its_expiry_on() {
    let tenant =
        document(1, "consumers.app.keys = [{ digest = '$app-key', expires = '2027-01-15T08:00:01Z' }]", &[]);
    let mut held = held(&tenant, ("x-api-key", "app-key"), None);
    assert_eq!([held.is_due(NOW), held.is_due(NOW + 1)], [false, true]);
    assert_eq!(held.review(&tenant, "/", NOW + 1, |_, _| true), Err(Revocation::KeyExpired));
}

#[test]
fn key_that_only_the_edge_knows_is_revoked_by_a_later_document() {
    let mut held = held(&document(1, OLD_KEY_ONLY, &[]), ("apikey", "app-key"), Some(3));
    assert_eq!(review(&mut held, &document(2, "consumers.b.keys = ['$old-key']", &[])), Ok(()));
    assert_eq!(review(&mut held, &document(3, OLD_KEY_ONLY, &[])), Ok(()));
    assert_eq!(review(&mut held, &document(4, OLD_KEY_ONLY, &[])), Err(Revocation::KeyRevoked));
}

#[test]
fn token_outlives_its_expiry_but_not_the_key_that_has_signed_it() {
    let with_keys = |signers: &[u8]| {
        let keys: Vec<_> = signers.iter().map(|seed| Signer(*seed).jwk()).collect();
        let consumer =
            format!("consumers.app = {{ issuer = '{ISSUER}', audience = ['api'], jwks = 'file:k.json' }}");
        document(1, &consumer, &[("k.json", json!({ "keys": keys }).to_string().as_bytes())])
    };
    let token = format!("Bearer {}", Signer(1).token(&json!({})));
    let mut held = held(&with_keys(&[1]), ("authorization", &token), None);
    assert_eq!(held.review(&with_keys(&[1, 2]), "/", NOW + 86_400, |_, _| true), Ok(()));
    assert_eq!(review(&mut held, &with_keys(&[2])), Err(Revocation::KeyRevoked));
}
