//! Drives this node's bookkeeper of quotas: passes it the tallies that requests use, and carries its reports to the
//! leader. Nothing runs, and no file exists, before a document has a quota.

use std::future::pending;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use graticule_gossip_core::Generation;
use graticule_node_atomics::Moment;
use graticule_node_consensus::quota::{Answer, Bookkeeper, Call, Contact};
use graticule_node_data::DataDirectory;
use graticule_node_runtime::task;
use graticule_node_runtime::world::World;
use graticule_node_state::QuotaInbox;
use tokio::time::{sleep, timeout};

use crate::peers::Mesh;

mod inquiries;
mod leader;
mod saver;

use saver::Saver;

/// What the task needs besides the mesh.
#[derive(Debug)]
pub struct QuotaSetup {
    pub world: World,
    pub data: DataDirectory,
    pub generation: Generation,
}

/// Counts quotas, and runs their allocator whenever this node leads, until the future is dropped.
pub async fn run(mesh: Rc<Mesh>, setup: QuotaSetup) {
    let saver = Saver::new(&setup, mesh.shared().snapshot().here.node.clone());
    tokio::join!(leader::run(&mesh, &setup.world), keep_books(&mesh, &setup, &saver), saver.erase(&mesh));
}

async fn keep_books(mesh: &Rc<Mesh>, setup: &QuotaSetup, saver: &Saver) {
    let control = &mesh.shared().quotas;
    let Some(inbox) = control.take_inbox() else { return };
    // The sender outlives the receiver, so this cannot fail.
    let _ = mesh.shared().published().wait_for(|_| !mesh.shared().snapshot().budgets.quotas.is_empty()).await;
    control.contact.send_replace(Some(Contact::Sought));
    let bookkeeper = saver.restore(setup, mesh.shared().snapshot().here.node.clone()).await;
    mesh.quotas.bookkeeper.replace(Some(bookkeeper));
    let driver = Driver { mesh, world: &setup.world, inbox, exchange: None, next_tick: Moment::default() };
    tokio::select! {
        biased;
        () = driver.run() => {}
        () = saver.run(mesh) => {}
    }
    saver.save(mesh).await;
    control.contact.send_replace(None);
}

struct Driver<'a> {
    mesh: &'a Rc<Mesh>,
    world: &'a World,
    inbox: QuotaInbox,
    /// The exchange of the report in flight.
    exchange: Option<Pin<Box<dyn Future<Output = Answer> + 'a>>>,
    next_tick: Moment,
}

impl Driver<'_> {
    /// Runs until the node has left.
    async fn run(mut self) {
        let mesh = self.mesh;
        let control = &mesh.shared().quotas;
        let mut leaving_since = None;
        loop {
            let pause = self.step();
            if leaving_since.is_some_and(|since| self.has_left(since)) {
                return;
            }
            tokio::task::yield_now().await;
            tokio::select! {
                biased;
                answer = answer_of(&mut self.exchange) => {
                    self.exchange = None;
                    mesh.with_bookkeeper(|bookkeeper, surroundings| bookkeeper.handle_answer(answer, surroundings));
                }
                () = control.leaving.notified() => {
                    leaving_since = Some(self.world.clock.now());
                    self.exchange = None;
                    mesh.with_bookkeeper(|bookkeeper, _| bookkeeper.leave());
                }
                Some(inquiry) = self.inbox.inquiries.recv() => {
                    task::spawn_detached("quota inquiry", inquiries::answer(Rc::clone(mesh), inquiry));
                }
                () = control.urgent.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Does what is due, and returns the time until the next step.
    fn step(&mut self) -> Duration {
        let mesh = self.mesh;
        let control = &mesh.shared().quotas;
        let pause = mesh.with_bookkeeper(|bookkeeper, surroundings| {
            let now = surroundings.now;
            for tally in std::iter::from_fn(|| self.inbox.used.try_recv().ok()).take(TALLIES_PER_STEP_MAX) {
                bookkeeper.attend(&tally, surroundings);
            }
            if now >= self.next_tick {
                self.next_tick = now + Bookkeeper::TICK;
                bookkeeper.handle_timeout(surroundings);
            }
            if let Some(report) = bookkeeper.poll_report(now) {
                self.exchange = Some(Box::pin(report_to_leader(mesh, Call::Report(report))));
            }
            if bookkeeper.take_news() {
                control.news.notify_waiters();
            }
            publish(mesh, bookkeeper.contact());
            bookkeeper.report_due().map_or(self.next_tick, |due| due.min(self.next_tick)).since(now)
        });
        if self.inbox.used.is_empty() { pause.unwrap_or(Bookkeeper::TICK) } else { Duration::ZERO }
    }

    fn has_left(&self, leaving_since: Moment) -> bool {
        self.world.clock.now().since(leaving_since) >= LEAVING_TIME_MAX
            || self.mesh.with_bookkeeper(|bookkeeper, surroundings| bookkeeper.has_left(surroundings))
                != Some(false)
    }
}

async fn answer_of(exchange: &mut Option<impl Future<Output = Answer> + Unpin>) -> Answer {
    match exchange {
        Some(exchange) => exchange.await,
        None => pending().await,
    }
}

async fn report_to_leader(mesh: &Rc<Mesh>, call: Call) -> Answer {
    let Some(leader) = mesh.leader() else { return Answer::Unavailable };
    timeout(Bookkeeper::ANSWER_TIMEOUT, mesh.call_about_quotas(&leader, &call))
        .await
        .unwrap_or(Answer::Unavailable)
}

/// Replaces the node's contact with the leader, and logs what has changed.
fn publish(mesh: &Mesh, contact: Contact) {
    let control = &mesh.shared().quotas;
    match (control.contact(), contact) {
        (before, after) if before == after => return,
        (_, Contact::Lost) => tracing::warn!("cannot reach a leader; spending equal shares of quotas"),
        (Contact::Lost, Contact::Established) => tracing::info!("the leader counts quotas again"),
        _ => {}
    }
    control.contact.send_replace(Some(contact));
}

const TALLIES_PER_STEP_MAX: usize = 512;
/// How long a node that leaves waits for the log to get its counts.
const LEAVING_TIME_MAX: Duration = Duration::from_secs(2);
