//! Continues or replaces a history whose volumes are lost, unless it may still exist somewhere.
//!
//! Silence proves nothing. A copy counts as lost only if its pod says so, and runs with another volume than the recorded one.

use std::collections::BTreeSet;

use graticule_node_api::history::History;

use super::history::Fleet;
use super::obstacle::Obstacle;
use super::program::Program;
use super::record::Record;
use super::settings::Settings;
use super::store::Store;

/// A pod of the release, or one that has left a volume behind.
struct Pod {
    name: String,
    /// The uid of its claim.
    claim: Option<String>,
    /// `None` if it does not answer.
    history: Option<History>,
}

#[derive(Debug, PartialEq, Eq)]
enum Repair<'p> {
    /// Continue the copy of this pod without the lost voters.
    Recover(&'p str),
    /// Restore the archive's snapshot at this pod.
    Restore(&'p str),
    /// Begin a history at this pod, to which the controller publishes its tenants again.
    Begin(&'p str),
}

/// `has_warned` says whether an earlier attempt of this Job has written the Event about a kept claim.
pub(super) async fn attempt(settings: &Settings, store: &Store, has_warned: &mut bool) -> anyhow::Result<()> {
    let program = Program::new()?;
    let fleet = Fleet::new(settings, store, &program).await?;
    let claims = store.claims(&settings.cluster).await?;
    let names: BTreeSet<_> = settings.cluster.pods().into_iter().chain(claims.keys().cloned()).collect();
    let mut pods = Vec::new();
    for name in names {
        let history = fleet.history(&name).await.ok();
        if history.as_ref().is_some_and(|history| history.leader.is_some()) {
            return fleet.record(&name).await;
        }
        pods.push(Pod { claim: claims.get(&name).cloned(), name, history });
    }
    if settings.cluster.replicas == 0 {
        return Ok(());
    }
    // Without a record, the setup Job is still at work.
    let Some(record) = Record::read(settings, store).await? else { return Ok(()) };
    if !*has_warned && let Some(obstacle) = kept_claim(settings, &pods) {
        store.announce(&settings.cluster.name, NEEDED, &obstacle.to_string()).await?;
        *has_warned = true;
    }
    let done = match decide(settings, &record, &pods).map_err(|obstacle| obstacle.into_error(settings))? {
        Repair::Recover(pod) => {
            fleet.sign(pod, "recovering the history", &["history", "recover", "--others-are-gone"]).await?;
            format!("most voters have lost their volumes; the history continues from {pod}")
        }
        Repair::Restore(pod) => {
            fleet.sign(pod, "restoring the history", &["snapshot", "restore"]).await?;
            "all volumes were lost; the history is restored from the archive".to_owned()
        }
        Repair::Begin(pod) => {
            fleet.begin(pod, Some(&record)).await?;
            "all volumes were lost; a new history has begun, to which the controller publishes its routes"
                .to_owned()
        }
    };
    store.announce(&settings.cluster.name, "Repaired", &done).await?;
    // The next attempt finds a leader, and records the new claims.
    anyhow::bail!("waiting for the repaired history")
}

/// Returns the obstacle if all pods are empty, and a claim is left from a higher `replicas`.
///
/// Nothing is served then, and no pod is about to return, so the operator must not wait for the Job's last attempt.
fn kept_claim(settings: &Settings, pods: &[Pod]) -> Option<Obstacle> {
    let names = settings.cluster.pods();
    let is_empty = |pod: &Pod| pod.history.as_ref().is_some_and(|history| history.index == 0);
    let are_all_empty = pods.iter().filter(|pod| names.contains(&pod.name)).all(is_empty);
    let silent = pods.iter().find(|pod| pod.history.is_none())?;
    are_all_empty.then(|| Obstacle::Silent(silent.name.clone()))
}

/// Selects the repair for `pods`, of which none has a leader.
fn decide<'p>(settings: &Settings, record: &Record, pods: &'p [Pod]) -> Result<Repair<'p>, Obstacle> {
    let answer =
        |pod: &'p Pod| Ok((pod, pod.history.as_ref().ok_or_else(|| Obstacle::Silent(pod.name.clone()))?));
    let answers: Vec<_> = pods.iter().map(answer).collect::<Result<_, Obstacle>>()?;
    // Of several that are equally new, this is the first, at which the setup Job also begins a history.
    let newest = answers.iter().rev().max_by_key(|(_, history)| (history.index, history.has_vote));
    let (best, newest) = *newest.ok_or(Obstacle::VotersRemain)?;
    if answers.iter().any(|(_, history)| history.index > 0 && history.id != newest.id) {
        return Err(Obstacle::Conflict);
    }
    let has_lost_copy = |pod: &Pod, history: &History| {
        newest.index == 0
            || newest.voters.contains(&pod.name) && (history.index == 0 || history.has_vote == Some(false))
    };
    let lost: Vec<_> = answers.iter().filter(|(pod, history)| has_lost_copy(pod, history)).collect();
    if 2 * lost.len() < newest.voters.len() {
        return Err(Obstacle::VotersRemain);
    }
    let is_same = |pod: &Pod| pod.claim.as_ref().is_none_or(|claim| record.claims.contains(claim));
    if let Some((pod, _)) = lost.into_iter().find(|(pod, _)| is_same(pod)) {
        return Err(Obstacle::SameVolume(pod.name.clone()));
    }
    let other_voter = newest.voters.iter().find(|voter| pods.iter().all(|pod| pod.name != **voter));
    let invited = settings.invited.first().map(|cluster| &cluster.region);
    if let Some(member) = record.other_member.as_ref().or(other_voter).or(invited) {
        return Err(Obstacle::OtherMember(member.clone()));
    }
    if newest.index > 0 {
        Ok(Repair::Recover(&best.name))
    } else if settings.await_restore {
        Err(Obstacle::AwaitsRestore)
    } else if settings.has_archive {
        Ok(Repair::Restore(&best.name))
    } else {
        Obstacle::to_new_history(record).map_or(Ok(Repair::Begin(&best.name)), Err)
    }
}

/// The reason of the Event that names an obstacle.
pub(super) const NEEDED: &str = "RepairNeeded";

#[cfg(test)]
mod tests;
