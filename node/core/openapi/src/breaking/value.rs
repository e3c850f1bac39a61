//! Compares what may be sent as one value with what is expected, without looking into its members and items.

use std::collections::BTreeSet;

use graticule_node_base::StepLimit;
use graticule_node_base::words::{inflected, listed};

use super::change::Difference;
use super::constraints;
use super::variant::Variant;
use crate::invalid::Fault;
use crate::tree::Json;

/// How a value travels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    pub(super) is_request: bool,
    /// Whether scalars are written as text, as in parameters and forms. There is no null then.
    pub(super) is_text: bool,
}

/// The schemas that the sender and the receiver have for one value.
#[derive(Default)]
pub(super) struct Pair<'d> {
    pub(super) sent: Vec<&'d Json>,
    pub(super) expected: Vec<&'d Json>,
}

#[derive(Default)]
pub(super) struct Findings<'d> {
    /// Each with the name of the member that it is about, if any.
    pub(super) differences: BTreeSet<(Option<&'d str>, Difference)>,
    /// The members and items that have yet to be compared.
    pub(super) children: Vec<(&'d str, Pair<'d>)>,
}

/// Compares each variant of the sender with the most similar one of the receiver. Returns `None` beyond the limit of steps.
pub(super) fn compare<'d>(
    flow: Flow,
    sent: &[Variant<'d>],
    expected: &[Variant<'d>],
    steps: &StepLimit,
) -> Option<Findings<'d>> {
    let mut findings = Findings::default();
    let mut types = BTreeSet::new();
    let mut values = BTreeSet::new();
    for (position, own) in sent.iter().enumerate() {
        for kind in own.types.iter().copied().filter(|kind| !flow.is_text || *kind != "null") {
            steps.spend(expected.len() / 8)?;
            let mut candidates: Vec<_> =
                expected.iter().enumerate().filter(|(_, one)| one.types.contains(&kind)).collect();
            if candidates.is_empty() {
                if flow.is_text && is_read_from_text(own, kind, expected, steps)? {
                    continue;
                }
                if flow.is_text
                    && let Some(list) = list_for_scalar(own, expected)
                {
                    steps.spend((own.schemas.len() + list.schemas.len()) * STEPS_PER_KEPT_SCHEMA)?;
                    findings.add_child("*", own.schemas.clone(), list.keyword("items").collect());
                } else {
                    types.insert(kind);
                }
                continue;
            }
            if kind == "null" {
                continue;
            }
            if candidates.iter().any(|(_, one)| is_namesake(own, one)) {
                candidates.retain(|(_, one)| is_namesake(own, one));
            }
            steps.spend(candidates.iter().map(|(_, one)| (own.size + one.size) / 4).sum())?;
            let unlisted = unlisted_values(own, kind, &candidates);
            candidates.retain(|(_, one)| one.values.is_none());
            let best = match &candidates[..] {
                [only] => Some(only),
                all => all.iter().min_by_key(|(at, one)| (distance(kind, own, one), at.abs_diff(position))),
            };
            match (best, unlisted) {
                (_, Some(unlisted)) if unlisted.is_empty() => {}
                (None, Some(unlisted)) => values.extend(unlisted),
                (None, None) => findings.add_unexpected("values outside the `enum`"),
                (Some((_, best)), _) => match unmatched_name(own, best, sent) {
                    Some(name) if kind == "object" => {
                        findings.add_unexpected(&format!("the alternative `{name}`"));
                    }
                    _ => findings.add_variant(flow, kind, own, best, steps)?,
                },
            }
        }
    }
    if types.contains("number") {
        types.remove("integer");
    }
    findings.add_list("type", &types);
    findings.add_list("value", &values);
    Some(findings)
}

impl<'d> Findings<'d> {
    fn add_unexpected(&mut self, what: &str) {
        self.differences.insert((None, Difference::Unexpected(Fault::excerpt(what))));
    }

    fn add_list(&mut self, noun: &str, all: &BTreeSet<&str>) {
        if !all.is_empty() {
            self.add_unexpected(&format!("the {} {}", inflected(noun, all.len()), listed(all, LISTED_MAX)));
        }
    }

    fn add_variant(
        &mut self,
        flow: Flow,
        kind: &str,
        sent: &Variant<'d>,
        expected: &Variant<'d>,
        steps: &StepLimit,
    ) -> Option<()> {
        let before = self.children.len();
        self.differences
            .extend(constraints::compare(kind, sent, expected).into_iter().map(|one| (None, one)));
        match kind {
            "object" => self.add_members(flow, sent, expected),
            "array" => self.add_items(sent, expected),
            _ => {}
        }
        let schemas = self.children[before..].iter().map(|(_, pair)| pair.sent.len() + pair.expected.len());
        steps.spend(schemas.sum::<usize>() * STEPS_PER_KEPT_SCHEMA)
    }

    /// What a new optional member requires within itself breaks nobody, because no client knows that member.
    fn add_members(&mut self, flow: Flow, sent: &Variant<'d>, expected: &Variant<'d>) {
        let (old, new) = if flow.is_request { (sent, expected) } else { (expected, sent) };
        let takes_all = flow.is_request && new.members.is_empty() && !new.is_closed();
        let is_removed =
            |name: &str| !takes_all && old.members.contains_key(name) && !new.members.contains_key(name);
        let removed = old.members.keys().filter(|name| is_removed(name));
        self.differences.extend(removed.map(|name| (Some(*name), Difference::Removed)));
        let required = expected.required.difference(&sent.required).filter(|name| !is_removed(name));
        self.differences.extend(required.map(|name| (Some(*name), Difference::Required)));
        if flow.is_request && new.is_closed() && !old.is_closed() {
            self.add_unexpected("additional members");
        }
        for (name, own) in &sent.members {
            if let Some(other) = expected.members.get(name) {
                self.add_child(name, own.clone(), other.clone());
            }
        }
        if !sent.is_closed() && !expected.is_closed() {
            let [own, other] = [sent, expected].map(|one| one.keyword("additionalProperties").collect());
            self.add_child("*", own, other);
        }
    }

    fn add_items(&mut self, sent: &Variant<'d>, expected: &Variant<'d>) {
        let tuples = sent.keyword("prefixItems").chain(expected.keyword("prefixItems"));
        let length = tuples.map(|tuple| tuple.items().len()).max().unwrap_or(0);
        for (at, name) in POSITIONS.into_iter().enumerate().take(length) {
            let item = |schema: &&'d Json| schema["prefixItems"].items().get(at).or(schema.get("items"));
            let [own, other] = [sent, expected].map(|one| one.schemas.iter().filter_map(item).collect());
            self.add_child(name, own, other);
        }
        self.add_child("*", sent.keyword("items").collect(), expected.keyword("items").collect());
    }

    fn add_child(&mut self, name: &'d str, sent: Vec<&'d Json>, expected: Vec<&'d Json>) {
        if !expected.is_empty() {
            self.children.push((name, Pair { sent, expected }));
        }
    }
}

/// Returns whether the text of a number or boolean is a string that the receiver takes.
fn is_read_from_text(
    sent: &Variant<'_>,
    kind: &str,
    expected: &[Variant<'_>],
    steps: &StepLimit,
) -> Option<bool> {
    steps.spend(expected.iter().map(|one| sent.size + one.size).sum())?;
    let is_free = |one: &Variant<'_>| {
        one.types.contains(&"string")
            && one.values.is_none()
            && constraints::compare("string", sent, one).is_empty()
    };
    Some(!matches!(kind, "array" | "object") && expected.iter().any(is_free))
}

/// Returns the variant that takes the text of a scalar as a list of one item.
fn list_for_scalar<'v, 'd>(sent: &Variant<'d>, expected: &'v [Variant<'d>]) -> Option<&'v Variant<'d>> {
    if sent.is_compound() {
        return None;
    }
    let takes_one =
        |list: &Variant<'d>| list.keyword("minItems").filter_map(Json::as_f64).all(|count| count <= 1.0);
    expected.iter().find(|one| one.types.contains(&"array") && takes_one(one))
}

/// Returns whether `other` is an object with the name of `own`.
fn is_namesake(own: &Variant<'_>, other: &Variant<'_>) -> bool {
    own.name.is_some() && own.name == other.name && !other.members.is_empty()
}

/// Returns the values of the sender's `enum`, if it has one, that are in no `enum` of the receiver.
fn unlisted_values<'v>(
    sent: &'v Variant<'_>,
    kind: &str,
    candidates: &[(usize, &Variant<'_>)],
) -> Option<Vec<&'v str>> {
    let is_listed = |text: &str| {
        candidates.iter().filter_map(|(_, one)| one.values.as_ref()).any(|values| values.contains_key(text))
    };
    let unlisted = sent.values.as_ref()?.iter().filter(|(text, own)| **own == kind && !is_listed(text));
    Some(unlisted.map(|(text, _)| text.as_str()).collect())
}

/// Returns the name of `own` if the most similar variant belongs to another one of the sender.
fn unmatched_name<'d>(own: &Variant<'d>, best: &Variant<'d>, sent: &[Variant<'d>]) -> Option<&'d str> {
    let is_taken =
        best.name.is_some() && best.name != own.name && sent.iter().any(|one| one.name == best.name);
    if is_taken && !best.members.is_empty() { own.name } else { None }
}

/// Counts the differences between two variants, the most telling ones first.
fn distance(kind: &str, sent: &Variant<'_>, expected: &Variant<'_>) -> [usize; 5] {
    let other_tags =
        sent.tags.iter().filter(|(name, tag)| expected.tags.get(*name).is_some_and(|own| own != *tag));
    let common =
        || sent.members.iter().filter_map(|(name, own)| Some((own[0], expected.members.get(name)?[0])));
    let children = common().chain(sent.keyword("items").zip(expected.keyword("items")));
    let is_unlike = |(own, other): &(&Json, &Json)| {
        let start = |schema: &Json, key: &str| schema[key].as_str().map(Fault::excerpt);
        ["type", "$ref"].into_iter().any(|key| start(own, key) != start(other, key))
    };
    [
        other_tags.count(),
        sent.members.len() + expected.members.len() - 2 * common().count(),
        expected.required.difference(&sent.required).count(),
        children.filter(is_unlike).count(),
        constraints::compare(kind, sent, expected).len(),
    ]
}

const LISTED_MAX: usize = 6;
/// The items of a tuple that are compared.
const POSITIONS: [&str; 10] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];
/// Lets the steps limit memory too.
const STEPS_PER_KEPT_SCHEMA: usize = 16;
