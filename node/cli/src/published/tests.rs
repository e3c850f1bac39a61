//! Tests of the comparison with published documents, and of their revisions.

use graticule_node_link::testing::FLEET;

use super::testing::{ACME, Directory, document, text};
use super::*;

#[test]
fn rollback_restores_the_previous_text_and_its_files() {
    let old = "version = 1\nid = \"acme\"\n[[match]]\nhost = \"acme.example\"\n[residency]\nallow = [\"any\"]\n\
               [pools.eu]\nbackends = [\"backend.example:443\"]\ntls = { ca = \"acme/ca.pem\", name = \"backend.example\" }\n";
    let by_path = [
        document("acme/ca.pem", None, Some("PEM")),
        document("tenants/acme.toml", Some("new"), Some(old)),
        document("tenants/beta.toml", Some("only"), None),
        document("tenants/gamma.toml", Some("on most nodes"), Some("older")),
    ];
    let halted = vec![("tenants/gamma.toml".to_owned(), 3), ("tenants/acme.toml".to_owned(), 1)];
    let published = PublishedDocuments { by_path: by_path.into(), halted, ..Directory::new().found() };
    let rollback = |tenant: &str| {
        let differences = published.rollback(&tenant.parse().unwrap()).ok()?.differences;
        let texts = differences.into_iter().map(|new| (new.path.to_string(), new.text.unwrap()));
        Some(texts.collect::<Vec<_>>())
    };
    let restored = |path: &str, text: &str| (path.to_owned(), text.to_owned());
    let files = vec![restored("acme/ca.pem", "PEM"), restored("tenants/acme.toml", old)];
    assert_eq!(rollback("acme"), Some(files));
    assert_eq!(rollback("beta"), None, "it does not remove a tenant");
    assert_eq!(rollback("gamma"), Some(vec![restored("tenants/gamma.toml", "on most nodes")]));
}

#[test]
fn rollback_undoes_a_change_of_a_file_alone_and_refuses_one_without_effect() {
    let acme = format!("networks.deny = [\"file:deny.txt\"]\n{}", text("acme"));
    let by_path = [
        document("deny.txt", Some("::2"), Some("::1")),
        document("tenants/acme.toml", Some(&acme), Some(&text("acme"))),
        document("tenants/beta.toml", Some("signed again"), Some("signed again")),
    ];
    let mut published = PublishedDocuments { by_path: by_path.into(), ..Directory::new().found() };
    let change = serde_json::json!({
        "index": 9, "accepted_ms": 0, "note": "", "state": "active", "reason": null, "requests": 1, "nodes": [],
        "documents": [{ "path": "deny.txt", "version": 3, "removed": false, "signer": "root" }],
    });
    published.history.changes = vec![serde_json::from_value(change).unwrap()];
    let differences = published.rollback(&"acme".parse().unwrap()).unwrap().differences;
    assert_eq!(paths(&differences), ["deny.txt"]);
    assert_eq!(differences[0].text.as_deref(), Some("::1"));
    assert!(published.rollback(&"beta".parse().unwrap()).is_err());

    let with_keys = format!("access = 'consumers'\nconsumers.app.keys = ['file:deny.txt']\n{}", text("acme"));
    published.set(ACME, Some(&with_keys));
    let refusal = published.rollback(&"acme".parse().unwrap());
    assert!(
        matches!(refusal, Err(Failure::Failed(text)) if text.contains("kept: the credentials in deny.txt"))
    );
}

#[test]
fn rollback_ends_a_suspension_from_a_file_but_none_by_the_tenant_api() {
    let roll_back = |mark: &str| {
        let suspended = format!("{mark}\nsuspended = true\n{}", text("acme"));
        let by_path = [document(ACME, Some(&suspended), Some(&text("acme")))];
        let published = PublishedDocuments { by_path: by_path.into(), ..Directory::new().found() };
        published.rollback(&"acme".parse().unwrap())
    };
    assert!(roll_back("").is_ok());
    let refusal = roll_back(graticule_node_reader::source::MANAGED_MARK);
    assert!(matches!(refusal, Err(Failure::Failed(text)) if text.contains("`graticule tenant resume acme`")));
}

fn paths(differences: &[Difference]) -> Vec<&str> {
    differences.iter().map(|difference| difference.path.as_str()).collect()
}

#[test]
fn history_begins_with_the_versions_and_the_meaning_of_the_directory() {
    let directory = Directory::new();
    let published = directory.found();
    assert_eq!(published.by_path.values().map(|document| document.version).collect::<Vec<_>>(), [3, 5]);
    assert_eq!(published.load().unwrap().policy.digest, directory.read().loaded.policy.digest);
}

#[test]
fn second_load_parses_only_the_changed_tenants() {
    let mut published = Directory::new().found();
    published.set("tenants/beta.toml", Some(&text("beta")));
    let changed = text("acme").replace("version = 5", "version = 6");
    let differences = [Difference { path: ACME.parse().unwrap(), text: Some(changed) }];
    let mut cache = DocumentCache::default();
    let before = published.load_into(&mut cache).unwrap();
    let after = published.load_reusing(&differences, &mut cache).unwrap();
    let is_reused = |at: usize| Arc::ptr_eq(&before.documents.tenants[at], &after.documents.tenants[at]);
    assert_eq!([is_reused(0), is_reused(1)], [false, true]);
    assert_eq!(after.policy.digest, published.load_with(&differences).unwrap().policy.digest);
}

#[test]
fn version_and_name_of_a_file_do_not_matter() {
    let directory = Directory::new();
    let published = directory.found();
    std::fs::remove_file(directory.path(ACME)).unwrap();
    directory.write("tenants/renamed.toml", &text("acme").replace("version = 5", "version = 99"));
    assert!(published.differences(&directory.read()).is_empty());
}

#[test]
fn revision_has_the_next_version_and_falls_back_to_the_current_text() {
    let directory = Directory::new();
    let mut published = directory.found();
    published.by_path.get_mut(&ACME.parse().unwrap()).unwrap().latest = 7;
    directory.write(ACME, &(text("acme") + "# A comment.\n"));
    let [NewRevision { document, fallback }] = &directory.revisions(&published)[..] else { panic!() };
    let in_version = |version: &str| text("acme").replace("version = 5", version);
    assert_eq!((document.version, &document.text), (8, &Some(in_version("version = 8") + "# A comment.\n")));
    assert_eq!((fallback.version, &fallback.text), (9, &Some(in_version("version = 9"))));
}

#[test]
fn missing_tenant_is_removed_and_new_tenant_falls_back_to_its_removal() {
    let directory = Directory::new();
    let published = directory.found();
    directory.write(ACME, &text("beta"));
    let [removed, added] = &directory.revisions(&published)[..] else { panic!() };
    assert_eq!((removed.document.path.as_str(), &removed.document.text), (ACME, &None));
    assert!(removed.fallback.text.is_some());
    assert_eq!((added.document.path.as_str(), added.document.version), ("tenants/beta.toml", 1));
    assert_eq!(added.fallback.text, None);
}

#[test]
fn equal_document_is_published_again_while_its_change_is_halted() {
    let directory = Directory::new();
    let mut published = directory.found();
    published.halted = vec![(ACME.to_owned(), 6)];
    let mut differing = |latest| {
        published.by_path.get_mut(&ACME.parse().unwrap()).unwrap().latest = latest;
        published.differences(&directory.read()).len()
    };
    assert_eq!(differing(7), 1);
    assert_eq!(differing(9), 0, "a later change has replaced it");
}

#[test]
fn only_unchanged_documents_and_removals_of_other_keys_are_signed_again() {
    let directory = Directory::new();
    let other = Directory::new();
    let mut published = directory.found();
    published.by_path.extend([document("tenants/removed.toml", None, Some("old"))]);
    assert_eq!(
        paths(&published.signed_by_others(&directory.key, &[], &[]).unwrap()),
        ["tenants/removed.toml"]
    );
    let changing = [Difference { path: DocumentPath::fleet(), text: None }];
    assert_eq!(
        paths(&published.signed_by_others(&other.key, &[], &changing).unwrap()),
        [ACME, "tenants/removed.toml"]
    );
    let of_one_signer = published.signed_by_others(&other.key, &[directory.key.public()], &changing);
    assert_eq!(paths(&of_one_signer.unwrap()), [ACME]);
}

#[test]
fn signing_again_does_not_undo_a_halted_change() {
    let mut published = Directory::new().found();
    published.add_partial(ACME, PartialVersion { rolling: None, version: 6, text: None, nodes: Vec::new() });
    let signed = published.signed_by_others(&Directory::new().key, &[], &[]);
    assert!(matches!(signed, Err(Failure::Failed(message)) if message.contains(ACME)));
}

#[test]
fn signature_that_ends_the_networks_of_a_signer_is_announced() {
    let team = Directory::new();
    let mut published = team.found();
    let change = [Difference { path: ACME.parse().unwrap(), text: Some(String::new()) }];
    let root = Directory::new();
    assert_eq!(published.warning_on_lifted_networks(&root.key, &change), None);
    let fleet = format!(
        "{}\n[signers.team]\nkey = '{}'\nbackend_networks = ['127.0.0.0/8']",
        published.text(&DocumentPath::fleet()).unwrap(),
        team.key.public()
    );
    published.set("fleet.toml", Some(&fleet));
    assert!(published.warning_on_lifted_networks(&root.key, &change).unwrap().contains(ACME));
    assert_eq!(published.warning_on_lifted_networks(&team.key, &change), None);
}

#[test]
fn documents_of_another_mesh_are_refused() {
    let directory = Directory::new();
    let published = directory.found();
    assert!(published.check_mesh(&directory.read().loaded.policy.fleet.mesh).is_ok());
    directory.write("fleet.toml", &FLEET.replace("atlas", "other"));
    let Err(Failure::Failed(message)) = published.check_mesh(&directory.read().loaded.policy.fleet.mesh)
    else {
        panic!()
    };
    assert!(message.contains("`other`") && message.contains("`atlas`"), "{message}");
}

#[test]
fn invalid_documents_are_a_finding() {
    let directory = Directory::new();
    directory.write(ACME, "version = ");
    assert!(matches!(LocalDocuments::read(&directory.path("")), Err(Failure::Found)));
}

#[test]
fn list_above_the_limit_is_refused_with_its_size() {
    let directory = Directory::new();
    directory.write("deny.txt", &format!("# {}\n192.0.2.1\n", "a".repeat(17_000_000 - 13)));
    directory.write(ACME, &(text("acme") + "[networks]\ndeny = ['file:deny.txt']\n"));
    let Err(Failure::Failed(message)) = LocalDocuments::read(&directory.path("")) else { panic!() };
    assert!(
        message.contains("deny.txt") && message.contains("17000000 bytes") && message.contains("16 MiB"),
        "{message}"
    );
}

#[test]
fn published_text_continues_a_life_unless_it_follows_a_removal_with_other_contents() {
    let directory = Directory::new();
    let second = with_life(&text("acme"), &"2".parse().unwrap());
    let other = second.replace("DE", "FR");
    let life = |active: Option<&str>, previous: Option<&str>| {
        let mut published = directory.found();
        published.by_path.extend([document(ACME, active, previous)]);
        written_life(directory.revisions(&published)[0].document.text.as_deref().unwrap())
            .map(|life| life.to_string())
    };
    assert_eq!(life(Some(&other), None).as_deref(), Some("2"), "a change");
    assert_eq!(life(None, Some(&second)).as_deref(), Some("2"), "a restore");
    assert_eq!(life(None, Some(&text("acme"))), None, "a restore of the first life");
    let new = [life(None, Some(&other)), life(None, None)].map(Option::unwrap);
    assert!(new[0] != new[1] && new.iter().all(|life| life != "2"), "{new:?}");
}

#[test]
fn file_differs_by_its_life_only_if_it_names_one() {
    let path = ACME.parse().unwrap();
    let [first, second, third] =
        ["first", "2", "3"].map(|life| with_life(&text("acme"), &life.parse().unwrap()));
    let is_same = |published: &str, desired: &str| is_same_text(&path, Some(published), Some(desired));
    assert!(is_same(&second, &text("acme")) && is_same(&text("acme"), &first));
    assert!(!is_same(&text("acme"), &second) && !is_same(&second, &third) && !is_same(&second, &first));
}
