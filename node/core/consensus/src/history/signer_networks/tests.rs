//! Tests of signers that are limited to networks.

use graticule_node_base::network_set::NetworkSet;
use graticule_node_policy::document::load;
use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;

use crate::history::RootSigners;
use crate::history::testing::{Author, BOTH, append, change, fleet, founded, immediate, mesh, node, tenant};
use crate::history::{Catalogue, ChangeRefusal, DocumentsInForce, Revision, check_change};

const ROOT: u8 = 1;
const ALICE: u8 = 2;
const LIMITED: &str = "backend_networks = ['10.0.0.0/24']\n";
const ISSUER: &str = "[consumers.staff]\nissuer = 'https://login.example'\naudience = ['api']\n";

/// Returns a version of the fleet document that lists alice with these keys.
fn listing(version: u64, keys: &str) -> Revision {
    Author::new(ROOT)
        .rewrite("fleet.toml", version, |version| fleet(version, &Author::new(ALICE).listed(keys)))
}

/// Returns a version of beta, with `more` at its end.
fn beta(author: u8, version: u64, more: &str) -> Revision {
    let text = |version| format!("access = 'anyone'\n{}{more}", tenant("beta", version, BOTH));
    Author::new(author).rewrite("tenants/beta.toml", version, text)
}

fn history(revisions: impl IntoIterator<Item = Revision>) -> Catalogue {
    let mut catalogue = founded(&Author::new(ROOT));
    append(&mut catalogue, revisions.into_iter().map(immediate));
    catalogue
}

fn publish(catalogue: &Catalogue, revision: Revision) -> Result<(), ChangeRefusal> {
    check_change(
        catalogue,
        RootSigners { mesh: &mesh(), keys: &[Author::new(ROOT).key()] },
        &change(vec![revision], false),
    )
}

fn in_force(catalogue: &Catalogue, previous: &DocumentsInForce) -> DocumentsInForce {
    DocumentsInForce::of(
        catalogue,
        &node("first"),
        RootSigners { mesh: &mesh(), keys: &[Author::new(ROOT).key()] },
        previous,
    )
}

/// Loads the documents as a node does.
fn policy(documents: &DocumentsInForce) -> Policy {
    let sources = documents
        .documents()
        .map(|document| Source { signed_by: documents.signed_by(document), ..document.source().unwrap() });
    let sources: Vec<_> = sources.collect();
    load(&sources[0], &sources[1..]).unwrap().policy
}

fn named_pool(address: &str) -> String {
    format!("[named_pools.other.us]\nbackends = ['{address}']\n")
}

#[test]
fn addresses_outside_the_networks_are_not_published() {
    let catalogue = history([listing(2, LIMITED)]);
    for inside in [named_pool("[::ffff:10.0.0.9]:80"), named_pool("api.internal:80"), ISSUER.to_owned()] {
        assert_eq!(publish(&catalogue, beta(ALICE, 1, &inside)), Ok(()), "{inside}");
    }
    for outside in [
        named_pool("10.0.1.1:80"),
        named_pool("localhost:80"),
        ISSUER.replace("login.example", "10.0.1.1"),
        format!("{ISSUER}jwks = 'https://[fd00::1]/keys'\n"),
    ] {
        let refusal = publish(&catalogue, beta(ALICE, 1, &outside)).unwrap_err().to_string();
        assert!(refusal.contains("outside the `backend_networks` of signer `alice`"), "{refusal}");
        assert_eq!(publish(&catalogue, beta(ROOT, 1, &outside)), Ok(()), "{outside}");
    }
}

#[test]
fn version_for_the_rollback_must_be_within_the_networks_too() {
    let fallback = beta(ALICE, 1, &named_pool("10.0.1.1:80")).fallback;
    let refusal = publish(&history([listing(2, LIMITED)]), Revision { fallback, ..beta(ALICE, 1, "") });
    assert!(refusal.unwrap_err().to_string().contains("version 2 names `10.0.1.1:80`"));
}

#[test]
fn fleet_document_cannot_exclude_addresses_in_force() {
    let catalogue = history([listing(2, ""), beta(ALICE, 1, "")]);
    assert_eq!(publish(&catalogue, listing(4, LIMITED)), Ok(()));
    let refusal =
        publish(&catalogue, listing(4, "backend_networks = ['10.0.0.1']\n")).unwrap_err().to_string();
    assert!(refusal.contains("tenants/beta.toml would no longer be valid"), "{refusal}");
    assert!(refusal.contains("10.0.0.2:80") && !refusal.contains("retired"), "{refusal}");
}

#[test]
fn node_rejects_a_document_that_the_leader_should_have_refused() {
    let catalogue = history([listing(2, LIMITED), beta(ALICE, 1, &named_pool("10.0.1.1:80"))]);
    let documents = in_force(&catalogue, &DocumentsInForce::default());
    assert_eq!(documents.rejected.len(), 1);
    assert_eq!(policy(&documents).tenants.len(), 1);
}

#[test]
fn backends_and_issuers_are_confined_by_the_signer_of_their_document() {
    let policy_by = |author| {
        policy(&in_force(
            &history([listing(2, LIMITED), beta(author, 1, ISSUER)]),
            &DocumentsInForce::default(),
        ))
    };
    for (author, expected) in [(ALICE, Some(NetworkSet::of("10.0.0.0/24"))), (ROOT, None)] {
        let policy = policy_by(author);
        let [acme, beta] = &policy.tenants[..] else { panic!("expected two tenants") };
        assert_eq!(acme.backend_networks, None);
        assert_eq!(beta.backend_networks, expected);
        assert_eq!(beta.gate.as_ref().unwrap().consumers.key_sources().next().unwrap().networks, expected);
    }
    assert_eq!(policy_by(ALICE).digest, policy_by(ROOT).digest);
    assert!(!policy_by(ALICE).is_same_as(&policy_by(ROOT)));
}

#[test]
fn document_that_outlasts_its_signer_stays_confined() {
    let mut catalogue = history([listing(2, LIMITED), beta(ALICE, 1, "")]);
    let before = in_force(&catalogue, &DocumentsInForce::default());
    append(
        &mut catalogue,
        [immediate(Author::new(ROOT).rewrite("fleet.toml", 4, |version| fleet(version, "")))],
    );
    let policy = policy(&in_force(&catalogue, &before));
    assert_eq!(policy.tenants[1].backend_networks, Some(NetworkSet::of("10.0.0.0/24")));
}

#[test]
fn root_signer_is_not_confined_even_if_it_is_listed() {
    let root = Author::new(ROOT);
    let listing =
        root.rewrite("fleet.toml", 2, |version| fleet(version, &root.listed("backend_networks = []\n")));
    let documents = in_force(&history([listing]), &DocumentsInForce::default());
    assert_eq!(policy(&documents).tenants[0].backend_networks, None);
}

const SERVICES: &str = "backends = ['10.0.0.1:80', '10.0.0.2:80', 'kubernetes:shop/*', 'consul:api']\n";

#[test]
fn signer_with_backends_names_no_others() {
    let catalogue = history([listing(2, SERVICES)]);
    for inside in ["kubernetes:shop/api:http", "consul:api", "consul:api:v2"] {
        assert_eq!(publish(&catalogue, beta(ALICE, 1, &named_pool(inside))), Ok(()), "{inside}");
    }
    for outside in ["kubernetes:shop2/api", "consul:api2", "eureka:api", "api.bank.svc:80", "10.0.0.1:81"] {
        let refusal = publish(&catalogue, beta(ALICE, 1, &named_pool(outside))).unwrap_err().to_string();
        assert!(refusal.contains("not among the `backends` of signer `alice`"), "{refusal}");
        let forced = history([listing(2, SERVICES), beta(ALICE, 1, &named_pool(outside))]);
        assert_eq!(in_force(&forced, &DocumentsInForce::default()).rejected.len(), 1);
    }
}

#[test]
fn signer_with_backends_reaches_no_others_through_a_plan_or_shared_pool() {
    let plan = Author::new(ROOT).rewrite("plans/bank.toml", 1, |version| {
        format!("version = {version}\npools.eu.backends = ['consul:bank']\n")
    });
    let catalogue =
        history([listing(2, &format!("{SERVICES}[pools.bank.eu]\nbackends = ['consul:bank']\n")), plan]);
    for key in ["plan", "pools"] {
        let rules = "id = 'beta'\nmatch = [{ host = 'beta.example' }]\nresidency.allow = ['any']";
        let beta = Author::new(ALICE).rewrite("tenants/beta.toml", 1, |version| {
            format!("version = {version}\n{rules}\n{key} = 'bank'\n")
        });
        let refusal = publish(&catalogue, beta).unwrap_err().to_string();
        assert!(refusal.contains("it uses `consul:bank`"), "{refusal}");
    }
}
