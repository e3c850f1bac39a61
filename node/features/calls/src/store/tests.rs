//! Tests of the store with real files, and a clock that they set.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use graticule_node_calls_core::{Days, Filter, Grouping, Report, UsageQuery};
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_policy::document::testing::{loaded, tenant};
use graticule_node_policy::policy::{ClientCountry, Life, Tenant};
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Disk, DiskFile, World};
use graticule_node_state::{CallBuffer, FinishedCall};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::*;

const ANY: &str = "allow = ['any']";
const EU: &str = "allow = ['set:EU']";
const DAY: Duration = Duration::from_hours(24);
/// 2026-12-30T12:00:00Z.
const START_US: u64 = 1_798_632_000_000_000;

/// The machine's disk, which can be full. It then takes half of what is appended.
#[derive(Debug)]
struct FillingDisk {
    inner: Arc<dyn Disk>,
    is_full: AtomicBool,
}

struct HalfWriter(Box<dyn Write + Send>);

#[expect(clippy::disallowed_methods, reason = "it passes calls on")]
impl Disk for FillingDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.inner.read(path, bytes_max)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(ErrorKind::StorageFull.into());
        }
        std::fs::write(path, contents)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(directory)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.inner.stamp(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.inner.create_directory(path)
    }

    fn rename(&self, path: &Path, new: &Path) -> io::Result<()> {
        std::fs::rename(path, new)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn append(&self, path: &Path) -> io::Result<Box<dyn Write + Send>> {
        let file = self.inner.append(path)?;
        Ok(if self.is_full.load(Ordering::Relaxed) { Box::new(HalfWriter(file)) } else { file })
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.inner.open(path)
    }
}

impl Write for HalfWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(&bytes[..bytes.len() / 2])?;
        Err(ErrorKind::StorageFull.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A node in `us` with two workers, and the tenants `a` and `b`.
struct Node {
    store: Store,
    workers: [CallBuffer; 2],
    context: Context,
    disk: Arc<FillingDisk>,
    data: TempDir,
}

/// Returns a policy in which `a` has these rules and keeps calls for this time.
fn policy(residency: &str, calls: &str) -> Arc<Policy> {
    let with_portal = |id: &str, residency: &str, calls: &str| {
        tenant(id, &format!("{residency}\n[portal]\nhost = '{id}.portal.example'\ncalls = {calls}"))
    };
    Arc::new(loaded(&[with_portal("a", residency, calls), with_portal("b", ANY, "'7d'")]).policy)
}

fn start(disk: &Arc<FillingDisk>, data: &TempDir, bytes_max: u64) -> (Store, [CallBuffer; 2]) {
    let (sender, batches) = mpsc::channel(4);
    let world = World { disk: disk.clone(), ..World::system() };
    let directory = Directory::new(
        DataDirectory::new(&world, data.path(), Threads::This).store(StoreKind::Calls),
        bytes_max,
    );
    (Store::new(directory, batches), [CallBuffer::new(sender.clone()), CallBuffer::new(sender)])
}

impl Node {
    fn new() -> Self {
        let data = TempDir::new().unwrap();
        std::fs::create_dir(data.path().join("calls")).unwrap();
        let disk = Arc::new(FillingDisk { inner: World::system().disk, is_full: AtomicBool::new(false) });
        let (store, workers) = start(&disk, &data, 4 << 20);
        let policy = policy(ANY, "'7d'");
        let region = policy.fleet.region_by_name(&"us".parse().unwrap()).unwrap();
        let context = Context {
            policy,
            region,
            now: Moment::from_millis(1_000),
            wall_us: START_US,
            passed_us: u64::MAX,
        };
        Self { store, workers, context, disk, data }
    }

    /// Loses everything that is not in a file.
    fn crash(&mut self) {
        (self.store, self.workers) = start(&self.disk, &self.data, self.store.directory.bytes_max);
    }

    fn tenant(&self, id: &str) -> &Tenant {
        self.context.policy.tenants.iter().find(|tenant| tenant.id.as_str() == id).unwrap()
    }

    fn tick(&mut self, time: Duration) {
        self.context.now = self.context.now + time;
        self.context.wall_us += time.as_micros() as u64;
    }

    fn pass(&mut self, time: Duration) {
        self.workers.iter().for_each(CallBuffer::flush);
        self.tick(time);
        self.store.maintain(&self.context);
    }

    fn push(&mut self, worker: usize, id: &str, request_id: &str) {
        self.tick(Duration::from_micros(10));
        let Context { policy, region, now, .. } = &self.context;
        let call = FinishedCall {
            tenant: policy.tenant_by_id(&self.tenant(id).id).unwrap(),
            route: None,
            client: ClientCountry::NotAsked,
            consumer: "app".parse().ok(),
            key: None,
            api: None,
            operation: None,
            receiving: Some(*region),
            serving: Some(*region),
            ended: *now,
            latency_us: 900,
            duration_us: 1_000,
            status: Some(200),
            reason: None,
            detail: None,
            is_cached: false,
            is_forwarded: false,
        };
        self.workers[worker].push(policy, call, b"GET", request_id.as_bytes());
    }

    /// Makes a call for each request id, and waits until it is in its file.
    fn call(&mut self, id: &str, request_ids: &[&str]) {
        for request_id in request_ids {
            self.push(0, id, request_id);
        }
        self.pass(WRITE_INTERVAL);
    }

    /// Makes calls whose request ids are their numbers, from 0.
    fn flood(&mut self, id: &str, thousands: usize) {
        for number in 0..1_000 * thousands {
            self.push(0, id, &format!("{number:032}"));
            if number % 1_000 == 999 {
                self.pass(WRITE_INTERVAL);
            }
        }
    }

    fn search(&mut self, id: &str, request_id: Option<String>) -> Found {
        let search = Search {
            filter: Filter::default(),
            status_class: None,
            request_id,
            before_us: u64::MAX,
            limit: 9,
        };
        self.store.search(&Owner::of(self.tenant(id)), &search, &self.context).unwrap()
    }

    fn request_ids(&mut self, id: &str) -> Vec<String> {
        self.search(id, None).calls.into_iter().map(|call| call.request_id).collect()
    }

    fn has_call(&mut self, id: &str, number: usize) -> bool {
        self.search(id, Some(format!("{number:032}"))).calls.len() == 1
    }

    fn report(&mut self, id: &str) -> Report {
        let days = Days::last(Days::COUNT_MAX, self.context.wall_us / 1_000_000);
        let query = UsageQuery { filter: Filter::default(), days, groupings: vec![Grouping::Days] };
        let mut builder = ReportBuilder::new(query);
        let owner = Owner::of(self.tenant(id));
        self.store.report(&owner, &mut days.each().collect(), &mut builder, &self.context).unwrap();
        builder.finish()
    }

    fn requests(&mut self, id: &str) -> u64 {
        self.report(id).total().requests
    }

    fn files(&self, prefix: &str) -> Vec<String> {
        let paths = self.disk.list(&self.data.path().join("calls")).unwrap();
        let names = paths.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let path = self.data.path().join("calls").join(name);
        let mut contents = std::fs::read(&path).unwrap();
        change(&mut contents);
        std::fs::write(path, contents).unwrap();
    }
}

#[test]
fn day_of_a_removed_tenant_is_closed_and_still_there_when_it_returns() {
    let mut node = Node::new();
    node.call("a", &["1"]);
    let before = std::mem::replace(&mut node.context.policy, Arc::new(loaded(&[]).policy));
    node.pass(WRITE_INTERVAL);
    assert!(node.store.tenants.values().all(|log| log.open.is_none()));
    node.context.policy = before;
    assert_eq!(node.requests("a"), 1);
}

#[test]
fn calls_of_all_workers_are_ordered_by_their_end_and_kept_apart_by_tenant() {
    let mut node = Node::new();
    for (worker, id, request_id) in [(1, "a", "1"), (0, "a", "2"), (1, "b", "other"), (1, "a", "3")] {
        node.push(worker, id, request_id);
    }
    node.workers[0].flush();
    node.store.maintain(&node.context);
    node.pass(HOLD_TIME);
    assert_eq!(node.request_ids("a"), ["3", "2", "1"]);
    assert_eq!(node.search("a", None).calls[2].time, "2026-12-30T12:00:00.000010Z");
    assert_eq!((node.request_ids("b"), node.requests("a")), (vec!["other".to_owned()], 3));
}

#[test]
fn calls_keep_their_order_when_the_clock_steps_back() {
    let mut node = Node::new();
    node.call("a", &["1"]);
    node.context.wall_us -= 3_600_000_000;
    node.call("a", &["2"]);
    assert_eq!(node.request_ids("a"), ["2", "1"]);
}

#[test]
fn crash_loses_no_written_call_and_counts_none_twice() {
    let mut node = Node::new();
    node.flood("a", 3);
    node.pass(SAVE_INTERVAL);
    node.call("a", &["unsaved"]);
    for _ in 0..2 {
        node.crash();
        assert_eq!((node.requests("a"), node.request_ids("a")[0].as_str()), (3_001, "unsaved"));
        assert!(node.has_call("a", 0));
    }
}

#[test]
fn torn_end_is_cut_and_the_file_continues() {
    let mut node = Node::new();
    node.call("a", &["whole"]);
    node.call("a", &["torn"]);
    node.edit("a+first+2026-12-30+0.calls", |file| file.truncate(file.len() - 3));
    node.crash();
    node.call("a", &["later"]);
    node.crash();
    assert_eq!(
        (node.request_ids("a"), node.requests("a")),
        (vec!["later".to_owned(), "whole".to_owned()], 2)
    );
    assert_eq!(node.files("a"), ["a+first+2026-12-30+0.calls", "a+first+2026-12-30.totals"]);
}

#[test]
fn damaged_totals_and_indexes_are_made_again_from_the_calls() {
    let mut node = Node::new();
    node.flood("a", 2);
    node.store.finish(&node.context);
    for name in ["a+first+2026-12-30+0.index", "a+first+2026-12-30.totals"] {
        node.edit(name, |file| file[20] ^= 1);
    }
    node.crash();
    assert_eq!(node.requests("a"), 2_000);
    assert!(node.has_call("a", 0));
}

#[test]
fn files_of_a_later_release_are_left_as_they_are() {
    let mut node = Node::new();
    node.call("a", &["1"]);
    node.store.finish(&node.context);
    let names = node.files("a");
    for name in &names {
        node.edit(name, |file| file[7] = 2);
    }
    node.crash();
    node.call("a", &["2"]);
    node.store.finish(&node.context);
    assert_eq!(node.request_ids("a"), ["2"]);
    for name in &names {
        node.edit(name, |file| assert_eq!(file[7], 2, "{name}"));
    }
}

#[test]
fn full_disk_loses_calls_but_no_totals_and_says_so() {
    let mut node = Node::new();
    node.call("a", &["before"]);
    node.disk.is_full.store(true, Ordering::Relaxed);
    node.call("a", &["lost"]);
    node.call("a", &["lost"]);
    node.pass(SAVE_INTERVAL);
    assert!(node.store.directory.files.is_failing());
    node.disk.is_full.store(false, Ordering::Relaxed);
    node.call("a", &["after"]);
    node.store.finish(&node.context);
    node.crash();
    assert_eq!(node.request_ids("a"), ["after", "before"]);
    assert_eq!(
        (node.search("a", None).lost_calls, node.report("a").lost_calls, node.requests("a")),
        (2, 2, 4)
    );
}

#[test]
fn calls_that_a_worker_has_dropped_are_reported_for_their_tenant() {
    let mut node = Node::new();
    for id in ["b", "b", "b", "b", "a"] {
        node.push(0, id, "id");
        node.workers[0].flush();
    }
    node.pass(WRITE_INTERVAL);
    node.pass(WRITE_INTERVAL);
    assert_eq!(["a", "b"].map(|id| node.report(id).lost_calls), [1, 0]);
    assert_eq!(node.store.directory.counts.lost.load(Ordering::Relaxed), 1);
}

#[test]
fn dropped_calls_leave_no_file_in_a_region_that_is_forbidden_by_then() {
    let mut node = Node::new();
    for _ in 0..5 {
        node.push(0, "a", "id");
        node.workers[0].flush();
    }
    node.context.policy = policy(EU, "'7d'");
    node.pass(WRITE_INTERVAL);
    node.pass(WRITE_INTERVAL);
    node.store.finish(&node.context);
    assert_eq!(node.files(""), [""; 0]);
}

#[test]
fn flood_evicts_its_own_oldest_calls_and_no_totals() {
    let mut node = Node::new();
    node.store.directory.bytes_max = 1 << 20;
    node.call("b", &["quiet"]);
    node.flood("a", 40);
    node.store.finish(&node.context);
    node.crash();
    node.pass(WRITE_INTERVAL);
    let length = |name: &String| std::fs::metadata(node.data.path().join("calls").join(name)).unwrap().len();
    let bytes: u64 = node.files("").iter().map(length).sum();
    assert!((1 << 19..=1 << 20).contains(&bytes), "{bytes}");
    assert_eq!(node.request_ids("b"), ["quiet"]);
    assert_eq!(
        ([0, 39_999].map(|number| node.has_call("a", number)), node.requests("a")),
        ([false, true], 40_000)
    );
}

#[test]
fn calls_expire_with_the_retention_and_totals_after_400_days() {
    let mut node = Node::new();
    node.call("a", &["old"]);
    node.pass(6 * DAY);
    node.call("a", &["new"]);
    assert_eq!(node.request_ids("a"), ["new", "old"]);
    node.pass(DAY);
    assert_eq!(node.request_ids("a"), ["new"]);
    assert_eq!(node.files("a+first+2026"), ["a+first+2026-12-30.totals"]);
    node.pass(392 * DAY);
    assert_eq!(node.requests("a"), 2);
    node.pass(DAY);
    assert_eq!(node.files("a"), ["a+first+2027-01-05.totals"]);
}

#[test]
fn clock_that_is_ahead_of_the_fleet_deletes_nothing() {
    for passed_us in [0, START_US] {
        let mut node = Node::new();
        node.call("a", &["1"]);
        node.context.passed_us = passed_us;
        node.pass(500 * DAY);
        node.context.wall_us = START_US + 5_000_000;
        assert_eq!((node.request_ids("a"), node.requests("a")), (vec!["1".to_owned()], 1));
    }
}

#[test]
fn tenant_without_a_call_log_is_only_counted() {
    let mut node = Node::new();
    node.call("a", &["1"]);
    node.context.policy = policy(ANY, "false");
    node.call("a", &["2"]);
    node.pass(EXPIRY_INTERVAL);
    assert_eq!((node.requests("a"), node.report("a").lost_calls), (2, 0));
    assert_eq!(node.files("a"), ["a+first+2026-12-30.totals"]);
}

#[test]
fn region_that_loses_its_permission_deletes_its_files_also_after_an_absence() {
    for was_down in [false, true] {
        let mut node = Node::new();
        node.call("b", &["stays"]);
        node.flood("a", 3);
        node.pass(SAVE_INTERVAL);
        node.push(0, "a", "in flight");
        if was_down {
            node.crash();
        }
        node.context.policy = policy(EU, "'7d'");
        node.pass(WRITE_INTERVAL);
        node.store.finish(&node.context);
        assert_eq!(node.files("a"), ["a+first+2026-12-30.totals"], "they wait for another region");
        node.pass(Duration::from_hours(1));
        assert_eq!(node.files("a"), [""; 0], "{was_down}");
        assert_eq!(node.request_ids("b"), ["stays"]);
    }
}

#[test]
fn totals_that_nobody_takes_are_deleted_after_a_minute() {
    let mut node = Node::new();
    let owner = Owner::of(node.tenant("a"));
    node.call("a", &["one"]);
    node.pass(WRITE_INTERVAL);
    node.context.policy = policy(EU, "'7d'");
    for files in [1, 1, 0] {
        node.pass(Duration::from_secs(40));
        node.store.with_log(&owner, &node.context, TenantLog::end_attempt).unwrap();
        assert_eq!(node.files("a").len(), files);
    }
}

#[test]
fn totals_are_handed_over_once_also_after_crashes() {
    let [mut old, mut new] = [Node::new(), Node::new()];
    let [giver, recipient, other] = ["us-1", "de-1", "de-2"].map(|name| name.parse().unwrap());
    let (owner, day) = (Owner::of(old.tenant("a")), Day::of(START_US));
    let give = |node: &mut Node, to| {
        node.store.with_log(&owner, &node.context, |log, directory, _| log.give(day, to, directory)).unwrap()
    };
    old.call("a", &["one", "two"]);
    new.call("a", &["three"]);
    assert_eq!(give(&mut old, &recipient), None, "the tenant has not left");
    old.context.policy = policy(EU, "'7d'");
    for _ in 0..2 {
        old.crash();
        let file = give(&mut old, &recipient).unwrap();
        new.store
            .with_log(&owner, &new.context, |log, directory, context| {
                log.inherit(day, &giver, &file, directory, context)
            })
            .unwrap();
        new.crash();
        assert_eq!(new.requests("a"), 3);
    }
    assert_eq!(give(&mut old, &other), None);
    old.store
        .with_log(&owner, &old.context, |log, directory, _| log.finish_giving(day, &recipient, directory))
        .unwrap();
    assert_eq!(old.files("a"), [""; 0]);
}

#[test]
fn successor_inherits_nothing_and_erasure_deletes_only_its_predecessor() {
    let mut node = Node::new();
    node.call("a", &["first"]);
    node.push(0, "a", "late");
    let mut policy = Policy::clone(&node.context.policy);
    Arc::make_mut(&mut policy.tenants[0]).life = "second".parse().unwrap();
    node.context.policy = Arc::new(policy);
    node.call("a", &["second"]);
    assert_eq!((node.request_ids("a"), node.requests("a")), (vec!["second".to_owned()], 1));
    node.store.erase(|owner| owner.life == Life::UNNAMED, &node.context).unwrap();
    node.store.finish(&node.context);
    assert_eq!(node.files(""), ["a+second+2026-12-30+0.calls", "a+second+2026-12-30.totals"]);
}

#[test]
fn files_outlast_a_missing_document_for_a_day() {
    let mut node = Node::new();
    node.call("a", &["1"]);
    let with_tenant = std::mem::replace(&mut node.context.policy, Arc::new(loaded(&[]).policy));
    node.pass(EXPIRY_INTERVAL);
    node.pass(DAY / 2);
    let without_tenant = std::mem::replace(&mut node.context.policy, with_tenant);
    assert_eq!(node.request_ids("a"), ["1"]);
    node.context.policy = without_tenant;
    node.pass(EXPIRY_INTERVAL);
    node.pass(DAY);
    assert_eq!(node.files(""), [""; 0]);
}
