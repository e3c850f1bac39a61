//! Checks that all nodes agree within the required time after the last fault, both on the members of the
//! fleet and on the peers that are usable.

use std::collections::BTreeSet;
use std::rc::Rc;

use tokio::time::sleep_until;

use super::RunContext;
use super::truth::Component;
use super::watch::word;

/// Performs the check once at the required time, or never if the scenario ends earlier.
pub(super) async fn check(stage: Rc<RunContext>) {
    let last = stage.scenario.last_change();
    sleep_until(stage.zero + last + stage.scenario.convergence).await;
    let names: Vec<_> = stage.scenario.fleet.node_names().collect();
    let (alive, all_heard) = {
        let truth = stage.truth.borrow();
        let alive: BTreeSet<_> = names.iter().filter(|node| truth.can_respond(node)).cloned().collect();
        (alive, !truth.is_any_link_affected())
    };
    for node in names.iter().filter(|node| is_well(&stage, node)) {
        stage.count_check();
        conditions(&stage, node, &names);
        // Over degraded links, gossip views may legitimately differ.
        if all_heard {
            view(&stage, node, &alive).await;
        }
    }
}

fn is_well(stage: &RunContext, node: &str) -> bool {
    stage.truth.borrow().is_node_healthy(node)
}

/// Checks that peers are usable exactly if they are healthy.
fn conditions(stage: &RunContext, node: &str, names: &[String]) {
    let peer_conditions = stage.driver.peer_conditions(node).unwrap_or_default();
    for peer in names.iter().filter(|peer| *peer != node) {
        let ways = [Component::way(node, peer), Component::way(peer, node)];
        if ways.iter().any(|way| !stage.truth.borrow().is_healthy(way)) {
            continue;
        }
        let condition = peer_conditions.get(peer).copied().map(word);
        let (usable, well) = (condition == Some("usable"), is_well(stage, peer));
        // In a large region, a node keeps tunnels to some nodes only, and may have forgotten one that is
        // down.
        let chosen = condition.is_some() || (well && names.len() <= ALL_KNOWN_NODES_MAX);
        let is = if well { "healthy" } else { "not healthy" };
        if usable != well && chosen {
            let condition = condition.unwrap_or("unknown");
            tell(stage, node, format!("{node} considers {peer} {condition}, but it is {is}"));
        }
    }
}

/// Checks that the gossip view contains exactly the nodes that can be heard.
async fn view(stage: &RunContext, node: &str, alive: &BTreeSet<String>) {
    let seen = match stage.driver.view(node).await {
        Ok(view) => view,
        Err(error) => return tell(stage, node, format!("cannot get the gossip view of {node}: {error}")),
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
        tell(stage, node, what);
    }
}

fn tell(stage: &RunContext, node: &str, what: String) {
    stage.violation("views-converge", Some(node), what);
}

/// Maximum size of a fleet in which every node keeps tunnels to all others.
const ALL_KNOWN_NODES_MAX: usize = 9;
