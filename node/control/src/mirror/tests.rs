//! Tests of several nodes that mirror one file, a set of letters, to one archive.

use graticule_node_link::testing::policy;
use graticule_node_policy::policy::Digest;
use graticule_node_state::testing::snapshot;

use super::*;

struct Node {
    mirror: Arc<Mirror>,
    letters: Mutex<Letters>,
}

struct Letters {
    held: BTreeSet<u8>,
    is_accepting: bool,
}

impl MirroredStore for Node {
    const FOLDER: &'static str = "letters";
    const CLASS: DataClass = DataClass::Receiving;
    const MIRRORS_DELETIONS: bool = true;
    const CONCURRENT_FILES_MAX: usize = 2;

    fn mirror(&self) -> &Arc<Mirror> {
        &self.mirror
    }

    async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut dyn MirroredFiles) -> T + Send + 'static,
    ) -> Option<T> {
        // Concurrent rounds take turns here.
        tokio::task::yield_now().await;
        Some(job(&mut *lock(&self.letters)))
    }
}

impl MirroredFiles for Letters {
    fn digests(&self) -> Vec<(FileId, u64)> {
        Vec::from_iter(self.export(&file()).unwrap().map(|(digest, _)| (file(), digest)))
    }

    fn wants(&self, _: &FileId) -> bool {
        true
    }

    fn export(&self, _: &FileId) -> io::Result<Option<(u64, Vec<u8>)>> {
        let contents = Vec::from_iter(self.held.clone());
        Ok((!contents.is_empty()).then(|| (Digest::of(&contents).prefix(), contents)))
    }

    fn import(&mut self, _: &FileId, contents: &[u8]) -> io::Result<bool> {
        if self.is_accepting {
            self.held.extend(contents);
        }
        Ok(self.is_accepting)
    }
}

fn file() -> FileId {
    FileId { tenant: TenantLife::parse("acme+first"), name: "all".to_owned() }
}

fn node(archive: &Archive, letters: &str) -> Arc<Node> {
    let shared = Arc::new(NodeState::new(snapshot(policy(&[]), ("node-1", "eu"), &[]), 1).0);
    shared.archive.set(archive.clone()).unwrap();
    let letters = Mutex::new(Letters { held: letters.bytes().collect(), is_accepting: true });
    Arc::new(Node { mirror: Mirror::new(&shared), letters })
}

/// Returns what a node with an empty disk gets.
async fn restored(archive: &Archive) -> String {
    let empty = node(archive, "");
    round(&empty, archive).await.unwrap();
    lock(&empty.letters).held.iter().copied().map(char::from).collect()
}

async fn objects(archive: &Archive) -> Vec<String> {
    archive.list_all_tenants(Node::CLASS).await.unwrap().into_iter().map(|(_, entry)| entry.name).collect()
}

#[tokio::test]
async fn node_that_has_nothing_new_writes_nothing() {
    let archive = Archive::in_memory();
    round(&node(&archive, "ab"), &archive).await.unwrap();
    let before = objects(&archive).await;
    for letters in ["", "a", "ab"] {
        round(&node(&archive, letters), &archive).await.unwrap();
        assert_eq!(objects(&archive).await, before, "{letters}");
    }
    assert_eq!(restored(&archive).await, "ab");
}

#[tokio::test]
async fn concurrent_writers_lose_nothing_and_the_next_reader_leaves_one_version() {
    let archive = Archive::in_memory();
    let nodes = ["a", "b", "c"].map(|letters| node(&archive, letters));
    assert!(join_all(nodes.iter().map(|node| round(node, &archive))).await.iter().all(Result::is_ok));
    assert_eq!(objects(&archive).await.len(), 3);
    assert_eq!(restored(&archive).await, "abc");
    assert_eq!(objects(&archive).await.len(), 1);
}

#[tokio::test]
async fn version_that_a_node_cannot_use_is_kept_and_not_awaited() {
    let archive = Archive::in_memory();
    round(&node(&archive, "a"), &archive).await.unwrap();
    for letters in ["", "b"] {
        let declining = node(&archive, letters);
        lock(&declining.letters).is_accepting = false;
        for _ in 0..2 {
            round(&declining, &archive).await.unwrap();
        }
        assert!(!declining.mirror.awaits(&file()));
    }
    assert_eq!(restored(&archive).await, "ab");
}

#[tokio::test]
async fn file_that_is_dropped_during_an_outage_is_deleted_afterwards() {
    let archive = Archive::in_memory();
    round(&node(&archive, "a"), &archive).await.unwrap();
    archive.set_unavailable(true);
    let restarted = node(&archive, "a");
    round(&restarted, &archive).await.unwrap_err();
    lock(&restarted.letters).held.clear();
    archive.set_unavailable(false);
    round(&restarted, &archive).await.unwrap();
    assert_eq!(restored(&archive).await, "");
}

#[tokio::test(start_paused = true)]
async fn archive_is_read_again_when_a_neighbour_is_lost() {
    let archive = Archive::in_memory();
    let survivor = node(&archive, "");
    round(&survivor, &archive).await.unwrap();
    round(&node(&archive, "a"), &archive).await.unwrap();
    for (neighbour_lost, count) in [(None, 0), (Some(Instant::now()), 1)] {
        lock(&survivor.mirror.schedule).neighbour_lost = neighbour_lost;
        round(&survivor, &archive).await.unwrap();
        assert_eq!(lock(&survivor.letters).held.len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn failing_archive_is_awaited_for_five_minutes() {
    let archive = Archive::in_memory();
    archive.set_unavailable(true);
    let empty = node(&archive, "");
    for is_awaited in [true, true, false] {
        round(&empty, &archive).await.unwrap_err();
        assert_eq!(empty.mirror.awaits(&file()), is_awaited);
        sleep(Duration::from_mins(3)).await;
    }
}
