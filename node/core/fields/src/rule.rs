//! A rule: the values that it selects, and what it does with them.

use std::collections::BTreeSet;
use std::fmt;

use crate::name::{is_plain, length_bit};
use crate::pointer::{Pointer, Segment};
use crate::scanner::Scanner;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub(crate) at: Pointer,
    pub(crate) action: Action,
    /// For each segment before any `**`, the set of lengths that a name without escapes can have if it matters to the rule.
    pub(crate) name_lengths: Box<[u64]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Remove,
    /// Replaces the characters of a string or number by `*`, apart from the last ones of a value that has more.
    Mask {
        keep_last: u8,
    },
    /// Gives a member this name, in place of a member that has it.
    Rename(Box<str>),
    /// Replaces a value by this JSON text, or adds it. `{id}` in its strings stands for the tenant.
    Set(Box<str>),
    /// Removes all other members of an object, or of the objects in an array.
    Keep(BTreeSet<Box<str>>),
}

/// Why an action does not fit its pointer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("only `keep` can apply to the whole body; name a member, such as `/email`")]
    WholeBody,
    #[error("`rename` needs a pointer that ends with a name, not with `*`")]
    RenamesAll,
    #[error("only `remove` and `mask` can have `**`; write each level, as in `/items/*/email`")]
    Deep,
    #[error("the value of `set` is not JSON, or is nested too deeply")]
    Value,
}

impl Rule {
    pub fn new(at: Pointer, action: Action) -> Result<Self, RuleError> {
        let is_json = |text: &str| {
            let mut scanner = Scanner::new(text);
            scanner.value(at.segments.len()).is_ok() && scanner.is_at_end()
        };
        match (&action, at.segments.last()) {
            (Action::Remove | Action::Mask { .. } | Action::Rename(_) | Action::Set(_), None) => {
                Err(RuleError::WholeBody)
            }
            (Action::Rename(_), Some(Segment::Any)) => Err(RuleError::RenamesAll),
            (Action::Rename(_) | Action::Set(_) | Action::Keep(_), _) if at.is_deep => Err(RuleError::Deep),
            (Action::Set(text), _) if !is_json(text) => Err(RuleError::Value),
            _ => {
                let new_name = if let Action::Rename(name) = &action { length_bit(name) } else { 0 };
                let lengths = |segment: &Segment| match segment {
                    Segment::Named { name, .. } if is_plain(name) => length_bit(name) | new_name,
                    Segment::Named { .. } | Segment::Any => u64::MAX,
                };
                // Below `**`, every member may contain a selected one.
                let fixed = &at.segments[..at.segments.len() - usize::from(at.is_deep)];
                Ok(Self { name_lengths: fixed.iter().map(lengths).collect(), at, action })
            }
        }
    }

    /// Returns whether values can have another pointer afterwards, so that later rules may miss them.
    pub fn moves_values(&self) -> bool {
        match self.action {
            Action::Rename(_) => true,
            Action::Remove => matches!(self.at.segments.last(), Some(Segment::Named { index: Some(_), .. })),
            Action::Mask { .. } | Action::Set(_) | Action::Keep(_) => false,
        }
    }

    /// Returns whether it hides at least what `other` does, at the same place.
    pub fn covers(&self, other: &Self) -> bool {
        self.at.covers(&other.at)
            && match (&self.action, &other.action) {
                // A longer end would have hidden short values whole.
                (Action::Mask { keep_last: 0 }, Action::Mask { .. }) => true,
                (Action::Remove, Action::Mask { .. }) => !self.moves_values(),
                (Action::Keep(own), Action::Keep(others)) => own.is_subset(others),
                (own, others) => own == others,
            }
    }

    pub fn at(&self) -> &Pointer {
        &self.at
    }

    pub fn action(&self) -> &Action {
        &self.action
    }

    /// Returns the name of the member that it adds to an object at `depth` which lacks it. It creates no arrays.
    pub(crate) fn added_name(&self, depth: usize) -> Option<&str> {
        let is_member = |segment: &Segment| matches!(segment, Segment::Named { index: None, .. });
        match (&self.action, self.at.segments.get(depth..)?) {
            (Action::Set(_), [Segment::Named { name, .. }, rest @ ..]) if rest.iter().all(is_member) => {
                Some(name)
            }
            _ => None,
        }
    }
}

/// Omits the value of `set`, which may be a secret.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = &self.at;
        match &self.action {
            Action::Remove => write!(f, "remove {at}"),
            Action::Mask { keep_last: 0 } => write!(f, "mask {at}"),
            Action::Mask { keep_last } => write!(f, "mask {at} but for the last {keep_last}"),
            Action::Rename(name) => write!(f, "rename {at} to {name}"),
            Action::Set(_) => write!(f, "set {at}"),
            Action::Keep(names) if names.is_empty() => write!(f, "keep no member of {at}"),
            Action::Keep(names) => {
                let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
                write!(f, "keep only {} of {at}", names.join(", "))
            }
        }
    }
}
