//! Chooses a tenant's *keepers* by rendezvous hashing. These are the nodes that store the names, descriptions and other texts
//! that people have entered in the tenant's portal.

use std::cmp::Reverse;

use aws_lc_rs::digest::{SHA256, digest};

/// Puts the keepers first, and returns their number. The others follow in the order in which they would become one.
///
/// The keepers are the two nodes with the highest scores. If those share a region, the best node of another one is the
/// third. `describe` returns the name and the region of a node.
pub fn rank<N>(tenant: &str, nodes: &mut [N], describe: impl Fn(&N) -> (&str, &str)) -> usize {
    nodes.sort_by_cached_key(|node| {
        let score = digest(&SHA256, format!("{tenant}/{}", describe(node).0).as_bytes());
        Reverse(score.as_ref().first_chunk::<16>().copied())
    });
    match nodes.iter().position(|node| describe(node).1 != describe(&nodes[0]).1) {
        Some(elsewhere) if elsewhere >= COPIES => {
            nodes[COPIES..=elsewhere].rotate_right(1);
            COPIES + 1
        }
        _ => COPIES.min(nodes.len()),
    }
}

/// The least number of nodes that have each name, if there are that many.
pub const COPIES: usize = 2;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    type Node = (&'static str, &'static str);

    const NODES: [Node; 5] = [("de-1", "de"), ("de-2", "de"), ("de-3", "de"), ("de-4", "de"), ("fr-1", "fr")];

    fn keepers(tenant: &str, nodes: &[Node]) -> Vec<Node> {
        let mut nodes = nodes.to_vec();
        let count = rank(tenant, &mut nodes, |node| *node);
        nodes.truncate(count);
        nodes
    }

    #[test]
    fn keepers_are_in_two_regions_and_differ_by_tenant() {
        let mut used = BTreeSet::new();
        for tenant in (0..100).map(|number| format!("t{number}")) {
            let found = keepers(&tenant, &NODES);
            assert!(found.len() <= 3 && found.contains(&NODES[4]), "{found:?}");
            used.extend(found);
        }
        assert_eq!(used.len(), NODES.len());
    }

    #[test]
    fn small_region_has_as_many_keepers_as_it_can() {
        assert_eq!([0, 1, 2, 4].map(|count| keepers("acme", &NODES[..count]).len()), [0, 1, 2, 2]);
    }

    #[test]
    fn loss_of_a_keeper_leaves_the_other_in_place() {
        let before = keepers("acme", &NODES);
        let remaining: Vec<_> = NODES.into_iter().rev().filter(|node| *node != before[0]).collect();
        assert_eq!(keepers("acme", &remaining)[0], before[1]);
    }
}
