//! Finds the operation for a method and a path in a tree of segments.
//!
//! Routers of libraries refuse templates that real descriptions have, such as `/{name}.{ext}` beside `/{id}:cancel`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_base::StepLimit;

use crate::operation::Methods;
use crate::template::{Pattern, Segment, decode};

/// Why a request has no operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// No template matches the path.
    Path,
    /// The templates that match have only other methods.
    Method { allowed: Methods },
}

/// The templates that begin with the same segments.
#[derive(Debug, Default)]
pub(crate) struct Router {
    literals: BTreeMap<String, Router>,
    /// Those with more literal text come first.
    patterns: BTreeMap<(Reverse<usize>, Pattern), Router>,
    rest: Option<Box<Router>>,
    /// The methods and positions of the operations whose template ends here.
    operations: Vec<(&'static str, usize)>,
}

impl Router {
    /// Adds an operation. If an earlier one matches the same requests, that stays, and its position is returned.
    pub(crate) fn insert(
        &mut self,
        segments: &[Segment],
        method: &'static str,
        index: usize,
    ) -> Option<usize> {
        let node = segments.iter().fold(self, |node, segment| match segment {
            Segment::Literal(text) => node.literals.entry(text.clone()).or_default(),
            Segment::Pattern(pattern) => {
                node.patterns.entry((Reverse(pattern.literal_bytes()), pattern.clone())).or_default()
            }
            Segment::Rest => node.rest.get_or_insert_default(),
        });
        let earlier = node.operation(method);
        if earlier.is_none() {
            node.operations.push((method, index));
        }
        earlier
    }

    /// Returns whether a template begins with the literal segments of `prefix`.
    pub(crate) fn has_prefix(&self, prefix: &str) -> bool {
        prefix
            .split('/')
            .skip(1)
            .try_fold(self, |node, segment| node.literals.get(&*decode(segment)))
            .is_some()
    }

    /// Returns the position of the operation, and the values of its variables. `path` lacks its first `/`.
    pub(crate) fn find<'p>(&self, method: &str, path: &'p str) -> Result<(usize, Vec<&'p str>), Mismatch> {
        let bytes = StepLimit::new(SEARCH_BYTES_MAX);
        let mut search = Search { method, values: Vec::new(), allowed: Methods::default(), bytes };
        match search.descend(self, Some(path)) {
            Some(index) => Ok((index, search.values)),
            None if search.allowed.is_empty() => Err(Mismatch::Path),
            None => Err(Mismatch::Method { allowed: search.allowed }),
        }
    }

    fn operation(&self, method: &str) -> Option<usize> {
        self.operations.iter().find(|(name, _)| *name == method).map(|(_, index)| *index)
    }
}

struct Search<'m, 'p> {
    method: &'m str,
    values: Vec<&'p str>,
    /// The methods of the templates that have matched.
    allowed: Methods,
    bytes: StepLimit,
}

impl<'p> Search<'_, 'p> {
    /// Tries literals, then patterns, and goes back if the rest of the path or the method does not match.
    fn descend(&mut self, node: &Router, path: Option<&'p str>) -> Option<usize> {
        let Some(path) = path else { return self.arrive(node) };
        let (segment, rest) =
            path.split_once('/').map_or((path, None), |(segment, rest)| (segment, Some(rest)));
        self.spend(segment.len())?;
        // Backends resolve dot segments, and then serve another operation.
        if matches!(segment, "." | "..") {
            return None;
        }
        if let Some(child) = node.literals.get(&*decode(segment))
            && let Some(index) = self.descend(child, rest)
        {
            return Some(index);
        }
        let captured = self.values.len();
        for ((_, pattern), child) in &node.patterns {
            self.spend(pattern.cost(segment))?;
            if pattern.capture(segment, &mut self.values).is_some()
                && let Some(index) = self.descend(child, rest)
            {
                return Some(index);
            }
            self.values.truncate(captured);
        }
        let child = node.rest.as_ref()?;
        self.spend(path.len())?;
        if path.is_empty() || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return None;
        }
        let index = self.arrive(child)?;
        self.values.push(path);
        Some(index)
    }

    fn arrive(&mut self, node: &Router) -> Option<usize> {
        let get = node.operation("GET");
        let found = node.operation(self.method).or(if self.method == "HEAD" { get } else { None });
        if found.is_none() {
            for (method, _) in &node.operations {
                self.allowed.insert(method);
            }
            if get.is_some() {
                self.allowed.insert("HEAD");
            }
        }
        found
    }

    fn spend(&self, bytes: usize) -> Option<()> {
        self.bytes.spend(bytes + STEP_BYTES)
    }
}

/// The bytes that one search may compare. A path that needs more has no operation.
const SEARCH_BYTES_MAX: u64 = 256 * 1024;
/// What a step costs in addition to the bytes that it compares.
const STEP_BYTES: usize = 32;
