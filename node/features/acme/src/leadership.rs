//! Finds out whether this node can order and for which hosts, and starts its jobs.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName, View};
use graticule_node_acme_core::{Agreement, Host, Job, Leaders, Surroundings, regional_leaders, stable_hash};
use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_policy::document::DocumentFormat;
use graticule_node_runtime::task::{self, Task};
use rand::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::copying::{Copier, Sources};
use super::handle::Acme;
use super::session::Orderer;
use super::state::{State, file_names};
use super::{jobs, report};

/// The fleet at one moment.
struct Fleet {
    view: Arc<View>,
    connected: BTreeSet<NodeName>,
    leaders: Leaders,
    /// Whether this node leads its region, and knows what the previous leaders have done.
    may_order: bool,
}

/// The result of a step.
#[derive(Default)]
struct Step {
    jobs: Vec<(String, Job)>,
    agreement: Agreement,
    /// Whether this node lists none of the fleet's CAs.
    dissents: bool,
    lacks_accounts: bool,
    /// Whether it lacks accounts while another node has one.
    stands_aside: bool,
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
    let mut last = Step::default();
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
        let is_fetching = (acme.mirror.is_starting() || acme.uploads.mirror.is_starting())
            && started.elapsed() < ARCHIVE_WAIT_MAX;
        if is_caught_up && !is_fetching && !(acme.has_seeds && sources.is_empty())
            || started.elapsed() >= ISOLATION_TIMEOUT
        {
            readiness.lacks_certificates.send_replace(false);
        }
        let has_started = !*readiness.lacks_certificates.borrow()
            && !*readiness.joining.borrow()
            && !*readiness.outdated.borrow();
        let is_able = has_started && orderer.reaches_authority.get() && !last.dissents;
        acme.counts
            .can_order
            .store(is_able && (!last.lacks_accounts || last.stands_aside), Ordering::Relaxed);
        let can_order = is_able && !last.stands_aside;
        if acme.shared.orders_certificates.swap(can_order, Ordering::Relaxed) != can_order {
            acme.shared.republish();
        }
        let leader = leaders.of(&acme.region);
        orderer.needs_whole_survey.set(leader.is_none_or(|leader| *leader == acme.node) || last.dissents);
        let may_order = leader == Some(&acme.node)
            && orderer.has_whole_survey.get()
            && known_since.elapsed() >= HANDOVER_TIME
            && (is_caught_up || last_caught_up.elapsed() >= ISOLATION_TIMEOUT)
            && !acme.awaits_accounts().await;
        orderer.leads.set(may_order);
        let connected = mesh.links().all().iter().map(|link| link.peer.node.clone()).collect();
        let fleet = Fleet { view, connected, leaders, may_order };

        let began = Instant::now();
        let shared = Arc::clone(acme);
        last = acme.with(move |state, now| step(&shared, state, fleet, now)).await.unwrap_or_default();
        orderer.agreement.replace(std::mem::take(&mut last.agreement));
        orderer.stands_aside.set(last.stands_aside);
        running.retain(|task| !task.has_ended());
        running.extend(last.jobs.drain(..).map(|(host, job)| {
            task::spawn("certificate job", Box::pin(jobs::run(Rc::clone(orderer), host, job)))
        }));
        // Each step looks at all hosts, so its pause grows with their number.
        sleep((began.elapsed() * 4).clamp(STEP_INTERVAL_MIN, STEP_INTERVAL)).await;
        let _ = timeout(STEP_INTERVAL, orderer.job_ended.notified()).await;
    }
}

fn step(acme: &Acme, state: &mut State, fleet: Fleet, now: u64) -> Step {
    let Fleet { view, connected, leaders, may_order } = fleet;
    if state.leaders != leaders {
        state.survey.handle_change(now);
    }
    state.leaders = leaders;
    state.file_names = file_names(&state.certificates);
    state.addresses.retain(|node, _| *node == acme.node || connected.contains(node));
    state.inventory.remove_obsolete(acme.shared.time.passed_s());
    state.save();
    state.supersede(now);
    report::count(acme, state, now);
    state.survey.update(&acme.node, &acme.directories(), &view, &connected, &state.inventory, now);
    let dissent = state.dissent(acme);
    if let Some(trouble) = &dissent
        && state.obstacle != dissent
    {
        tracing::error!(
            error = trouble.message,
            "node disagrees with the fleet about its CAs; ordering nothing"
        );
    }
    let lack = state.lack_of_accounts(acme);
    let mut step = Step {
        jobs: Vec::new(),
        agreement: state.survey.agreement.clone(),
        dissents: dissent.is_some(),
        lacks_accounts: lack.is_some(),
        stands_aside: lack.is_some() && state.survey.peers.values().any(|peer| peer.offer.has_account),
    };
    state.obstacle = dissent.or_else(|| state.problem.clone()).or(lack);
    if may_order && !step.dissents && !step.stands_aside {
        step.jobs = due_jobs(acme, state, &view, &connected, now);
    }
    step
}

fn due_jobs(
    acme: &Acme,
    state: &mut State,
    view: &View,
    connected: &BTreeSet<NodeName>,
    now: u64,
) -> Vec<(String, Job)> {
    let policy = &state.inventory.hosts().policy;
    let digest = policy.digest.to_string();
    let peers = &state.survey.peers;
    let public =
        state.addresses.values().chain(peers.values().map(|peer| &peer.addresses)).flatten().copied();
    let agreement = &state.survey.agreement;
    let cas: Vec<_> =
        acme.authorities.iter().filter(|ca| agreement.uses(&ca.directory)).map(|ca| ca.digest).collect();
    let zone = policy.fleet.dns.as_ref().map(|zone| (&zone.name, &zone.name_servers));
    let other_files: Vec<_> =
        peers.values().filter_map(|peer| Some((&peer.region, peer.files.as_ref()?))).collect();
    let awaited = acme.awaited_hosts(state);
    let dialled = view.live().filter(|node| !node.is_dial_only).map(|node| node.mesh.base.ip());
    let surroundings = Surroundings {
        node: &acme.node,
        leaders: &state.leaders,
        connected,
        addresses: &public.chain(dialled).collect(),
        agreement,
        accounts: &accounts_of_leaders(acme, state),
        settings: stable_hash(format!("{:?}", (cas, &acme.email, zone))),
        fleet_changed: state.survey.changed,
        documents_agree: view.live().all(|node| node.policy_digest == digest),
        has_earlier_release: view.live().any(|node| node.document_format < DocumentFormat::CURRENT.0),
        has_file: &|name, host: &Host| {
            awaited.contains(name)
                || state.certificates.has_file_for(name)
                    && other_files
                        .iter()
                        .all(|(region, files)| !host.regions.contains(*region) || files.covers(name))
        },
        now,
    };
    state.queue.poll(&mut state.inventory, &surroundings)
}

/// Leaves out the leaders that have not answered the survey with an offer.
fn accounts_of_leaders(acme: &Acme, state: &State) -> Vec<(String, RegionName)> {
    let has_offered = |node: &NodeName| {
        *node == acme.node || state.survey.peers.get(node).is_some_and(|peer| peer.has_offered)
    };
    let led = state.accounts.iter().filter(|(region, _)| state.leaders.of(region).is_some_and(has_offered));
    led.flat_map(|(region, accounts)| {
        accounts.all().iter().map(|account| (account.url.clone(), region.clone()))
    })
    .collect()
}

/// Finds out whether a CA is reachable.
pub(super) async fn offer(orderer: &Orderer) {
    let mut backoff = PROBE_BACKOFF;
    loop {
        let mut pause = STEP_INTERVAL;
        if orderer.needs_probe.take() || !orderer.reaches_authority.get() {
            let problem = Box::pin(orderer.probe()).await.err();
            orderer.reaches_authority.set(problem.is_none());
            if problem.is_some() {
                pause = jitter(backoff.next_delay(), orderer.acme.world.random.generator().next_u32());
            } else {
                backoff.reset();
            }
            let noting = orderer.acme.with(move |state, _| {
                if let (Some(trouble), None) = (&problem, &state.problem) {
                    tracing::warn!(error = trouble.message, "cannot reach a certificate authority; retrying");
                }
                state.problem = problem;
            });
            noting.await;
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
/// How long the archive can delay the readiness of a node.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(3);
const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1_400), Duration::from_secs(30));
