//! Predicts what rules do to a field from its path alone, without a body.
//!
//! The check of a tenant's documents walks the response schemas of its APIs with this, to find the rules that match nothing, and
//! the places where a field that should be hidden still leaves.

use crate::editor::RULES_MAX;
use crate::pointer::Segment;
use crate::rule::{Action, Rule};

/// The way from a value to one inside of it.
#[derive(Debug, Clone, Copy)]
pub enum Child<'n> {
    Member(&'n str),
    /// A member that can have any name.
    AnyMember,
    Item,
}

/// The state of a list of rules at a value. There are finitely many, also for a structure that contains itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Trace {
    /// One bit for each rule that may select something inside of the value.
    active: u64,
    /// Stops growing where the longest of their pointers ends.
    depth: usize,
}

/// What a list of rules does with a child.
#[derive(Debug, Clone, Copy)]
pub struct Outcome {
    pub trace: Trace,
    /// One bit for each rule whose pointer is found here.
    pub matched: u64,
    /// The position of the first rule that removes, masks or replaces it.
    pub hidden_by: Option<usize>,
    /// Whether a `keep` lists it.
    pub is_kept: bool,
}

impl Trace {
    /// The state at the whole body.
    pub const START: Self = Self { active: u64::MAX, depth: 0 };
    /// The state in a body that passes unread.
    pub const UNREAD: Self = Self { active: 0, depth: 0 };

    /// Later rules see a hidden child too, because an earlier one can have an exception.
    pub fn enter<'n>(self, rules: &'n [Rule], mut child: Child<'n>) -> Outcome {
        let mut outcome = Outcome { trace: Self::UNREAD, matched: 0, hidden_by: None, is_kept: false };
        let all = rules.iter().take(RULES_MAX).enumerate();
        for (position, rule) in all.filter(|(position, _)| self.active & 1 << *position != 0) {
            let (segment, is_last) = rule.at.segment(self.depth);
            let is_deep = is_last && rule.at.is_deep;
            let is_selected = match (segment, child) {
                (None | Some(Segment::Any), _) => true,
                (Some(Segment::Named { name, .. }), Child::Member(member)) => **name == *member,
                // Otherwise one map anywhere in an API would excuse every misspelt name after `**`.
                (Some(Segment::Named { .. }), Child::AnyMember) => !is_deep,
                (Some(Segment::Named { index, .. }), Child::Item) => index.is_some(),
            };
            let mut continues = is_deep;
            let mut hides = false;
            if is_selected {
                outcome.matched |= u64::from(is_last || segment.is_none()) << position;
                match (&rule.action, child) {
                    (Action::Keep(names), Child::Member(name)) if segment.is_none() => {
                        hides = !names.contains(name);
                        outcome.is_kept |= !hides;
                    }
                    (Action::Keep(_), Child::AnyMember) if segment.is_none() => {}
                    (Action::Rename(name), Child::Member(_)) if is_last => child = Child::Member(name),
                    (Action::Rename(_), _) if is_last => {}
                    // A name or an index leaves the other members of a map, or the other items.
                    (Action::Remove | Action::Mask { .. } | Action::Set(_), _) if is_last => {
                        hides = matches!(child, Child::Member(_)) || matches!(segment, Some(Segment::Any));
                    }
                    _ => continues = true,
                }
            }
            if hides {
                outcome.hidden_by.get_or_insert(position);
            }
            if continues {
                outcome.trace.active |= 1 << position;
                outcome.trace.depth = outcome.trace.depth.max(rule.at.segments.len().min(self.depth + 1));
            }
        }
        outcome
    }
}
