//! Finds out whether this node can order and for which hosts, and starts its jobs.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::{NodeName, View};
use graticule_node_acme_core::{Job, Leaders, Surroundings, regional_leaders};
use graticule_node_runtime::task::{self, Task};
use tokio::time::{Instant, sleep, timeout};

use super::copying::{Copier, Sources};
use super::handle::Acme;
use super::order::Orderer;
use super::state::State;
use super::{jobs, report};

/// The fleet at one moment.
struct Fleet {
    view: Arc<View>,
    connected: BTreeSet<NodeName>,
    leaders: Leaders,
    /// Whether this node leads its region, and knows what the previous leaders have done.
    may_order: bool,
}

pub(super) async fn run(orderer: &Rc<Orderer>, copier: &Rc<Copier>) {
    let Orderer { acme, mesh, .. } = &**orderer;
    let readiness = &acme.shared.readiness;
    let started = Instant::now();
    let mut sources = Sources::new();
    let mut running = Vec::<Task>::new();
    let mut known = Leaders::default();
    let mut known_since = started;
    let mut last_caught_up = started;
    loop {
        let view = mesh.view();
        let is_in =
            |node: &NodeName, region| mesh.links().to(node).is_some_and(|link| link.peer.region == region);
        let leaders = regional_leaders(
            view.live().filter(|node| node.node == acme.node || is_in(&node.node, node.region.clone())),
        );
        if leaders != known {
            known = leaders.clone();
            known_since = Instant::now();
        }
        let is_caught_up = copier.retarget(&mut sources, &leaders);
        if is_caught_up {
            last_caught_up = Instant::now();
        }
        if is_caught_up && !(acme.has_seeds && sources.is_empty()) || started.elapsed() >= ISOLATION_TIMEOUT {
            readiness.lacks_certificates.send_replace(false);
        }
        let has_started = !*readiness.lacks_certificates.borrow()
            && !*readiness.joining.borrow()
            && !*readiness.outdated.borrow();
        let can_order = has_started && orderer.reaches_authority.get();
        if acme.shared.orders_certificates.swap(can_order, Ordering::Relaxed) != can_order {
            acme.shared.republish();
        }
        let may_order = leaders.of(&acme.region) == Some(&acme.node)
            && known_since.elapsed() >= HANDOVER_TIME
            && (is_caught_up || last_caught_up.elapsed() >= ISOLATION_TIMEOUT);
        orderer.leads.set(may_order);
        let connected = mesh.links().all().iter().map(|link| link.peer.node.clone()).collect();
        let fleet = Fleet { view, connected, leaders, may_order };

        let began = Instant::now();
        let shared = Arc::clone(acme);
        let due = acme.with(move |state, now| step(&shared, state, fleet, now)).await.unwrap_or_default();
        running.retain(|task| !task.has_ended());
        running.extend(due.into_iter().map(|(host, job)| {
            task::spawn("certificate job", Box::pin(jobs::run(Rc::clone(orderer), host, job)))
        }));
        // Each step looks at all hosts, so its pause grows with their number.
        sleep((began.elapsed() * 4).clamp(STEP_INTERVAL_MIN, STEP_INTERVAL)).await;
        let _ = timeout(STEP_INTERVAL, orderer.job_ended.notified()).await;
    }
}

fn step(acme: &Acme, state: &mut State, fleet: Fleet, now: u64) -> Vec<(String, Job)> {
    let Fleet { view, connected, leaders, may_order } = fleet;
    state.leaders = leaders;
    state.addresses.retain(|node, _| *node == acme.node || connected.contains(node));
    state.inventory.remove_obsolete(now);
    state.save();
    state.supersede(now);
    report::count(acme, state, now);
    if !may_order {
        return Vec::new();
    }
    let digest = state.inventory.hosts().policy.digest.to_string();
    let public = state.addresses.values().flatten().copied();
    let surroundings = Surroundings {
        node: &acme.node,
        leaders: &state.leaders,
        connected: &connected,
        addresses: &public.chain(view.live().map(|node| node.mesh.base.ip())).collect(),
        directories: &acme
            .authorities
            .iter()
            .map(|authority| authority.directory.clone())
            .collect::<Vec<_>>(),
        documents_agree: view.live().all(|node| node.policy_digest == digest),
        has_file: &|host| state.certificates.has_file_for(host),
        now,
    };
    state.queue.poll(&mut state.inventory, &surroundings)
}

/// Finds out whether a CA is reachable. A leader also registers its region's accounts before it needs them, so that
/// CAA records can name them.
pub(super) async fn offer(orderer: &Orderer) {
    let mut pause = STEP_INTERVAL;
    let mut next_registration = Instant::now();
    loop {
        if orderer.needs_probe.take() || !orderer.reaches_authority.get() {
            let problem = Box::pin(orderer.probe()).await.err();
            orderer.reaches_authority.set(problem.is_none());
            pause = if problem.is_some() { (pause * 2).min(PROBE_INTERVAL_MAX) } else { STEP_INTERVAL };
            let noting = orderer.acme.with(move |state, _| {
                if let Some(error) = problem.as_ref().filter(|_| state.problem.is_none()) {
                    tracing::warn!(error, "cannot reach a certificate authority; retrying");
                }
                state.problem = problem;
            });
            noting.await;
        }
        if orderer.leads.get() && Instant::now() >= next_registration {
            Box::pin(orderer.register()).await;
            next_registration = Instant::now() + REGISTRATION_INTERVAL;
        }
        sleep(pause).await;
    }
}

const STEP_INTERVAL: Duration = Duration::from_millis(700);
const STEP_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The time in which a previous orderer learns of the new one, and its claims arrive here.
const HANDOVER_TIME: Duration = Duration::from_secs(3);
/// How long a node waits for the certificates of its peers before it orders without them.
const ISOLATION_TIMEOUT: Duration = Duration::from_mins(5);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
const REGISTRATION_INTERVAL: Duration = Duration::from_hours(1);
