//! Asks the nodes that may have calls of a tenant, and names those whose answer is missing.

use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_api::tenants::Coverage;
use graticule_node_api::{Problem, UnconfirmedNode};
use graticule_node_control::disks::{Gathered, Part, Subject};
use graticule_node_control::peer_calls::{Absent, Answers, Audience, CallError, Deadline, LargeJson, Pace};
use graticule_node_control::problems::{ProblemKind, panicked};
use graticule_node_control::regional::is_permitted;
use graticule_node_data::DiskId;
use graticule_node_policy::policy::{Policy, Tenant};

use super::FleetCalls;
use super::answer::{Inquiry, InquiryCall, Question};

/// Returns what `combine` makes of the answers on the background thread. Fails unless this node may have the tenant's calls.
pub(super) async fn gather<Q: Question, T: Send + 'static>(
    fleet_calls: &FleetCalls,
    tenant: &Tenant,
    question: impl Fn(&NodeName) -> Q,
    combine: impl FnOnce(Vec<(NodeName, Q::Answer)>, Coverage) -> T + Send + 'static,
) -> Result<T, Problem> {
    let policy = Arc::clone(&fleet_calls.shared.snapshot().policy);
    let tenant = permitted(fleet_calls, &policy, tenant)?;
    let audience = Audience::regions_of(&policy, tenant, Absent::NameDeadAndLeft);
    let ask = |node: NodeName, disk: Option<DiskId>, owner: NodeName| {
        let inquiry = Inquiry::new(fleet_calls, tenant, question(&owner), disk);
        ask(fleet_calls, node, InquiryCall { tenant: tenant.id.clone(), inquiry })
    };
    let FleetCalls { peers, disks, .. } = fleet_calls;
    let ask_live = |node: NodeName| ask(node.clone(), None, node);
    let answers = peers.ask_all(audience, Pace::Limited, Deadline::Total(WAIT_MAX), ask_live).await;
    let span = question(&peers.node).span(tenant, disks.now_s());
    let subject = Subject::of_tenant(Q::FIGURES, span, &policy, tenant);
    let gathering = disks.gather(subject, answers, |node, disk, owner| ask(node, Some(disk), owner));
    let Gathered { answers: Answers { replies, missing }, gaps } = Box::pin(gathering).await?;
    let combining = fleet_calls.background.run(move || {
        let missing_nodes: Vec<_> = missing
            .into_iter()
            .map(|(node, error)| UnconfirmedNode { node, error: reason(&error) })
            .collect();
        combine(
            replies,
            Coverage {
                complete: missing_nodes.is_empty() && gaps.is_empty(),
                missing_nodes,
                gaps,
                lost_calls: 0,
            },
        )
    });
    combining.await.map_err(|_| panicked())
}

/// Returns the current version of a tenant, if it permits this node to have its calls.
fn permitted<'p>(
    fleet_calls: &FleetCalls,
    policy: &'p Policy,
    tenant: &Tenant,
) -> Result<&'p Tenant, Problem> {
    let id = &tenant.id;
    let current = policy.tenant_in_life(id, &tenant.life).and_then(|index| policy.tenant(index));
    let Some(current) = current.filter(|current| current.portal.is_some()) else {
        let detail = format!("`{id}` has no call log; add `[portal]` to its document or its plan");
        return Err(ProblemKind::NoPortal.with(detail));
    };
    if is_permitted(policy, current, &fleet_calls.peers.region) {
        return Ok(&**current);
    }
    let regions = policy.fleet.regions.iter().map(|region| &region.name);
    let regions: Vec<_> =
        regions.filter(|name| is_permitted(policy, current, name)).map(ToString::to_string).collect();
    let advice = if regions.is_empty() {
        "its rules for paths and clients have no region in common".to_owned()
    } else {
        format!("call a node in {}", regions.join(", "))
    };
    let detail = format!(
        "this node is in {}, which may not have the calls of `{id}`; {advice}",
        fleet_calls.peers.region
    );
    Err(ProblemKind::OutsideRegions.with(detail))
}

async fn ask<Q: Question>(
    fleet_calls: &FleetCalls,
    node: NodeName,
    call: InquiryCall<Q>,
) -> Result<LargeJson<Part<Q::Answer>>, CallError> {
    if node == fleet_calls.peers.node {
        return Ok(call.inquiry.answer(fleet_calls, &call.tenant).await?);
    }
    fleet_calls.peers.ask(&node, &call, None).await
}

/// Says why a node has not answered. The error itself can have addresses, which are not for a tenant's developers.
fn reason(error: &CallError) -> String {
    match (error, error.status()) {
        (CallError::Left, _) | (_, Some(409 | 503)) => error.to_string(),
        (_, Some(status)) => format!("it has responded with status {status}"),
        (CallError::Dead, _) => "it does not respond".to_owned(),
        (CallError::Late(_), _) => "it has not responded in time".to_owned(),
        (CallError::Malformed(_), _) => "its response cannot be read".to_owned(),
        _ => "it cannot be reached".to_owned(),
    }
}

const WAIT_MAX: Duration = Duration::from_secs(3);
