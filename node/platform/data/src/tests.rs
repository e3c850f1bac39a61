//! Tests of the rules themselves. `node/tests/stores` applies them to every store of a running node.

use std::fs;
use std::sync::Arc;

use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::World;
use tempfile::TempDir;

use super::*;

fn claimed(home: &TempDir, node: &str) -> DataDirectory {
    let data = DataDirectory::new(&World::system(), home.path(), Threads::This);
    data.claim("atlas", node);
    data
}

/// Writes a file that its decoder refuses, and loads it.
fn spoil(store: &Store, name: &str, contents: &str) -> Loaded<()> {
    store.replace(name, contents.as_bytes()).unwrap();
    store.load(name, 100, |_| Err(Invalid::Damaged)).unwrap()
}

fn damaged_names(store: &Store) -> Vec<String> {
    let entries = fs::read_dir(store.damaged_path()).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn only_sixteen_damaged_files_of_a_folder_are_kept() {
    let home = TempDir::new().unwrap();
    let store = claimed(&home, "eu-1").store(StoreKind::Uploads);
    for number in 0..20 {
        assert_eq!(spoil(&store, &format!("{number}.json"), "x"), Loaded::Discarded);
    }
    assert_eq!((store.list("").unwrap().len(), damaged_names(&store).len()), (0, 16));
}

#[tokio::test]
async fn newer_file_is_replaced_only_after_the_operator_has_deleted_it() {
    let home = TempDir::new().unwrap();
    let data = claimed(&home, "eu-1");
    let file = data.state_file(StoreKind::Members);
    let path = file.store().path("");
    assert_eq!(spoil(file.store(), "", "graticule-members 2 atlas\n"), Loaded::Newer);
    assert!(file.save("new".to_owned()).await.is_err());
    assert_eq!(fs::read_to_string(&path).unwrap(), "graticule-members 2 atlas\n");
    fs::remove_file(&path).unwrap();
    data.review(false, |_, _| false).await;
    data.flush().await;
    assert_eq!((fs::read_to_string(&path).unwrap().as_str(), data.faults().count()), ("new", 0));
}

#[tokio::test]
async fn erasure_and_residency_delete_only_the_unreadable_files_of_their_tenants() {
    let home = TempDir::new().unwrap();
    let data = claimed(&home, "eu-1");
    let store = data.store(StoreKind::Uploads);
    for name in ["erased.json", "moved.json", ".tmpa.json"] {
        spoil(&store, name, "x");
        spoil(&store, name, r#"{"upload": 1, "format": 2}"#);
    }
    let round = ErasureRound {
        thread: Arc::new(Background::start("erasure", Threads::This).unwrap()),
        tenants: Arc::new(["erased".to_owned()].into()),
    };
    assert!(store.erase(&round).await.is_err(), "nobody has opened the store");
    let owner = Arc::new(());
    store.on_erasure(&owner, |_, _, _| async { Ok(()) });
    store.erase(&round).await.unwrap();
    data.review(true, |_, subject| subject == Subject::Tenant("moved")).await;
    assert_eq!([store.list("").unwrap(), damaged_names(&store)], [[".tmpa.json"]; 2]);
}

#[tokio::test]
async fn passing_error_of_the_call_log_deletes_nothing_and_ends_by_itself() {
    let home = TempDir::new().unwrap();
    let data = claimed(&home, "eu-1");
    let store = data.store(StoreKind::Calls);
    let path = store.path("a+first");
    fs::create_dir_all(&path).unwrap();
    assert!(store.load("a+first", 100, Ok).is_err() && store.fault().is_some());
    fs::remove_dir(&path).unwrap();
    fs::write(&path, "calls").unwrap();
    data.review(true, |_, _| true).await;
    assert_eq!((path.exists(), store.fault()), (true, None));
}

#[test]
fn directory_is_taken_over_only_after_its_owner_has_stopped() {
    let home = TempDir::new().unwrap();
    let running = claimed(&home, "eu-1");
    running.store(StoreKind::Usage).replace("", b"records").unwrap();
    assert!(claimed(&home, "eu-2").store(StoreKind::Owner).is_failing());
    assert!(home.path().join("usage.redb").exists());
    drop(running);
    let aside = home.path().join("other-node-1/usage.redb");
    let faults: Vec<_> = claimed(&home, "eu-2").faults().collect();
    assert_eq!(fs::read(&aside).unwrap(), b"records");
    assert_eq!(faults, [(StoreKind::Usage, StoreFault::Foreign(aside))]);
}

#[test]
fn disk_keeps_its_id_until_another_node_takes_it_over() {
    let home = TempDir::new().unwrap();
    let [first, restarted, cloned] = ["eu-1", "eu-1", "eu-2"].map(|node| claimed(&home, node).disk_id());
    assert!(first == restarted && first != cloned);
}
