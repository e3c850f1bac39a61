//! Tests of the conversions between the history and its API.

use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::{Catalogue, Signature, VoterChange};
use graticule_node_link::testing::run;

use super::*;
use crate::tests::start;

fn document(version: u64, text: Option<&str>) -> api::SignedDocument {
    api::SignedDocument {
        path: "tenants/acme.toml".to_owned(),
        version,
        text: text.map(str::to_owned),
        key: SignerKey::new([1; 32]).to_string(),
        signature: Signature::new([2; 64]).to_string(),
    }
}

/// Returns a change that removes the document.
fn removal(version: u64) -> Entry {
    let revisions = vec![api::NewRevision {
        document: document(version, None),
        fallback: document(version + 1, Some("a")),
    }];
    Entry::Change(signed_change(api::NewChange { note: "unpaid".to_owned(), now: false, revisions }).unwrap())
}

fn described(entries: &[Entry]) -> api::History {
    let mut catalogue = Catalogue::found(7, vec![signed(document(1, Some("a"))).unwrap()], 1, 0);
    for (index, entry) in (2..).zip(entries) {
        catalogue.apply(index, entry).unwrap();
    }
    describe(&HistoryState { catalogue: Arc::new(catalogue), ..HistoryState::default() }, "atlas".to_owned())
}

#[test]
fn changes_are_listed_newest_first_with_state_and_reason() {
    let halt = Entry::Halt(Halt { change: 2, reason: "errors".to_owned(), is_kept: false });
    let changes = described(&[removal(2), halt, removal(4)]).changes;
    let states: Vec<_> = changes
        .iter()
        .map(|change| (change.index, change.state.as_str(), change.reason.as_deref()))
        .collect();
    assert_eq!(states[..2], [(4, "rolling", None), (2, "rolled-back", Some("errors"))]);
    let [removed] = &changes[0].documents[..] else { panic!("{changes:?}") };
    assert_eq!((removed.version, removed.removed, changes[0].note.as_str()), (4, true, "unpaid"));
    assert_eq!(removed.signer, document(1, None).key, "a signer without a name is shown by its key");
}

#[test]
fn voters_are_sorted_and_do_not_include_removed_ones() {
    let voter = |id, node: &str, is_voter| {
        Entry::Voter(VoterChange { id, node: node.parse().unwrap(), is_voter, wanted: None })
    };
    let entries =
        [voter(1, "us-1", true), voter(2, "eu-1", true), voter(3, "ap-1", true), voter(2, "eu-1", false)];
    assert_eq!(described(&entries).voters, ["ap-1", "us-1"]);
}

#[test]
fn malformed_document_is_refused_with_its_path() {
    let valid = || document(1, Some("a"));
    for document in [
        api::SignedDocument { path: "../node.toml".to_owned(), ..valid() },
        api::SignedDocument { key: "ed25519:00".to_owned(), ..valid() },
        api::SignedDocument { signature: String::new(), ..valid() },
    ] {
        let path = document.path.clone();
        let problem = signed(document).unwrap_err();
        assert!(problem.status == 400 && problem.detail.starts_with(&path), "{problem:?}");
    }
}

#[test]
fn refused_change_is_a_conflict_and_missing_majority_is_unavailability() {
    assert_eq!(committed(Reply::Submitted(9)).unwrap(), 9);
    let problem = |error| committed(Reply::Refused(error)).unwrap_err();
    let rejected = problem(SubmitError::Rejected("two tenants claim a host".to_owned()));
    assert_eq!((rejected.status, rejected.detail.as_str()), (409, "two tenants claim a host"));
    assert_eq!(problem(SubmitError::NotLeader { leader: None }).status, 503);
    assert_eq!(problem(SubmitError::Unavailable(String::new())).status, 503);
    let conflict = problem(SubmitError::Conflict("two tenants claim a host".to_owned()));
    assert_eq!((conflict.status, conflict.detail.as_str()), (409, "conflict: two tenants claim a host"));
    assert_eq!(problem(SubmitError::NoMajority(String::new())).title, "No majority");
    assert_eq!(problem(SubmitError::Unavailable(String::new())).title, "Not confirmed");
}

#[test]
fn node_without_history_has_index_zero_and_refuses_every_change() {
    run(async {
        let server = start();
        assert_eq!(server.get("/v1/history").await.1["index"], 0);
        assert_eq!(server.get("/v1/history/documents").await, (200, serde_json::json!([])));
        for call in ["found", "changes", "voters?add=eu-1", "halt?change=2", "recover"] {
            let (status, problem) = server.ask("POST", &format!("/v1/history/{call}")).await;
            assert_eq!(status, 409, "{call}");
            assert!(problem["detail"].as_str().unwrap().contains("`[history]`"), "{problem}");
        }
    });
}
