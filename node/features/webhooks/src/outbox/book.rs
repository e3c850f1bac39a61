//! A *book* is one tenant's part of a destination's outbox: the last state of each subject, and the events that wait to be sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_base::backoff::Backoff;
use graticule_node_base::utc::rfc_3339;
use graticule_node_config::config::EventType;
use graticule_node_consensus::history::{Catalogue, Timeline};
use graticule_node_policy::policy::{Digest, DocumentVersion};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fact::{Condition, Fact, Now, Owner, Standing, Subject, forget_consumer, hosts, open_requests};

/// The states and the waiting events of one tenant for one destination. It is saved as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Book {
    marks: BTreeMap<Subject, Mark>,
    /// The oldest first.
    events: Vec<Event>,
    #[serde(skip)]
    is_taken: bool,
    #[serde(skip)]
    is_unsaved: bool,
    /// The earliest time of its next turn.
    #[serde(skip)]
    not_before: Duration,
    /// The version of the tenant that its domains and requests were last compared with.
    #[serde(skip)]
    compared: Option<DocumentVersion>,
}

/// The last state of a subject.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Mark {
    condition: Condition,
    /// The number of its events so far.
    number: u32,
    keep_until_s: u64,
    /// Whether the subject is a request for access.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_request: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) subject: Subject,
    number: u32,
    condition: Condition,
    kind: String,
    noticed_s: u64,
    data: Value,
    attempts: u32,
    #[serde(skip)]
    due: Duration,
}

/// What another node with this destination knows about some subjects of an owner.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct PeerAnswer {
    /// Whether its attempts fail for a reason that another node may not have.
    pub(super) is_stuck: bool,
    pub(super) marks: BTreeMap<Subject, PeerMark>,
    /// Whether its name comes before this node's, so that it sends first.
    #[serde(skip)]
    pub(crate) goes_first: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct PeerMark {
    condition: Condition,
    number: u32,
    /// The number of its oldest event that waits.
    pending: Option<u32>,
}

impl Book {
    pub(super) fn is_changed_by(&self, fact: &Fact) -> bool {
        let mark = self.marks.get(&fact.subject);
        let condition = mark.map_or(Condition::Clear, |mark| mark.condition);
        if condition == fact.condition {
            return mark.is_some_and(|mark| mark.keep_until_s.saturating_add(RENEWAL_S) < fact.keep_until_s);
        }
        fact.only_after.is_none_or(|required| required == condition)
    }

    pub(super) fn has_room_for(&self, fact: &Fact, is_crowded: bool) -> bool {
        let mark = self.marks.get(&fact.subject);
        let is_event =
            fact.condition != Condition::Clear && mark.is_none_or(|mark| mark.condition != fact.condition);
        let events_max = if is_crowded { 1 } else { EVENTS_MAX };
        !is_event || self.events.len() < events_max && (mark.is_some() || self.marks.len() < MARKS_MAX)
    }

    /// Notes a fact. It becomes an event if it is new and `is_wanted`.
    pub(super) fn observe(&mut self, fact: &Fact, is_wanted: bool, now: Now) {
        let is_request = fact.kind == EventType::AccessRequested;
        let blank = Mark { condition: Condition::Clear, number: 0, keep_until_s: 0, is_request };
        let mark = self.marks.entry(fact.subject).or_insert(blank);
        let is_new = std::mem::replace(&mut mark.condition, fact.condition) != fact.condition;
        mark.keep_until_s = fact.keep_until_s;
        self.is_unsaved = true;
        // The fact may be older than the document of the last comparison.
        self.compared = None;
        if !is_new || fact.condition == Condition::Clear {
            return;
        }
        mark.number = mark.number.saturating_add(1);
        if is_wanted {
            self.events.push(Event {
                subject: fact.subject,
                number: mark.number,
                condition: fact.condition,
                kind: fact.kind.label().to_owned(),
                noticed_s: now.wall_s,
                data: fact.data.clone(),
                attempts: 0,
                due: now.elapsed,
            });
        }
    }

    /// Returns whether [`Book::prune`] would change anything.
    pub(super) fn is_outdated(&mut self, standing: Standing<'_>, now: Now) -> bool {
        let version = if let Standing::InForce(tenant) = standing { Some(tenant.version) } else { None };
        let is_compared = std::mem::replace(&mut self.compared, version) == version && version.is_some();
        let is_named = |event: &Event| !event.data["consumer"].is_null();
        self.marks.iter().any(|(subject, mark)| self.has_expired(*subject, mark, now))
            || self.events.iter().any(is_named) && !standing.may_name_consumers()
            || !is_compared && !self.removed_subjects(standing).is_empty()
    }

    pub(super) fn prune(&mut self, standing: Standing<'_>, now: Now) {
        self.is_unsaved = true;
        if matches!(standing, Standing::Gone) {
            self.marks.clear();
            self.events.clear();
        }
        // The number is kept for a while, so that a domain or request which returns gets new ids.
        for subject in self.removed_subjects(standing) {
            self.marks.entry(subject).and_modify(|mark| {
                mark.condition = Condition::Clear;
                mark.keep_until_s = now.wall_s + REMOVED_KEPT_S;
            });
        }
        // Developers can make any number of requests, whose marks must leave room for other events.
        let closed = self.marks.values().filter(|mark| mark.is_closed_request());
        let mut ends: Vec<_> = closed.map(|mark| mark.keep_until_s).collect();
        ends.sort_unstable();
        if let Some(end_s) = ends.iter().rev().nth(CLOSED_REQUESTS_MAX) {
            for mark in self.marks.values_mut() {
                if mark.is_closed_request() && mark.keep_until_s <= *end_s {
                    mark.keep_until_s = 0;
                }
            }
        }
        let mut marks = std::mem::take(&mut self.marks);
        marks.retain(|subject, mark| !self.has_expired(*subject, mark, now));
        self.marks = marks;
        if !standing.may_name_consumers() {
            for event in &mut self.events {
                forget_consumer(&mut event.data);
            }
        }
    }

    fn has_expired(&self, subject: Subject, mark: &Mark, now: Now) -> bool {
        mark.keep_until_s < now.passed_s && self.position(subject).is_none()
    }

    /// Returns the domains and open requests that the tenant no longer has.
    fn removed_subjects(&self, standing: Standing<'_>) -> Vec<Subject> {
        let present = self.marks.iter().filter(|(_, mark)| match mark.condition {
            Condition::Ready | Condition::Failing => true,
            Condition::Reached => mark.is_request,
            Condition::Clear => false,
        });
        let mut subjects: BTreeSet<_> = present.map(|(subject, _)| *subject).collect();
        if let Standing::InForce(tenant) = standing
            && !subjects.is_empty()
        {
            for host in hosts(tenant) {
                subjects.remove(&Subject::of_domain(host));
            }
            for (application, scope) in open_requests(tenant) {
                subjects.remove(&Subject::of_request(application, scope));
            }
        }
        subjects.into_iter().collect()
    }

    /// Begins a turn, and returns the subjects whose oldest events are due.
    pub(super) fn take(&mut self, now: Now) -> Vec<Subject> {
        self.is_taken = true;
        self.oldest()
            .filter(|event| event.due <= now.elapsed)
            .map(|event| event.subject)
            .take(TURN_EVENTS_MAX)
            .collect()
    }

    pub(super) fn release(&mut self, not_before: Duration) {
        self.is_taken = false;
        self.not_before = not_before;
    }

    pub(super) fn resume(&mut self) {
        for event in &mut self.events {
            event.due = Duration::ZERO;
        }
    }

    pub(super) fn settle(&mut self, subjects: &[Subject], answers: &[PeerAnswer], now: Now) -> Vec<Event> {
        let mut own = Vec::new();
        for subject in subjects {
            let Some(at) = self.position(*subject) else { continue };
            let theirs = || answers.iter().filter_map(|answer| answer.marks.get(subject));
            if let Some(latest) = theirs().max_by_key(|mark| mark.number) {
                self.catch_up(at, *latest);
            }
            let event = &mut self.events[at];
            let number = event.number;
            if theirs().any(|mark| mark.has_delivered(number)) {
                self.remove(*subject);
                continue;
            }
            let age_s = now.wall_s.abs_diff(event.noticed_s);
            let will_send = |answer: &PeerAnswer| {
                let has_it = answer.marks.get(subject).is_some_and(|mark| mark.pending.is_some());
                answer.goes_first && (age_s < TAKEOVER_S || has_it && !answer.is_stuck)
            };
            if answers.iter().any(will_send) {
                event.due = now.elapsed + Duration::from_secs((age_s / 4).clamp(1, TAKEOVER_S));
            } else {
                own.push(event.clone());
            }
        }
        own
    }

    /// Continues the numbers of a node that has seen more changes of a subject, so that both use the same id.
    fn catch_up(&mut self, at: usize, theirs: PeerMark) {
        let event = &mut self.events[at];
        let Some(mark) = self.marks.get_mut(&event.subject) else { return };
        let number = theirs.number.saturating_add((theirs.condition != event.condition).into());
        if event.attempts == 0 && event.number == mark.number && number > mark.number {
            event.number = number;
            mark.number = number;
            self.is_unsaved = true;
        }
    }

    /// Removes the oldest event of a subject.
    pub(super) fn remove(&mut self, subject: Subject) {
        if let Some(at) = self.position(subject) {
            self.events.remove(at);
            self.is_unsaved = true;
        }
    }

    /// Returns whether the oldest event of the subject is given up.
    pub(super) fn handle_failure(&mut self, subject: Subject, now: Now) -> bool {
        let Some(at) = self.position(subject) else { return false };
        let event = &mut self.events[at];
        let delay = match event.attempts {
            0..FREQUENT_ATTEMPTS_MAX => EVENT_BACKOFF.delay(event.attempts),
            _ => Duration::from_mins(10),
        };
        // The subject is a hash, which spreads the attempts of different events.
        event.due = now.elapsed + delay + delay * (subject.0 % 25) as u32 / 100;
        event.attempts = event.attempts.saturating_add(1);
        self.is_unsaved |= event.attempts.is_power_of_two();
        let is_abandoned =
            event.attempts >= ATTEMPTS_MIN && now.passed_s >= event.noticed_s.saturating_add(AGE_S_MAX);
        if is_abandoned {
            self.remove(subject);
        }
        is_abandoned
    }

    pub(super) fn marks_of(&self, subjects: &[Subject]) -> BTreeMap<Subject, PeerMark> {
        let known = |subject: &Subject| {
            let Mark { condition, number, .. } = *self.marks.get(subject)?;
            let pending = self.position(*subject).map(|at| self.events[at].number);
            Some((*subject, PeerMark { condition, number, pending }))
        };
        subjects.iter().filter_map(known).collect()
    }

    /// Returns when its next turn is due; `None` during a turn, and without events.
    pub(super) fn due(&self) -> Option<Duration> {
        let due = self.oldest().map(|event| event.due).min()?;
        (!self.is_taken).then_some(due.max(self.not_before))
    }

    pub(super) fn pending(&self) -> usize {
        self.events.len()
    }

    pub(super) fn tried(&self) -> usize {
        self.events.iter().filter(|event| event.attempts > 0).count()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty() && self.events.is_empty()
    }

    pub(super) fn take_unsaved(&mut self) -> bool {
        std::mem::take(&mut self.is_unsaved)
    }

    /// Returns the oldest event of each subject. The others wait for it, so that they arrive in order.
    fn oldest(&self) -> impl Iterator<Item = &Event> {
        let mut seen = BTreeSet::new();
        self.events.iter().filter(move |event| seen.insert(event.subject))
    }

    fn position(&self, subject: Subject) -> Option<usize> {
        self.events.iter().position(|event| event.subject == subject)
    }
}

impl Mark {
    fn is_closed_request(&self) -> bool {
        self.is_request && self.condition == Condition::Clear
    }
}

impl PeerMark {
    fn has_delivered(self, number: u32) -> bool {
        self.number >= number && self.pending.is_none_or(|oldest| oldest > number)
    }
}

impl Event {
    /// Returns the `webhook-id`, which every node derives from the same facts.
    pub(crate) fn id(&self, owner: &Owner) -> String {
        let life = owner.life.as_deref().unwrap_or_default();
        Self::id_from(&format!("{}@{life} {} {} {}", owner.tenant, self.kind, self.subject.0, self.number))
    }

    /// Like [`id`](Self::id), also for a rebuilt fleet. That counts the events of domains from 1 again, so a receiver would
    /// drop new ones. Other subjects name the fact itself, which must keep its id.
    pub(crate) fn id_in(&self, owner: &Owner, catalogue: Option<&Catalogue>) -> String {
        match catalogue {
            Some(catalogue) if catalogue.is_rebuilt() && self.condition != Condition::Reached => {
                let Timeline { history, recovered_ms, .. } = Timeline::of(catalogue);
                Self::id_from(&format!("{} {history} {recovered_ms}", self.id(owner)))
            }
            _ => self.id(owner),
        }
    }

    pub(crate) fn id_from(name: &str) -> String {
        let [high, low] = [0, 1].map(|half| Digest::of(format!("{half} {name}")).prefix());
        format!("evt_{high:016x}{low:016x}")
    }

    pub(crate) fn body(mut self, may_name_consumers: bool) -> String {
        if !may_name_consumers {
            forget_consumer(&mut self.data);
        }
        Self::body_from(&self.kind, self.noticed_s, &self.data)
    }

    pub(crate) fn body_from(kind: &str, noticed_s: u64, data: &Value) -> String {
        json!({ "type": kind, "timestamp": rfc_3339(noticed_s), "data": data }).to_string()
    }
}

/// The maximum numbers of a tenant's waiting events, and of its subjects.
pub(super) const EVENTS_MAX: usize = 100;
const MARKS_MAX: usize = 50_000;
const CLOSED_REQUESTS_MAX: usize = 5_000;
const TURN_EVENTS_MAX: usize = 8;
/// How long a node leaves an event to one that goes first, before it looks whether that one can deliver it.
const TAKEOVER_S: u64 = 10;
const FREQUENT_ATTEMPTS_MAX: u32 = 60;
const EVENT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
/// An event is given up when it has both this age and this number of attempts.
const AGE_S_MAX: u64 = 7 * 86_400;
const ATTEMPTS_MIN: u32 = 16;
const REMOVED_KEPT_S: u64 = 400 * 86_400;
/// The time of a mark is moved in steps of this length, because each one is saved.
const RENEWAL_S: u64 = 7 * 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_events_of_domains_get_new_ids_after_a_rebuild() {
        let owner = Owner::default();
        let [lost, rebuilt] =
            [1, Catalogue::REBUILT_INDEX_MIN].map(|index| Catalogue::found(7, Vec::new(), index, 0));
        for (condition, is_kept) in [("reached", true), ("ready", false), ("failing", false)] {
            let saved = json!({
                "subject": 1, "number": 1, "condition": condition, "kind": "", "noticed_s": 0, "data": null, "attempts": 0
            });
            let event: Event = serde_json::from_value(saved).unwrap();
            assert_eq!(event.id_in(&owner, Some(&lost)), event.id(&owner));
            assert_eq!(event.id_in(&owner, Some(&rebuilt)) == event.id(&owner), is_kept, "{condition}");
        }
    }
}
