//! The Merkle trees of RFC 9162, section 2.1.

use crate::bytes::{Digest, sha256};

/// The hashes of a tree by level, from the leaves to the root. A node without a sibling is repeated one level higher.
pub(crate) struct Tree(Vec<Vec<Digest>>);

impl Tree {
    /// Builds the tree over results of [`leaf_hash`].
    pub(crate) fn new(leaves: Vec<Digest>) -> Self {
        let parent = |nodes: &[Digest]| nodes.get(1).map_or(nodes[0], |right| node_hash(&nodes[0], right));
        let above = |level: &Vec<Digest>| (level.len() > 1).then(|| level.chunks(2).map(parent).collect());
        Self(std::iter::successors(Some(leaves), above).collect())
    }

    pub(crate) fn root(&self) -> Digest {
        self.0.last().and_then(|level| level.first()).copied().unwrap_or_else(|| sha256(&[]))
    }

    /// Returns the inclusion proof of a leaf.
    pub(crate) fn path(&self, index: usize) -> Vec<Digest> {
        self.0
            .iter()
            .enumerate()
            .filter_map(|(height, level)| level.get((index >> height) ^ 1))
            .copied()
            .collect()
    }
}

pub(crate) fn leaf_hash(position: &[u8], commitment: &Digest) -> Digest {
    sha256(&[&[0], position, &commitment.0])
}

/// Returns the root of a tree with `size` leaves that an inclusion proof leads to; `None` if its length is wrong.
pub(crate) fn root_of_path(leaf: Digest, mut index: u64, size: u64, path: &[Digest]) -> Option<Digest> {
    let mut last = size.checked_sub(1).filter(|last| index <= *last)?;
    let mut siblings = path.iter();
    let mut hash = leaf;
    while last > 0 {
        if index % 2 == 1 {
            hash = node_hash(siblings.next()?, &hash);
        } else if index < last {
            hash = node_hash(&hash, siblings.next()?);
        }
        index /= 2;
        last /= 2;
    }
    siblings.next().is_none().then_some(hash)
}

fn node_hash(left: &Digest, right: &Digest) -> Digest {
    sha256(&[&[1], &left.0, &right.0])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(size: u8) -> Vec<Digest> {
        (0..size).map(|number| sha256(&[&[0, number]])).collect()
    }

    /// The recursive definitions of the RFC: the root, and the path of the leaf at `index`.
    fn by_definition(leaves: &[Digest], index: usize) -> (Digest, Vec<Digest>) {
        if let [leaf] = leaves {
            return (*leaf, Vec::new());
        }
        let split = leaves.len().next_power_of_two() / 2;
        let (left, left_path) = by_definition(&leaves[..split], index);
        let (right, right_path) = by_definition(&leaves[split..], index.saturating_sub(split));
        let path = if index < split { [left_path, vec![right]] } else { [right_path, vec![left]] };
        (sha256(&[&[1], &left.0, &right.0]), path.concat())
    }

    #[test]
    fn roots_and_paths_are_those_of_the_rfc() {
        assert!(Tree::new(Vec::new()).root().to_string().starts_with("e3b0c44298fc1c14"));
        for size in 1..20 {
            let leaves = leaves(size);
            let tree = Tree::new(leaves.clone());
            for (index, leaf) in leaves.iter().enumerate() {
                let (root, path) = by_definition(&leaves, index);
                assert_eq!((tree.root(), tree.path(index)), (root, path.clone()));
                assert_eq!(root_of_path(*leaf, index as u64, size.into(), &path), Some(root));
            }
        }
    }

    #[test]
    fn path_proves_only_its_index() {
        let leaves = leaves(7);
        let tree = Tree::new(leaves.clone());
        for (index, leaf) in leaves.iter().enumerate() {
            let path = tree.path(index);
            let is_proven = |at: &u64| root_of_path(*leaf, *at, 7, &path) == Some(tree.root());
            assert_eq!((0..20).filter(is_proven).collect::<Vec<_>>(), [index as u64]);
            assert_eq!(root_of_path(*leaf, index as u64, 7, &path[1..]), None);
            assert_eq!(root_of_path(*leaf, index as u64, 7, &path.repeat(2)), None);
        }
        assert_eq!(root_of_path(leaves[0], 0, 0, &[]), None);
    }
}
