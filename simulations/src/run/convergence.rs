//! Checks that all nodes agree within the required time after the last fault, both on the members of the
//! fleet and on the peers that are usable.

use std::collections::BTreeSet;
use std::rc::Rc;

use tokio::time::sleep_until;

use super::RunContext;
use super::truth::Component;
use super::watch::condition_label;

/// Performs the check once at the required time, or never if the scenario ends earlier.
pub(super) async fn check(context: Rc<RunContext>) {
    let last = context.scenario.last_change();
    sleep_until(context.zero + last + context.scenario.convergence).await;
    let names: Vec<_> = context.scenario.fleet.node_names().collect();
    let (alive, are_links_sound) = {
        let truth = context.truth.borrow();
        let alive: BTreeSet<_> = names.iter().filter(|node| truth.can_respond(node)).cloned().collect();
        (alive, !truth.is_any_link_affected())
    };
    for node in names.iter().filter(|node| is_well(&context, node)) {
        context.count_check();
        conditions(&context, node, &names);
        // Over degraded links, gossip views may legitimately differ.
        if are_links_sound {
            let is_heard = |peer: &&String| {
                context.scenario.fleet.can_gossip(node, peer, |public| alive.contains(public))
            };
            view(&context, node, &alive.iter().filter(is_heard).cloned().collect()).await;
        }
    }
}

fn is_well(context: &RunContext, node: &str) -> bool {
    context.truth.borrow().is_node_healthy(node)
}

/// Checks that peers are usable exactly if they are healthy.
fn conditions(context: &RunContext, node: &str, names: &[String]) {
    let peer_conditions = context.driver.peer_conditions(node).unwrap_or_default();
    for peer in names.iter().filter(|peer| *peer != node) {
        let ways = [Component::way(node, peer), Component::way(peer, node)];
        if ways.iter().any(|way| !context.truth.borrow().is_healthy(way)) {
            continue;
        }
        let condition = peer_conditions.get(peer).copied().map(condition_label);
        let usable = condition == Some("usable");
        let well = is_well(context, peer);
        if well && !context.scenario.fleet.has_link(node, peer) {
            continue;
        }
        // In a large region, a node keeps tunnels to some nodes only, and may have forgotten one that is
        // down.
        let chosen = condition.is_some() || (well && names.len() <= ALL_KNOWN_NODES_MAX);
        let is = if well { "healthy" } else { "not healthy" };
        if usable != well && chosen {
            let condition = condition.unwrap_or("unknown");
            report_violation(context, node, format!("{node} considers {peer} {condition}, but it is {is}"));
        }
    }
}

/// Checks that the gossip view contains exactly the nodes that can be heard.
async fn view(context: &RunContext, node: &str, alive: &BTreeSet<String>) {
    let seen = match context.driver.view(node).await {
        Ok(view) => view,
        Err(error) => {
            return report_violation(context, node, format!("cannot get the gossip view of {node}: {error}"));
        }
    };
    let seen: BTreeSet<_> =
        seen.into_iter().filter(|node| node.alive).map(|node| node.name.to_string()).collect();
    let missing: Vec<_> = alive.difference(&seen).map(String::as_str).collect();
    let surplus: Vec<_> = seen.difference(alive).map(String::as_str).collect();
    if !missing.is_empty() || !surplus.is_empty() {
        let what = format!(
            "{node} does not see the running nodes [{}], and still sees the stopped nodes [{}]",
            missing.join(", "),
            surplus.join(", ")
        );
        report_violation(context, node, what);
    }
}

fn report_violation(context: &RunContext, node: &str, what: String) {
    context.violation("views-converge", Some(node), what);
}

/// Maximum size of a fleet in which every node keeps tunnels to all others.
const ALL_KNOWN_NODES_MAX: usize = 9;

#[cfg(test)]
mod tests {
    use graticule_node_mesh::mesh::Condition;
    use serde_json::json;

    use super::*;
    use crate::run::testing::{NONE, TestRun};

    const NODES: [&str; 3] = ["eu-1", "eu-2", "us-1"];
    const CRASH: &str = "fault = [{ kind = 'crash', at = '5s', nodes = ['us-1'] }]";

    /// Lets a node consider these nodes alive and usable, and the others dead and unreachable.
    fn believe(run: &TestRun, node: &'static str, healthy: &[&str]) {
        let member = |name: &str| {
            json!({
                "name": name, "region": &name[..2], "alive": healthy.contains(&name), "this": name == node,
                "draining": false, "generation": 1, "mesh": "192.0.2.1:7400", "workers": 1, "software": "",
                "fleet_version": 1, "policy_digest": "",
            })
        };
        run.fleet().views.insert(node, serde_json::from_value(json!(NODES.map(member))).unwrap());
        let condition =
            |peer| if healthy.contains(&peer) { Condition::Usable } else { Condition::Unreachable };
        run.fleet()
            .conditions
            .insert(node, Rc::new(NODES.map(|peer| (peer.to_owned(), condition(peer))).into()));
    }

    /// Returns a run in which all nodes consider these nodes healthy.
    fn agreeing(changes: &[&str], healthy: &[&str]) -> TestRun {
        let run = TestRun::new(changes);
        for node in NODES {
            believe(&run, node, healthy);
        }
        run
    }

    /// Performs the check, and returns the node of each violation.
    fn disagreeing(run: &TestRun) -> Vec<String> {
        run.block_on(check(Rc::clone(&run.context)));
        run.outcome().violations.into_iter().filter_map(|violation| violation.node).collect()
    }

    #[test]
    fn nodes_that_know_exactly_the_healthy_nodes_have_converged() {
        assert_eq!(disagreeing(&agreeing(&[], &NODES)), NONE);
        assert_eq!(disagreeing(&agreeing(&[CRASH], &["eu-1", "eu-2"])), NONE);
    }

    #[test]
    fn crashed_node_must_be_neither_usable_nor_alive_and_is_not_asked() {
        assert_eq!(disagreeing(&agreeing(&[CRASH], &NODES)), ["eu-1", "eu-1", "eu-2", "eu-2"]);
    }

    #[test]
    fn healthy_peer_must_be_usable_and_alive() {
        let run = agreeing(&[], &NODES);
        believe(&run, "us-1", &["eu-1", "us-1"]);
        assert_eq!(disagreeing(&run), ["us-1"; 2]);
    }

    #[test]
    fn node_of_a_small_fleet_must_know_all_healthy_peers() {
        let run = agreeing(&[], &NODES);
        run.fleet().conditions.remove("us-1");
        assert_eq!(disagreeing(&run), ["us-1"; 2]);
    }

    #[test]
    fn peers_behind_a_faulty_link_are_ignored() {
        let run =
            agreeing(&["fault = [{ kind = 'cut', at = '5s', from = ['eu-2'], to = ['us-1'] }]"], &NODES);
        believe(&run, "us-1", &["eu-1", "us-1"]);
        assert_eq!(disagreeing(&run), NONE);
    }

    #[test]
    fn missing_view_is_reported_the_convergence_time_after_the_last_fault() {
        let run = agreeing(&["convergence = '7s'", CRASH], &["eu-1", "eu-2"]);
        run.fleet().views.remove("eu-2");
        run.block_on(check(Rc::clone(&run.context)));
        let violation = run.outcome().violations.remove(0);
        assert_eq!((violation.at_ms, &*violation.invariant), (12_000, "views-converge"));
    }
}
