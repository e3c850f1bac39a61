//! Finds voters that do not respond, and fleets that have too few of them.

use graticule_node_api::Finding;

use crate::kind::{Kind, Severity};
use crate::reports::Reports;
use crate::words::listed;

pub(crate) fn findings(reports: &Reports) -> impl Iterator<Item = Finding> {
    silent_voters(reports).chain(absent_voters(reports)).chain(few_voters(reports))
}

/// Finds the members that do not vote. Their nodes may look healthy, or be down on purpose.
fn silent_voters(reports: &Reports) -> impl Iterator<Item = Finding> {
    let voters = reports.history.iter().flat_map(|history| &history.silent_voters);
    voters.filter_map(|voter| {
        let node = reports.nodes.iter().find(|node| node.name.as_str() == voter)?;
        let state =
            if node.alive { "it runs, but does not respond to the leader" } else { "it does not run" };
        let cause = format!("{state}, so it takes fewer failures to lose the majority");
        let finding =
            Kind::VoterSilent.finding(Severity::Warning, voter, format!("voter {voter} is silent"), cause);
        Some(Finding { region: Some(node.region.to_string()), nodes: vec![voter.clone()], ..finding })
    })
}

/// Finds the silent voters that are no members, because they are forgotten or have left long ago.
fn absent_voters(reports: &Reports) -> Option<Finding> {
    let is_absent = |voter: &&String| reports.nodes.iter().all(|node| node.name.as_str() != voter.as_str());
    let nodes: Vec<_> = reports.history.as_ref()?.silent_voters.iter().filter(is_absent).cloned().collect();
    let action = format!(
        "Start a successor in its region, or run `graticule voter remove {}` and add another voter.",
        nodes.first()?
    );
    let summary = "the history has voters that are no members".to_owned();
    let cause = format!("no answer from {}, so it takes fewer failures to lose the majority", listed(&nodes));
    let finding = Kind::HistoryImpaired.finding(Severity::Warning, "voters", summary, cause);
    Some(Finding { action, nodes, ..finding })
}

/// Finds a majority that ends with the loss of one machine, even if all voters respond.
fn few_voters(reports: &Reports) -> Option<Finding> {
    let history = reports.history.as_ref().filter(|history| matches!(history.voters.len(), 1 | 2))?;
    let is_small = reports.nodes.iter().filter(|node| node.alive && !node.dial_only).count() < 3;
    let reason = if is_small && reports.nodes.iter().any(|node| node.dial_only) {
        "fewer than three nodes can be dialled, and the others get no vote"
    } else if is_small {
        "the fleet has fewer than three nodes"
    } else if history.automatic_voters {
        "the leader adds voters once three nodes of this release have followed it for 10 s"
    } else {
        "the leader does not select the voters"
    };
    let summary = "the fleet cannot lose one machine".to_owned();
    let cause =
        format!("no change or revocation is possible without {}; {reason}", history.voters.join(" or "));
    let finding = Kind::FewVoters.finding(Severity::Notice, "fleet", summary, cause);
    Some(Finding { nodes: history.voters.clone(), ..finding })
}
