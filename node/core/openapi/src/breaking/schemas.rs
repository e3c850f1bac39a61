//! Walks two schemas side by side. Each pair is compared once, however many operations share it.

use std::collections::BTreeMap;
use std::{mem, ptr};

use graticule_node_base::StepLimit;

use super::change::Difference;
use super::references::follow;
use super::value::{self, Flow, Pair};
use super::variant::Variant;
use crate::document::Document;
use crate::invalid::Fault;
use crate::pointer;
use crate::tree::Json;

/// Compares schemas of two descriptions, with one limit of steps for all of them.
pub(super) struct Comparison<'d> {
    pub(super) old: &'d Document,
    pub(super) new: &'d Document,
    pub(super) steps: StepLimit,
    nodes: Vec<Node<'d>>,
    /// The position of each pair, by the addresses of its schemas.
    positions: BTreeMap<(Flow, [Vec<usize>; 2]), usize>,
    walks: usize,
}

struct Node<'d> {
    state: State<'d>,
    /// The number of the last walk that has reached it.
    walk: usize,
}

enum State<'d> {
    Waiting(Pair<'d>),
    Compared {
        differences: Vec<(Option<&'d str>, Difference)>,
        children: Vec<(&'d str, usize)>,
    },
    /// Nothing differs at any depth.
    Compatible,
    TooComplex,
}

/// How a walk has reached a node.
struct Visit<'d> {
    node: usize,
    /// The position of an earlier visit, and the name within its value.
    parent: Option<(usize, &'d str)>,
}

impl<'d> Comparison<'d> {
    pub(super) fn new(old: &'d Document, new: &'d Document) -> Self {
        let steps = StepLimit::new(STEPS_MAX);
        Self { old, new, steps, nodes: Vec::new(), positions: BTreeMap::new(), walks: 0 }
    }

    /// Adds differences with their pointers to `found`, the shallowest first. Returns `None` beyond a limit of the work.
    pub(super) fn walk(
        &mut self,
        flow: Flow,
        pair: Pair<'d>,
        found: &mut Vec<(String, Difference)>,
    ) -> Option<()> {
        self.walks += 1;
        let root = self.position(flow, pair)?;
        self.nodes[root].walk = self.walks;
        let mut visits = vec![Visit { node: root, parent: None }];
        let mut at = 0;
        while let Some(&Visit { node, .. }) = visits.get(at)
            && found.len() < DIFFERENCES_MAX
        {
            // The node stays too complex if its comparison fails.
            let state = match mem::replace(&mut self.nodes[node].state, State::TooComplex) {
                State::Waiting(pair) => self.compare(flow, &pair)?,
                State::TooComplex => return None,
                known => known,
            };
            if let State::Compared { differences, children } = &state {
                self.steps.spend(children.len() / 8)?;
                for (member, difference) in differences {
                    found.push((self.pointer(&visits, at, *member)?, difference.clone()));
                }
                for &(name, child) in children {
                    if mem::replace(&mut self.nodes[child].walk, self.walks) != self.walks {
                        visits.push(Visit { node: child, parent: Some((at, name)) });
                    }
                }
            }
            self.nodes[node].state = state;
            at += 1;
        }
        if found.is_empty() {
            for visit in &visits {
                self.nodes[visit.node].state = State::Compatible;
            }
        }
        self.steps.spend(visits.len() / 8)
    }

    fn compare(&mut self, flow: Flow, pair: &Pair<'d>) -> Option<State<'d>> {
        let [sender, receiver] = self.sender_and_receiver(flow);
        let hidden = if flow.is_request { "readOnly" } else { "writeOnly" };
        let sent = Variant::all(sender, &pair.sent, hidden, &self.steps)?;
        let expected = Variant::all(receiver, &pair.expected, hidden, &self.steps)?;
        let findings = value::compare(flow, &sent, &expected, &self.steps)?;
        let differences: Vec<_> = findings.differences.into_iter().take(DIFFERENCES_MAX).collect();
        let children =
            findings.children.into_iter().map(|(name, pair)| Some((name, self.position(flow, pair)?)));
        Some(State::Compared { differences, children: children.collect::<Option<_>>()? })
    }

    fn position(&mut self, flow: Flow, pair: Pair<'d>) -> Option<usize> {
        let [sender, receiver] = self.sender_and_receiver(flow);
        let key = [self.addresses(sender, &pair.sent)?, self.addresses(receiver, &pair.expected)?];
        Some(*self.positions.entry((flow, key)).or_insert_with(|| {
            self.nodes.push(Node { state: State::Waiting(pair), walk: 0 });
            self.nodes.len() - 1
        }))
    }

    fn sender_and_receiver(&self, flow: Flow) -> [&'d Document; 2] {
        if flow.is_request { [self.old, self.new] } else { [self.new, self.old] }
    }

    /// Returns what identifies schemas. One that is only a reference is its target.
    fn addresses(&self, document: &'d Document, schemas: &[&'d Json]) -> Option<Vec<usize>> {
        let says_more =
            |schema: &Json| schema.members().any(|(key, _)| !matches!(key, "$ref" | "description"));
        let address =
            |schema: &&'d Json| Some(ptr::from_ref(follow(document, schema, &self.steps, says_more)?).addr());
        schemas.iter().map(address).collect()
    }

    fn pointer(&self, visits: &[Visit<'d>], at: usize, member: Option<&'d str>) -> Option<String> {
        let parents = std::iter::successors(visits[at].parent, |(parent, _)| visits[*parent].parent);
        let names: Vec<_> = member.into_iter().chain(parents.map(|(_, name)| name)).collect();
        self.steps.spend(STEPS_PER_DIFFERENCE)?;
        names.iter().rev().try_fold(String::new(), |parent, name| {
            self.steps.read(name)?;
            Some(Fault::excerpt(&pointer::child(&parent, name)))
        })
    }
}

/// A walk ends once it has found this many.
const DIFFERENCES_MAX: usize = 64;
/// A step is a schema, a member, or 64 bytes of text.
const STEPS_MAX: u64 = 12_000_000;
const STEPS_PER_DIFFERENCE: usize = 16;
