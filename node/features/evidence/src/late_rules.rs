//! Finds out from a node's own records whether it has broken rules that have reached it late.
//!
//! A node that is cut off cannot know that. It learns when the rules were published only together with them.

use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_consensus::history::{Catalogue, DocumentPath};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::service::supervise;
use graticule_node_evidence_core::{Event, GRACE_S, Period, Rules, Subject};
use graticule_node_policy::policy::{DocumentVersion, Policy, Tenant};
use graticule_node_runtime::task::Task;
use graticule_node_state::NodeState;
use tokio::time::sleep;

use crate::{Asker, Incident, Recorder, StoreError};

/// New rules of a tenant that were published longer ago than a change may take.
struct LateRules {
    tenant: Subject,
    rules: Rules,
    published_ms: u64,
}

/// Starts to check each change of the documents. Call it before the node catches up with the history.
pub fn watch_late_rules(
    recorder: &Arc<Recorder>,
    shared: &Arc<NodeState>,
    region: &RegionName,
    history: &HistoryHandle,
) -> Task {
    let handles = (Arc::clone(recorder), Arc::clone(shared), region.clone(), history.clone());
    supervise("late rules", handles, async |(recorder, shared, region, history)| {
        let mut before = Arc::clone(&shared.snapshot().policy);
        loop {
            sleep(INTERVAL_MIN.max(INTERVAL_PER_TENANT * before.tenants.len() as u32)).await;
            let after = Arc::clone(&shared.snapshot().policy);
            if Arc::ptr_eq(&before, &after) {
                continue;
            }
            let earlier = std::mem::replace(&mut before, Arc::clone(&after));
            let catalogue = Arc::clone(&history.state().catalogue);
            let now_s = recorder.now_s();
            let checking = async {
                let late =
                    recorder.in_background(move || late_rules(&earlier, &after, &catalogue, now_s)).await?;
                check_records(recorder, region.as_str(), late).await
            };
            if let Err(error) = Box::pin(checking).await {
                tracing::warn!(%error, "cannot check whether this node has served by outdated rules");
            }
        }
    })
}

async fn check_records(recorder: &Recorder, region: &str, late: Vec<LateRules>) -> Result<(), StoreError> {
    if late.is_empty() {
        return Ok(());
    }
    let to = recorder.horizon_s(Asker::Operator);
    recorder.sign_until(to).await?;
    for LateRules { tenant, rules, published_ms } in late {
        let period = Period { from: (published_ms / 1_000).clamp(to.saturating_sub(PERIOD_S_MAX), to), to };
        let region = region.to_owned();
        let judging = recorder.read_part(tenant.clone(), period, move |part| {
            part.is_some_and(|part| {
                // A node that was only down also begins with its old keys, and has time to delete them.
                part.activity()
                    .forbidden_by(&rules, &region, published_ms)
                    .any(|(event, _)| !matches!(event, Event::Key(_)))
            })
        });
        if judging.await? {
            recorder.incidents().note(Incident::OutdatedRules(tenant), recorder.now_s());
        }
    }
    Ok(())
}

fn late_rules(before: &Policy, after: &Policy, catalogue: &Catalogue, now_s: u64) -> Vec<LateRules> {
    let mut changed: Vec<(&Tenant, &Tenant)> = Vec::new();
    for new in &after.tenants {
        if let Some(old) = before.tenant_in_life(&new.id, &new.life).and_then(|index| before.tenant(index))
            && !Arc::ptr_eq(&old.settings, &new.settings)
        {
            changed.push((old, new));
        }
    }
    // A new region changes the rules of all tenants, who must not crowd out those with a change of their own.
    changed.sort_by_key(|(old, new)| old.version == new.version);
    let late = changed.into_iter().filter_map(|(old, new)| {
        let known = documents(before, old);
        // Any of the new documents may have changed the rules, so only the last one accuses the node for certain.
        let published_ms = documents(after, new)
            .iter()
            .filter(|document| !known.contains(document))
            .filter_map(|(path, version)| accepted_ms(catalogue, path, version.0))
            .max()
            .filter(|published_ms| published_ms / 1_000 + GRACE_S < now_s)?;
        let rules = Rules::of(after, new);
        let tenant = Subject::new(&new.id, &new.life);
        (rules != Rules::of(before, old)).then_some(LateRules { tenant, rules, published_ms })
    });
    late.take(TENANTS_MAX).collect()
}

/// Returns the documents from which the rules of a tenant come.
fn documents(policy: &Policy, tenant: &Tenant) -> Vec<(DocumentPath, DocumentVersion)> {
    let plan = policy.plans.iter().find(|(name, _)| Some(name) == tenant.plan.as_ref());
    let mut documents = vec![
        (DocumentPath::fleet(), policy.fleet.version),
        (DocumentPath::tenant(&tenant.id), tenant.version),
    ];
    documents.extend(plan.map(|(name, version)| (DocumentPath::plan(name), *version)));
    documents
}

/// Returns when a version was published; `None` if that is too long ago to be known.
fn accepted_ms(catalogue: &Catalogue, path: &DocumentPath, version: u64) -> Option<u64> {
    match catalogue.texts(path).into_iter().find(|text| text.version == version) {
        Some(text) => text.origin.map(|origin| origin.accepted_ms),
        // It is still being rolled out, or has just been replaced.
        None => catalogue.changes().map(|change| change.accepted_ms).max(),
    }
}

const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// This limits the cost of looking at all tenants.
const INTERVAL_PER_TENANT: Duration = Duration::from_micros(100);
/// The tenants whose records are read after one change, and how far back.
const TENANTS_MAX: usize = 1_000;
const PERIOD_S_MAX: u64 = 31 * 86_400;
