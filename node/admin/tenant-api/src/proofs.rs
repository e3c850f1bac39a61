//! Looks up the unproven claims of all tenants, and publishes the proofs that DNS has.
//!
//! Every node that can sign does this by itself, so nothing is lost with a node or a leader. Of two that find a proof at
//! once, the leader accepts the first.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::ownership::{Observation, Obstacle, Schedule, probe_name};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use graticule_node_consensus::history::Change;
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_policy::policy::{HostPattern, HostProof, TenantId};
use tokio::time::{Instant, sleep, timeout};

use crate::call::random;
use crate::lookups::Lookups;
use crate::proof_draft::ProofDraft;
use crate::served_domains::fleet_addresses;
use crate::{TenantApiState, rollouts};

/// Looks up the claims that are due, and publishes the proofs that it finds, until the future is dropped.
pub(super) async fn watch(state: &TenantApiState, history: &HistoryHandle) {
    let begin = Instant::now();
    let mut published = state.shared.published();
    let mut schedule = Schedule::default();
    let mut followed = Weak::new();
    let mut checks = FuturesUnordered::new();
    loop {
        let policy = Arc::clone(&state.shared.snapshot().policy);
        let is_known = followed.ptr_eq(&Arc::downgrade(&policy));
        if is_known && schedule.is_empty() && checks.is_empty() {
            state.shared.another_policy(&policy, &mut published).await;
            continue;
        }
        followed = Arc::downgrade(&policy);
        let now_ms = i64::try_from(begin.elapsed().as_millis()).unwrap_or_default();
        let count = ROUND_CLAIMS_MAX.min(RUNNING_CHECKS_MAX - checks.len());
        let planning = state.background.run(move || {
            if !is_known {
                schedule.follow(&policy.tenants, now_ms);
            }
            let due = schedule.take_due(count, now_ms);
            (schedule, due)
        });
        // The checks go on meanwhile, because one may hold a place in the queue of the background thread.
        let round = async {
            sleep(ROUND_TIME).await;
            let (schedule, due) = planning.await.ok()?;
            let fleet = if due.is_empty() { Vec::new() } else { fleet_addresses(&state.domains).await };
            Some((schedule, due, fleet))
        };
        let running = async {
            while checks.next().await.is_some() {}
            std::future::pending().await
        };
        let planned = tokio::select! {
            biased;
            planned = round => planned,
            never = running => never,
        };
        if planned.is_none() {
            followed = Weak::new();
        }
        let (next, due, fleet) = planned.unwrap_or_default();
        schedule = next;
        let fleet: Arc<[IpAddr]> = fleet.into();
        checks.extend(
            due.into_iter().map(|(tenant, proof)| check(state, history, tenant, proof, Arc::clone(&fleet))),
        );
    }
}

/// A host that was proven early is watched until it leads to the fleet, which tells a later move from the wait for it.
async fn check(
    state: &TenantApiState,
    history: &HistoryHandle,
    tenant: TenantId,
    proof: HostProof,
    fleet: Arc<[IpAddr]>,
) {
    let zone = state.shared.snapshot().policy.fleet.dns.clone();
    let deadline = Instant::now() + LOOKUP_TIME_MAX;
    let lookups = Lookups { names: &*state.world.names, zone: zone.as_ref(), deadline };
    let found = lookups.proofs(&proof.host).await;
    let is_early = proof.state.is_proven();
    if !is_early && !found.may_prove(&tenant, &proof) {
        return;
    }
    let found = found.with_addresses(lookups.addresses(&probe_name(&proof.host)).await, &fleet);
    if (!is_early || found.may_have_arrived(&tenant))
        && let Err(obstacle) = record(state, history, &tenant, &proof.host, &found).await
    {
        tracing::debug!(%tenant, host = %proof.host, ?obstacle, "cannot record the proof of a domain");
    }
}

/// Publishes the proof that `found` has. Returns whether it has published anything, which this node has then applied.
pub(super) async fn record(
    state: &TenantApiState,
    history: &HistoryHandle,
    tenant: &TenantId,
    host: &HostPattern,
    found: &Observation,
) -> Result<bool, Obstacle> {
    let publisher = state.publisher.as_ref().ok_or(Obstacle::NotRecorded)?;
    let publishing = async {
        let _turn = publisher.turn(tenant).await;
        let mut known = history.state();
        for _ in 0..ATTEMPTS_MAX {
            let Some(change) = draft(state, known, tenant, host, found).await? else { return Ok(false) };
            let former_owners = change.revisions.len() - 1;
            if let Ok(index) = publisher.batches.submit(change).await {
                tracing::info!(%tenant, %host, former_owners, "recorded the proof of a domain");
                rollouts::until_applied(history, index).await;
                return Ok(true);
            }
            known = history.confirmed_state().await.map_err(|_| Obstacle::NotRecorded)?;
        }
        Err(Obstacle::NotRecorded)
    };
    timeout(PUBLISH_TIME_MAX, publishing).await.unwrap_or(Err(Obstacle::NotRecorded))
}

/// Returns the change that `found` justifies; `None` if there is nothing to record.
pub(super) async fn draft(
    state: &TenantApiState,
    history: Arc<HistoryState>,
    tenant: &TenantId,
    host: &HostPattern,
    found: &Observation,
) -> Result<Option<Change>, Obstacle> {
    let signer = state.publisher.as_ref().map(|publisher| Arc::clone(&publisher.signer));
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let seed = random().map_err(|_| Obstacle::NotRecorded)?;
    let tenant = tenant.clone();
    let host = host.clone();
    let found = found.clone();
    let drafting = state.background.run(move || {
        let signer = signer.as_deref();
        ProofDraft { signer, history: &history, policy: &policy, tenant: &tenant, host: &host, seed: &seed }
            .change(&found)
    });
    drafting.await.unwrap_or(Err(Obstacle::NotRecorded))
}

const ROUND_TIME: Duration = Duration::from_millis(500);
const ROUND_CLAIMS_MAX: usize = 50;
const RUNNING_CHECKS_MAX: usize = 256;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(5);
/// Calls for the tenant wait as long, which leaves them half of their time.
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(15);
const ATTEMPTS_MAX: usize = 3;
