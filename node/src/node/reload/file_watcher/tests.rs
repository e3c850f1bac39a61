//! Tests which changes are detected, and when files are due to be read.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, SystemTime};

use graticule_node_runtime::world::World;
use tempfile::TempDir;

use super::*;

/// A watched directory `files` and a watched file `named` beside it, which have been read once.
struct Watched {
    home: TempDir,
    watcher: FileWatcher,
}

impl Watched {
    fn new(files: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("files")).unwrap();
        for name in files {
            fs::write(home.path().join("files").join(name), "as it was").unwrap();
        }
        let disk = World::system().disk;
        let named = vec![home.path().join("named")];
        let mut watcher = FileWatcher::directory(&disk, named, home.path().join("files"), &["toml"]);
        assert_eq!(watcher.poll(false), Some(ReadReason::Recheck), "the first poll rechecks the files");
        assert!(watcher.finish_read());
        Self { home, watcher }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, contents: &str) {
        fs::write(self.path(name), contents).unwrap();
    }

    /// Polls up to `polls` times. Reads the files when they are due, and returns the number of that
    /// poll.
    fn read_within(&mut self, polls: usize) -> Option<usize> {
        let poll = (1..=polls).find(|_| self.watcher.poll(false).is_some());
        assert!(poll.is_none() || self.watcher.finish_read());
        poll
    }

    fn names(&self) -> Result<Vec<String>, &str> {
        let name = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        Ok(self.watcher.directory_files()?.iter().map(name).collect())
    }
}

#[test]
fn changed_files_are_read_once_stable() {
    let mut watched = Watched::new(&["a.toml"]);
    assert_eq!(watched.read_within(3), None, "nothing has changed");
    for contents in ["half", "more than half", "whole"] {
        watched.write("files/a.toml", contents);
        assert_eq!(watched.watcher.poll(false), None, "the file may still be written to: {contents}");
    }
    assert_eq!(watched.watcher.poll(false), Some(ReadReason::Changed));
    assert!(watched.watcher.finish_read());
    assert_eq!(watched.read_within(3), None, "the change has been read");
}

#[test]
fn requested_reload_reads_files_immediately() {
    let mut watched = Watched::new(&["a.toml"]);
    assert_eq!(watched.watcher.poll(true), Some(ReadReason::Recheck));
    watched.write("files/a.toml", "new");
    assert_eq!(watched.watcher.poll(true), Some(ReadReason::Changed));
}

#[test]
fn file_changed_during_read_is_read_again() {
    let mut watched = Watched::new(&["a.toml"]);
    watched.write("files/a.toml", "new");
    assert_eq!((watched.watcher.poll(false), watched.watcher.poll(false)), (None, Some(ReadReason::Changed)));
    watched.write("files/a.toml", "newer");
    assert!(!watched.watcher.finish_read());
    assert_eq!(watched.watcher.poll(false), Some(ReadReason::Changed));
}

#[test]
fn unchanged_files_are_read_periodically_and_sooner_after_failure() {
    let mut watched = Watched::new(&["a.toml"]);
    let every = POLLS_BETWEEN_READS as usize;
    assert_eq!(watched.read_within(2 * every), Some(every));
    watched.watcher.retry_soon();
    assert_eq!(watched.read_within(2 * every), Some(POLLS_UNTIL_RETRY as usize));
}

#[test]
fn replacement_with_same_length_and_mtime_is_detected() {
    let mut watched = Watched::new(&["a.toml"]);
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    let set_time =
        |path: &Path| fs::File::options().write(true).open(path).unwrap().set_modified(old).unwrap();
    set_time(&watched.path("files/a.toml"));
    assert!(watched.read_within(3).is_some());
    watched.write("new", "it was as");
    set_time(&watched.path("new"));
    fs::rename(watched.path("new"), watched.path("files/a.toml")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    // The timestamps of a file system can have a resolution of several milliseconds.
    std::thread::sleep(Duration::from_millis(20));
    watched.write("files/a.toml", "IT WAS AS");
    set_time(&watched.path("files/a.toml"));
    assert_eq!(watched.read_within(3), Some(2), "the same file with other contents");
}

#[test]
fn dangling_symlink_is_listed_and_deleted_file_is_not() {
    let mut watched = Watched::new(&["a.toml", "b.toml", "notes.txt"]);
    watched.write("target", "new");
    symlink(watched.path("target"), watched.path("files/c.toml")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    fs::remove_file(watched.path("target")).unwrap();
    assert_eq!(watched.read_within(3), Some(2), "the file has become unreadable");
    assert_eq!(watched.names().unwrap(), ["a.toml", "b.toml", "c.toml"]);
    fs::remove_file(watched.path("files/a.toml")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    assert_eq!(watched.names().unwrap(), ["b.toml", "c.toml"]);
}

#[test]
fn missing_directory_and_empty_mount_point_remove_no_files() {
    let mut watched = Watched::new(&["a.toml"]);
    fs::rename(watched.path("files"), watched.path("away")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    assert!(watched.names().unwrap_err().contains("cannot be listed"));
    fs::create_dir(watched.path("files")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    assert!(watched.names().unwrap_err().contains("is empty and not the directory"));
    assert_eq!(watched.read_within(3), None, "the fault is reported once");
    fs::remove_dir(watched.path("files")).unwrap();
    fs::rename(watched.path("away"), watched.path("files")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    assert_eq!(watched.names().unwrap(), ["a.toml"]);
}

#[test]
fn last_file_can_be_removed() {
    let mut watched = Watched::new(&["a.toml"]);
    fs::remove_file(watched.path("files/a.toml")).unwrap();
    assert_eq!(watched.read_within(3), Some(2));
    assert_eq!(watched.names().unwrap(), Vec::<String>::new());
}

#[test]
fn changes_among_many_files_are_found_within_several_polls() {
    let names: Vec<_> = (0..2 * FILES_PER_POLL + 10).map(|at| format!("{at:05}.toml")).collect();
    let mut watched = Watched::new(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for name in [&names[0], &names[FILES_PER_POLL], names.last().unwrap()] {
        watched.write(&format!("files/{name}"), "new");
        assert!(watched.read_within(5).is_some(), "{name}");
    }
    for (change, file) in [("a change of the first file", "named"), ("a new file", "files/new.toml")] {
        watched.write(file, "new");
        assert_eq!(watched.read_within(5), Some(2), "the next poll detects {change}");
    }
}

#[test]
fn named_files_can_be_replaced() {
    let mut watched = Watched::new(&["a.toml"]);
    watched.write("one", "as it was");
    watched.watcher.set_named_files(vec![watched.path("named"), watched.path("one")]);
    assert_eq!(watched.read_within(3), None);
    watched.write("one", "new");
    assert_eq!(watched.read_within(3), Some(2));
    assert_eq!(watched.names().unwrap(), ["a.toml"]);
}
