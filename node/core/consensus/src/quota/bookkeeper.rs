//! A node's state machine: keeps an account for each quota in use, reports to the leader, and fills the tallies.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{Generation, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_routing::budget::Census;
use graticule_node_routing::quota::{Shortage, Tally};

use super::messages::{Answer, Call, Grants, Listing, Report, ReportNumber};
use super::{CUT_OFF_TIME, IDLE_TIME, sweep_length, take_turn};
use crate::codec;
use crate::count::{Count, CountKey};
use crate::history::{Catalogue, Erasures};

mod account;

use account::{Account, Figures, Supply};

/// Keeps the accounts of one node. It is the only one to add to that node's tallies.
#[derive(Debug)]
pub struct Bookkeeper {
    node: NodeName,
    accounts: BTreeMap<CountKey, Account>,
    /// The accounts that requests wait for.
    wanted: BTreeSet<CountKey>,
    unsaved: BTreeSet<CountKey>,
    agenda: Agenda,
    contact: Contact,
    /// When the leader has last answered with grants, or this node has begun to need it.
    served_at: Moment,
    /// The number of nodes in that answer.
    nodes: u32,
    /// Where the search for idle accounts continues.
    swept: Bound<CountKey>,
    has_news: bool,
    is_leaving: bool,
}

/// What the next reports have to say.
#[derive(Debug)]
struct Agenda {
    number: ReportNumber,
    session: Option<u64>,
    /// The accounts that somebody waits for, and the others that have changed.
    urgent: BTreeSet<CountKey>,
    changed: BTreeSet<CountKey>,
    /// Where each of the two continues, so that all accounts get their turn.
    turns: [Bound<CountKey>; 2],
    /// Where the listing of all accounts continues; `None` if it is complete.
    unlisted: Option<Bound<CountKey>>,
    in_flight: Option<InFlight>,
    sent_at: Moment,
    has_failed: bool,
}

#[derive(Debug)]
struct InFlight {
    listings: Vec<Listing>,
    /// The value of [`Agenda::unlisted`] once the report has arrived.
    unlisted: Option<Bound<CountKey>>,
}

/// A node's contact with the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Contact {
    /// It needs none, because it has no quotas or no history.
    #[default]
    Needless,
    /// It has just begun to look for one.
    Sought,
    Established,
    /// It spends equal shares of what was left.
    Lost,
}

/// The inputs of the bookkeeper from the rest of the node: the catalogue, the size of the fleet, and the time.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings<'a> {
    /// `None` if the fleet has no history.
    pub catalogue: Option<&'a Catalogue>,
    /// Whether a document in force has a quota.
    pub has_quotas: bool,
    /// The number of equal shares, and which of them is this node's.
    pub nodes: u32,
    pub position: u32,
    /// The regions of those nodes, and of the ones before this node; `None` if all quotas count requests.
    pub census: Option<&'a [Census; 2]>,
    pub now: Moment,
    /// The time of the fleet in seconds since 1970.
    pub now_s: u64,
    /// The time by which accounts are deleted. It is earlier while clocks may return to it.
    pub passed_s: u64,
}

/// The key of an account on disk, and its value unless it is to be removed.
pub type SavedAccount = (Vec<u8>, Option<Vec<u8>>);

impl Bookkeeper {
    /// How often [`handle_timeout`](Self::handle_timeout) must be called, after all used tallies were attended to.
    pub const TICK: Duration = Duration::from_millis(50);
    /// How long the caller waits for an answer.
    pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

    /// Creates the bookkeeper of a process from what earlier ones have saved. Damaged accounts are left out.
    pub fn new(node: NodeName, generation: Generation, saved: &[(Vec<u8>, Vec<u8>)], now: Moment) -> Self {
        let restore = |(key, figures): &(Vec<u8>, Vec<u8>)| {
            Some((codec::decode(key).ok()?, Account::new(codec::decode(figures).ok()?, now)))
        };
        Self {
            node,
            accounts: saved.iter().filter_map(restore).collect(),
            wanted: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            agenda: Agenda {
                number: ReportNumber { generation: generation.0, sequence: 0 },
                session: None,
                urgent: BTreeSet::new(),
                changed: BTreeSet::new(),
                turns: [Bound::Unbounded, Bound::Unbounded],
                unlisted: Some(Bound::Unbounded),
                in_flight: None,
                sent_at: Moment::default(),
                has_failed: false,
            },
            contact: Contact::Needless,
            served_at: now,
            nodes: 1,
            swept: Bound::Unbounded,
            has_news: false,
            is_leaving: false,
        }
    }

    /// Looks after a tally that a request has used, was refused by, or waits for.
    pub fn attend(&mut self, tally: &Arc<Tally>, surroundings: &Surroundings<'_>) {
        tally.dequeue();
        let key = CountKey::of(tally, surroundings.now_s);
        let end_s = tally.schedule().end_s(key.window());
        if ![0, end_s].contains(&tally.until_s())
            && let Some(former) = self.accounts.get_mut(&CountKey::of(tally, tally.until_s() - 1))
            && former.is_bound_to(tally)
        {
            former.release();
        }
        let account = self.open(&key, surroundings);
        account.used_at = surroundings.now;
        if !account.is_bound_to(tally) {
            // Requests that began before a change of the limit still use the former tally.
            if account.tally().is_none() || tally.wanted() > 0 || !account.is_wanted() {
                account.bind(Some(Arc::clone(tally)));
            } else {
                account.collect(tally);
            }
        }
        let refunds = tally.take_refunds(end_s);
        account.refund(refunds);
        self.supply(&key, surroundings);
        let Some(account) = self.accounts.get(&key) else { return };
        let (listed_spent, listed_at) = account.listed;
        let unlisted = account.spent().saturating_sub(listed_spent).saturating_add(refunds);
        if unlisted > 0 {
            self.unsaved.insert(key.clone());
        }
        // The allowance may have arrived just before the request began to wait.
        self.has_news |=
            tally.wanted() > 0 && tally.check(tally.step(), surroundings.now_s) != Err(Shortage::Pending);
        if surroundings.catalogue.is_none() {
            return;
        }
        if account.is_wanted() {
            self.wanted.insert(key.clone());
        }
        // At this pace, the allowance ends before the next regular report is answered.
        let is_running_out = unlisted > tally.balance().max(0).unsigned_abs() / 2;
        if is_running_out || lacks_allowance(account, surroundings) {
            self.agenda.urgent.insert(key);
        } else if unlisted > 0 || surroundings.now.since(listed_at) >= REFRESH_INTERVAL {
            self.agenda.changed.insert(key);
        }
    }

    /// Notices the loss of the leader, asks again for waiting requests, and closes idle accounts.
    pub fn handle_timeout(&mut self, surroundings: &Surroundings<'_>) {
        let needs_leader = surroundings.catalogue.is_some() && surroundings.has_quotas;
        self.contact = match self.contact {
            _ if !needs_leader => Contact::Needless,
            Contact::Needless => {
                self.served_at = surroundings.now;
                Contact::Sought
            }
            _ if surroundings.now.since(self.served_at) >= CUT_OFF_TIME => Contact::Lost,
            contact => contact,
        };
        self.wanted.retain(|key| self.accounts.get(key).is_some_and(Account::is_wanted));
        for key in self.wanted.clone() {
            self.supply(&key, surroundings);
            if self.accounts.get(&key).is_some_and(|account| lacks_allowance(account, surroundings)) {
                self.agenda.urgent.insert(key);
            }
        }
        self.sweep(surroundings);
    }

    /// Returns when the next report is due, unless one is in flight or there is nobody to report to.
    pub fn report_due(&self) -> Option<Moment> {
        let agenda = &self.agenda;
        let is_pressing =
            !agenda.urgent.is_empty() || agenda.unlisted.is_some() || agenda.changed.len() >= Call::KEYS_MAX;
        let interval = match (is_pressing, agenda.has_failed) {
            (true, false) => REPORT_INTERVAL_MIN,
            (true, true) => Self::TICK,
            (false, _) => REPORT_INTERVAL,
        };
        let has_left = self.is_leaving && agenda.unlisted.is_none();
        (agenda.in_flight.is_none() && self.contact != Contact::Needless && !has_left)
            .then(|| agenda.sent_at + interval)
    }

    /// Returns the next report for the leader, if it is due. The caller passes exactly one answer to
    /// [`handle_answer`](Self::handle_answer), which is [`Answer::Unavailable`] if none arrives.
    pub fn poll_report(&mut self, now: Moment) -> Option<Report> {
        self.report_due().filter(|due| *due <= now)?;
        let agenda = &mut self.agenda;
        let mut keys = BTreeSet::new();
        let mut unlisted = agenda.unlisted.clone();
        if agenda.session.is_some() {
            let room = if unlisted.is_some() { Call::KEYS_MAX / 2 } else { Call::KEYS_MAX };
            for (set, turn) in [&mut agenda.urgent, &mut agenda.changed].into_iter().zip(&mut agenda.turns) {
                keys.extend(take_turn(set, turn, room - keys.len()));
            }
            if let Some(from) = unlisted.take() {
                let mut rest = self.accounts.range((from, Bound::Unbounded)).map(|(key, _)| key.clone());
                keys.extend(rest.by_ref().take(Call::KEYS_MAX - keys.len()));
                unlisted = rest.next().map(Bound::Included);
            }
        }
        // What was spent since the last look at a tally is saved when it is listed.
        self.unsaved.extend(
            keys.iter().filter(|key| self.accounts.get(*key).is_some_and(Account::has_unlisted)).cloned(),
        );
        let listings: Vec<_> =
            keys.iter().filter_map(|key| Some(self.accounts.get_mut(key)?.list(key, now))).collect();
        agenda.number.sequence += 1;
        agenda.sent_at = now;
        let is_complete = unlisted.is_none();
        agenda.in_flight = Some(InFlight { listings: listings.clone(), unlisted });
        Some(Report {
            number: agenda.number,
            session: agenda.session,
            is_complete,
            is_leaving: self.is_leaving,
            listings,
        })
    }

    pub fn handle_answer(&mut self, answer: Answer, surroundings: &Surroundings<'_>) {
        let Some(InFlight { listings, unlisted }) = self.agenda.in_flight.take() else { return };
        self.agenda.has_failed = !matches!(answer, Answer::Begin(_) | Answer::Grants(_));
        match answer {
            Answer::Grants(grants) => {
                self.agenda.unlisted = unlisted;
                self.accept(&listings, grants, surroundings);
            }
            Answer::Frozen => {
                self.agenda.unlisted = unlisted;
                self.agenda.has_failed = self.agenda.unlisted.is_none();
            }
            Answer::Begin(session) => {
                self.agenda.session = Some(session);
                self.agenda.unlisted = Some(Bound::Unbounded);
            }
            Answer::Unavailable | Answer::Used(_) => {
                self.agenda.changed.extend(listings.into_iter().map(|listing| listing.key));
            }
        }
    }

    fn accept(&mut self, listings: &[Listing], grants: Grants, surroundings: &Surroundings<'_>) {
        if self.contact == Contact::Lost {
            // The leader has to replace the shares that this node has taken.
            self.agenda.unlisted = Some(Bound::Unbounded);
        }
        self.contact = Contact::Established;
        self.served_at = surroundings.now;
        self.nodes = grants.nodes;
        for (listing, grant) in listings.iter().zip(grants.grants) {
            let Some(account) = self.accounts.get_mut(&listing.key) else { continue };
            let before = account.figures();
            account.accept(listing, grant);
            self.has_news |= account.is_wanted();
            if account.figures() != before {
                self.unsaved.insert(listing.key.clone());
            }
            self.supply(&listing.key, surroundings);
        }
        for recall in grants.recalls {
            self.open(&recall.key, surroundings).recall(recall.tight_limit);
            self.supply(&recall.key, surroundings);
            self.agenda.urgent.insert(recall.key);
        }
    }

    /// Gives up all allowances for good, and reports every account once more. The caller drops the report in flight.
    pub fn leave(&mut self) {
        self.is_leaving = true;
        let dropped = self.agenda.in_flight.take().into_iter().flat_map(|report| report.listings);
        self.agenda.changed.extend(dropped.map(|listing| listing.key));
        self.agenda.unlisted = Some(Bound::Unbounded);
        for (key, account) in self.accounts.iter_mut().filter(|(_, account)| account.tally().is_some()) {
            self.has_news |= account.supply(key, Supply::Nothing);
            self.unsaved.insert(key.clone());
        }
    }

    /// Returns whether a node that leaves has nothing more to wait for: the log has its counts, or cannot get them.
    pub fn has_left(&self, surroundings: &Surroundings<'_>) -> bool {
        let Some(catalogue) = surroundings.catalogue.filter(|_| self.contact == Contact::Established) else {
            return true;
        };
        let is_logged = |(key, account): (&CountKey, &Account)| {
            key.window().latest_end_s() <= surroundings.now_s
                || account.is_logged(catalogue.count(key), &self.node)
        };
        self.agenda.unlisted.is_none() && self.accounts.iter().all(is_logged)
    }

    pub fn contact(&self) -> Contact {
        self.contact
    }

    /// Returns whether waiting requests should look at their tallies again, since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns up to `count` of the accounts that have changed since they were last returned.
    pub fn take_unsaved(&mut self, count: usize) -> Vec<SavedAccount> {
        let keys = std::iter::from_fn(|| self.unsaved.pop_first()).take(count);
        let figures =
            |key: &CountKey| self.accounts.get(key).map(|account| codec::encode(&account.figures()));
        keys.map(|key| (codec::encode(&key), figures(&key))).collect()
    }

    /// Returns whether the key of a saved account is that of an erased tenant.
    pub fn is_erased(key: &[u8], erasures: &Erasures) -> bool {
        !erasures.is_empty()
            && codec::decode::<CountKey>(key).is_ok_and(|key| erasures.covers_count(&key.name))
    }

    /// Returns what is used of a count, as far as this node knows. Without a history, that is its own part.
    pub fn used(&self, key: &CountKey, surroundings: &Surroundings<'_>) -> u64 {
        let logged = surroundings.catalogue.and_then(|catalogue| catalogue.count(key));
        self.accounts.get(key).map_or(0, Account::used).max(logged.map_or(0, Count::used))
    }

    /// Forgives this node's part of a count, in a fleet without a history.
    pub fn reset(&mut self, key: &CountKey, surroundings: &Surroundings<'_>) {
        if let Some(account) = self.accounts.get_mut(key) {
            account.reset();
            self.unsaved.insert(key.clone());
            self.supply(key, surroundings);
        }
    }

    /// Returns an account. A new one continues what the log has.
    fn open(&mut self, key: &CountKey, surroundings: &Surroundings<'_>) -> &mut Account {
        let account = self.accounts.entry(key.clone());
        let account = account.or_insert_with(|| Account::new(Figures::default(), surroundings.now));
        if account.tally().is_none()
            && let Some(count) = surroundings.catalogue.and_then(|catalogue| catalogue.count(key))
        {
            account.learn(count, &self.node);
        }
        account
    }

    fn supply(&mut self, key: &CountKey, surroundings: &Surroundings<'_>) {
        let Some(account) = self.accounts.get_mut(key) else { return };
        let regions = account.tally().and_then(|tally| tally.regions.as_deref());
        let [outsiders, outsiders_before] =
            surroundings.census.map_or([0; 2], |both| both.each_ref().map(|census| census.outside(regions)));
        let charging = |nodes: u64| nodes.saturating_sub(outsiders.into()).max(1);
        let nodes = surroundings.nodes.max(1).into();
        let known_nodes = u64::from(self.nodes).max(nodes);
        let supply = match surroundings.catalogue {
            _ if self.is_leaving => Supply::Nothing,
            None => Supply::Share {
                position: surroundings.position.saturating_sub(outsiders_before).into(),
                nodes: charging(nodes),
            },
            Some(catalogue) if self.contact == Contact::Lost => {
                // The share is fixed when it is taken, or what this node reports would enlarge it.
                if !account.tally().is_some_and(|tally| tally.is_cut_off())
                    && let Some(count) = catalogue.count(key)
                {
                    account.learn(count, &self.node);
                }
                Supply::Remainder { nodes: charging(known_nodes) }
            }
            Some(_) => Supply::Leader { nodes: known_nodes },
        };
        self.has_news |= account.supply(key, supply) && account.is_wanted();
    }

    /// Returns the allowances of some idle accounts, and drops those that are past, erased or in the log.
    fn sweep(&mut self, surroundings: &Surroundings<'_>) {
        let mut obsolete = Vec::new();
        let from = std::mem::replace(&mut self.swept, Bound::Unbounded);
        let length = sweep_length(self.accounts.len());
        for (key, account) in self.accounts.range_mut((from, Bound::Unbounded)).take(length) {
            self.swept = Bound::Excluded(key.clone());
            if surroundings.catalogue.is_some_and(|catalogue| catalogue.erasures().covers_count(&key.name)) {
                obsolete.push(key.clone());
                continue;
            }
            let is_idle = surroundings.now.since(account.used_at) >= IDLE_TIME;
            let Some(catalogue) =
                surroundings.catalogue.filter(|_| is_idle && !key.is_past(surroundings.passed_s))
            else {
                obsolete.extend(key.is_past(surroundings.passed_s).then(|| key.clone()));
                continue;
            };
            if account.tally().is_some() {
                account.bind(None);
                account.used_at = surroundings.now;
                self.agenda.changed.insert(key.clone());
            } else if self.contact != Contact::Lost && account.is_logged(catalogue.count(key), &self.node) {
                obsolete.push(key.clone());
            }
        }
        for key in obsolete {
            if let Some(mut account) = self.accounts.remove(&key) {
                account.release();
            }
            self.agenda.urgent.remove(&key);
            self.agenda.changed.remove(&key);
            self.unsaved.insert(key);
        }
    }
}

/// Returns whether requests wait for more than the account has, and the leader may have it.
fn lacks_allowance(account: &Account, surroundings: &Surroundings<'_>) -> bool {
    account
        .tally()
        .is_some_and(|tally| tally.wanted() > 0 && tally.check(tally.wanted(), surroundings.now_s).is_err())
}

/// The time between two reports while nobody waits. Empty ones fetch recalls.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL_MIN: Duration = Duration::from_millis(2);
/// How often an account is listed that only refuses requests.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use graticule_node_base::calendar::Period;
    use graticule_node_routing::quota::CountName;

    use super::*;

    fn alone(now_s: u64) -> Surroundings<'static> {
        let now = Moment::from_millis(now_s * 1_000);
        Surroundings {
            catalogue: None,
            has_quotas: true,
            nodes: 1,
            position: 0,
            census: None,
            now,
            now_s,
            passed_s: now_s,
        }
    }

    #[test]
    fn excess_of_a_shadow_quota_does_not_count_in_the_next_window() {
        let mut bookkeeper = Bookkeeper::new("n".parse().unwrap(), Generation(1), &[], Moment::default());
        let tally = Arc::new(Tally::new(CountName::new("acme", "all", None), 10, Period::Minute));
        for (now_s, amount, used) in [(1, 25, 25), (2, 5, 30), (61, 1, 1)] {
            tally.charge(amount);
            bookkeeper.attend(&tally, &alone(now_s));
            assert_eq!(bookkeeper.used(&CountKey::of(&tally, now_s), &alone(now_s)), used);
        }
        assert_eq!(tally.remaining(61), Some(9));
    }

    #[test]
    fn refund_makes_room_for_one_request_also_after_a_restart() {
        let mut bookkeeper = Bookkeeper::new("n".parse().unwrap(), Generation(1), &[], Moment::default());
        let new_tally = || Arc::new(Tally::new(CountName::new("acme", "all", None), 10, Period::Minute));
        let admit = |bookkeeper: &mut Bookkeeper, tally: &Arc<Tally>| {
            bookkeeper.attend(tally, &alone(1));
            (0..20).filter(|_| tally.take(1, 1).is_ok()).count()
        };
        let tally = new_tally();
        assert_eq!(admit(&mut bookkeeper, &tally), 10);
        (0..3).for_each(|_| tally.refund(1));
        bookkeeper.attend(&tally, &alone(1));
        assert_eq!(bookkeeper.used(&CountKey::of(&tally, 1), &alone(1)), 7);
        let saved = bookkeeper.take_unsaved(9).into_iter().map(|(key, figures)| (key, figures.unwrap()));
        let saved: Vec<_> = saved.collect();
        let mut restarted = Bookkeeper::new("n".parse().unwrap(), Generation(2), &saved, Moment::default());
        assert_eq!(admit(&mut restarted, &new_tally()), 3);
    }

    #[test]
    fn period_that_returns_after_a_jump_of_the_clock_continues_its_count() {
        let mut bookkeeper = Bookkeeper::new("n".parse().unwrap(), Generation(1), &[], Moment::default());
        let tally = Arc::new(Tally::new(CountName::new("acme", "all", None), 10, Period::Minute));
        let admitted = [1, 6_000, 2, 6_001, 3].map(|now_s| {
            let surroundings = Surroundings { now_s, ..alone(1) };
            bookkeeper.attend(&tally, &surroundings);
            let admitted = (0..7).filter(|_| tally.take(1, now_s).is_ok()).count();
            bookkeeper.handle_timeout(&surroundings);
            bookkeeper.handle_timeout(&surroundings);
            admitted
        });
        assert_eq!(admitted, [7, 7, 3, 3, 0]);
    }

    #[test]
    fn equal_shares_leave_out_the_regions_that_never_charge_a_quota() {
        let [eu, us] = [0, 1].map(|at| graticule_node_base::RegionIndex::new(at).unwrap());
        let nodes = [us, us, eu, us, eu];
        let shares = [2, 4].map(|position| {
            let mut bookkeeper = Bookkeeper::new("n".parse().unwrap(), Generation(1), &[], Moment::default());
            let mut tally = Tally::new(CountName::new("acme", "all:tokens", None), 101, Period::Minute);
            tally.regions = Some(Arc::new([eu].into_iter().collect()));
            let tally = Arc::new(tally);
            let census = [5, position as usize].map(|count| nodes.into_iter().take(count).collect());
            bookkeeper
                .attend(&tally, &Surroundings { nodes: 5, position, census: Some(&census), ..alone(1) });
            tally.balance()
        });
        assert_eq!(shares, [51, 50]);
    }
}
