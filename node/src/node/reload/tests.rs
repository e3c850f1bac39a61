//! Tests that files are read in the background and that their contents are published afterwards.

use graticule_node_link::testing::{policy, run};
use graticule_node_runtime::task::{self, Threads};
use graticule_node_runtime::world::World;
use graticule_node_state::testing::snapshot;

use super::*;

#[test]
fn reading_files_does_not_block_control_runtime() {
    run(async {
        let policy = policy(&[]);
        let (shared, _refusals) = NodeState::new(snapshot(policy.clone(), ("node-1", "eu"), &[]), 1);
        let shared = Arc::new(shared);
        let policies = watch::Sender::new(Arc::new(policy));
        let publisher = Publisher { shared: Arc::clone(&shared), policies, clock: World::system().clock };
        let (reading, mut is_reading) = mpsc::channel(1);
        let (finish, until_finished) = std::sync::mpsc::sync_channel(1);
        let poll = move |is_requested: bool, updates: &mut Updates| {
            if is_requested {
                reading.blocking_send(()).unwrap();
                until_finished.recv().unwrap();
                updates.results.push((Reloadable::Geo, Some(ReloadRefusal::of(["broken"]))));
            }
        };
        let (request, requests) = mpsc::channel(1);
        let background = Background::start("test", Threads::Own).unwrap();
        let _task = task::spawn("reloads", watch(poll, background, publisher, requests));
        let (done, mut is_done) = oneshot::channel();
        request.send(done).await.unwrap();
        // This test runs on the control runtime, and continues while the background thread is still
        // reading.
        is_reading.recv().await.unwrap();
        assert!(is_done.try_recv().is_err() && shared.reloads.refused().is_empty());
        finish.send(()).unwrap();
        is_done.await.unwrap();
        assert!(shared.reloads.refused().contains_key(&Reloadable::Geo));
    });
}
