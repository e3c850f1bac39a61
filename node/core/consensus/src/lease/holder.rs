//! A node's state machine: measures demand, asks for leases, and sets the buckets of its strict budgets.

use std::time::Duration;

use graticule_gossip_core::{Generation, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_routing::budget::{BudgetKey, Budgets};

use super::TTL;
use super::messages::{Answer, Ask, AskNumber, AskOutcome, Leases, ReignId};
use super::rules::{Rule, enforced};

mod account;
mod clock_check;
mod discovery;
mod patience;
mod rate_estimate;
mod traffic;

use account::{Account, Circumstances, Terms};
use clock_check::ClockCheck;
use discovery::Discovery;
use patience::Patience;

/// Holds the leases of one node. It is the only writer of the refills of that node's buckets.
///
/// Every `now` must have been read after the other arguments were received.
#[derive(Debug)]
pub struct Holder {
    /// One for each strict budget, ordered by key.
    accounts: Vec<Account>,
    /// A node with quotas stays a holder even without leases. The log then tells a node that is cut off among how
    /// many nodes the rest of a quota is divided, also after a restart.
    has_quotas: bool,
    circumstances: Circumstances,
    number: AskNumber,
    /// When the last ask was sent.
    last_ask_at: Moment,
    /// The budgets of the last ask, until it is answered or given up.
    in_flight: Option<Vec<BudgetKey>>,
    reign: Option<ReignId>,
    discovery: Discovery,
    patience: Patience,
    clocks: ClockCheck,
    violation: Option<Violation>,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    Leaving,
    Left,
}

/// An assumption of the protocol that does not hold, so that strict budgets may be exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// One of two clocks runs too fast or too slow, or has stopped for a while.
    #[error("the clocks of this node and the leader drift apart by more than 0.2 %")]
    ClockDrift,
    /// Two processes have the same name.
    #[error("another process, which has started later, uses the name of this node")]
    DuplicateName,
}

impl Holder {
    /// How often [`sample`](Self::sample) must be called, unless the holder [is idle](Self::is_idle).
    pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

    /// Creates the holder of a process. Without a history there is no leader, and it spends equal shares.
    pub fn new(generation: Generation, has_history: bool) -> Self {
        Self {
            accounts: Vec::new(),
            has_quotas: false,
            circumstances: Circumstances { nodes: 1, has_history, clocks_agree: true },
            number: AskNumber { generation: generation.0, sequence: 0 },
            last_ask_at: Moment::default(),
            in_flight: None,
            reign: None,
            discovery: Discovery::default(),
            patience: Patience::default(),
            clocks: ClockCheck::default(),
            violation: None,
            phase: Phase::Serving,
        }
    }

    /// Continues with the budgets of another policy, from the next sample on. Leases of removed budgets are
    /// dropped, and expire at the leader.
    pub fn follow(&mut self, budgets: &Budgets, now: Moment) {
        self.has_quotas = !budgets.quotas.is_empty();
        let mut before = std::mem::take(&mut self.accounts).into_iter().peekable();
        for limiter in budgets.strict() {
            while let Some(removed) = before.next_if(|account| *account.key() < limiter.key) {
                removed.close(now);
            }
            self.accounts.extend(match before.next_if(|account| *account.key() == limiter.key) {
                Some(account) => account.continue_with(limiter, now),
                None => Account::new(limiter, now),
            });
        }
        before.for_each(|removed| removed.close(now));
    }

    /// Measures demand, and updates buckets and gauges. `nodes` is the number of equal shares without a history.
    pub fn sample(&mut self, nodes: u32, now: Moment) {
        self.circumstances.nodes = nodes;
        for account in &mut self.accounts {
            account.sample(self.circumstances, now);
        }
    }

    /// Returns the next ask with its recipient, one of the `voters`, if it is time for one. It replaces the
    /// ask in flight. Call this after each sample and each answer.
    pub fn poll_ask(&mut self, voters: &[NodeName], now: Moment) -> Option<(NodeName, Ask)> {
        let waited = now.since(self.last_ask_at);
        if self.in_flight.is_some() && waited >= self.patience.timeout() {
            self.patience.record_timeout();
            self.handle_failure(now);
        }
        if self.in_flight.is_some() || waited < ASK_INTERVAL_MIN || !self.is_asking() {
            return None;
        }
        let recipient = self.discovery.recipient(voters, now)?;
        let listed = self.select(waited, now)?;
        Some((recipient, self.begin_ask(&listed, now)))
    }

    /// Returns the ask for the accounts at these positions, which is in flight from now on.
    fn begin_ask(&mut self, listed: &[usize], now: Moment) -> Ask {
        let is_whole = !enforced(Rule::WholeMeansAll) || self.covers_other_reigns(listed, now);
        let budgets: Vec<_> = listed.iter().map(|at| self.accounts[*at].list(self.reign, now)).collect();
        self.number.sequence += 1;
        self.last_ask_at = now;
        self.in_flight = Some(budgets.iter().map(|listing| listing.key.clone()).collect());
        let is_leaving = self.phase == Phase::Leaving;
        Ask { number: self.number, reign: self.reign, is_whole, is_leaving, budgets }
    }

    /// Returns whether the accounts at these positions include all with a lease of another reign.
    fn covers_other_reigns(&self, listed: &[usize], now: Moment) -> bool {
        let is_unreported = |account: &&Account| account.holds_from_other_reign(self.reign, now);
        let reported = listed.iter().map(|at| &self.accounts[*at]).filter(is_unreported).count();
        reported == self.accounts.iter().filter(is_unreported).count()
    }

    /// Returns the positions of the accounts to list, or `None` if no ask is due.
    fn select(&self, waited: Duration, now: Moment) -> Option<Vec<usize>> {
        if self.phase == Phase::Leaving {
            return Some(Vec::new());
        }
        let mut listed: Vec<_> = (0..self.accounts.len()).collect();
        let horizon = now + self.patience.lead_time();
        let is_due = |at: &usize| self.accounts[*at].is_due(self.reign, horizon);
        // Without any budget to list, asks only keep this node in the list of holders.
        let interval = if listed.is_empty() { TTL / 2 } else { ASK_INTERVAL };
        if waited < interval && self.discovery.leader(now).is_some() && !listed.iter().any(is_due) {
            return None;
        }
        if listed.len() > FEW_BUDGETS {
            listed.retain(is_due);
            listed.sort_by_key(|at| self.accounts[*at].priority(horizon));
            listed.truncate(Ask::BUDGETS_MAX);
        }
        Some(listed)
    }

    pub fn handle_answer(&mut self, answer: Answer, now: Moment) {
        if enforced(Rule::OnlyLastAnswer) && answer.number != self.number {
            return;
        }
        let Some(listed) = self.in_flight.take() else { return };
        let elapsed = now.since(self.last_ask_at);
        if matches!(answer.outcome, AskOutcome::Leases(_)) {
            self.patience.record_leases(elapsed);
        } else {
            self.patience.record_round_trip(elapsed);
        }
        match answer.outcome {
            AskOutcome::Leases(leases) => self.accept(&listed, &leases, now),
            AskOutcome::OtherReign(reign) => (self.reign, self.clocks) = (Some(reign), ClockCheck::default()),
            AskOutcome::NotLeader(leader) => {
                self.discovery.redirected(leader.and_then(|name| name.parse().ok()));
            }
            AskOutcome::Superseded => {
                self.violation = Some(Violation::DuplicateName);
                self.drop_leases(now);
            }
        }
    }

    fn accept(&mut self, listed: &[BudgetKey], leases: &Leases, now: Moment) {
        self.discovery.record_answer(now);
        self.compare_clocks(Moment::from_micros(leases.clock), now);
        let until = if enforced(Rule::LeaseRunsFromAsk) { self.last_ask_at } else { now } + TTL;
        let terms = Terms { reign: self.reign, decided_at: leases.clock, until };
        for (key, grant) in listed.iter().zip(&leases.grants) {
            if let Some(at) = self.position(key) {
                self.accounts[at].accept(*grant, terms, self.circumstances, now);
            }
        }
        for key in &leases.outdated {
            if let Some(at) = self.position(key) {
                self.accounts[at].mark_outdated();
            }
        }
        if self.phase == Phase::Leaving {
            self.phase = Phase::Left;
        }
    }

    /// Takes the reading of the leader's clock in the answer that has arrived at `now`.
    fn compare_clocks(&mut self, leader: Moment, now: Moment) {
        self.circumstances.clocks_agree = self.clocks.observe(self.last_ask_at..now, leader);
        self.violation = (!self.circumstances.clocks_agree).then_some(Violation::ClockDrift);
    }

    /// Gives up the ask in flight, if there is one.
    pub fn handle_failure(&mut self, now: Moment) {
        if self.in_flight.take().is_some() {
            self.discovery.failed(now);
        }
    }

    /// Drops all leases for good. The next ask reports this.
    pub fn leave(&mut self, now: Moment) {
        if self.phase == Phase::Serving {
            self.phase = Phase::Leaving;
            self.in_flight = None;
            self.drop_leases(now);
        }
    }

    /// Returns whether nothing is to be done until the next [`follow`](Self::follow).
    pub fn is_idle(&self) -> bool {
        self.accounts.is_empty() && !self.is_asking()
    }

    /// Returns whether the node has strict budgets and a history, and has not returned its leases.
    pub fn needs_leader(&self) -> bool {
        self.is_asking() && !self.accounts.is_empty()
    }

    /// Returns the leader if the node has strict budgets, and it has answered within the time of a lease.
    pub fn leader(&self, now: Moment) -> Option<&NodeName> {
        if self.accounts.is_empty() { None } else { self.discovery.leader(now) }
    }

    /// Returns the assumption that the last answer has shown to be false, if the node has strict budgets.
    pub fn violation(&self) -> Option<Violation> {
        if self.accounts.is_empty() { None } else { self.violation }
    }

    fn is_asking(&self) -> bool {
        self.circumstances.has_history
            && self.phase != Phase::Left
            && (self.has_quotas || !self.accounts.is_empty())
    }

    fn position(&self, key: &BudgetKey) -> Option<usize> {
        self.accounts.binary_search_by(|account| account.key().cmp(key)).ok()
    }

    fn drop_leases(&mut self, now: Moment) {
        for account in &mut self.accounts {
            account.drop_lease(self.circumstances, now);
        }
    }
}

/// The time between two asks while no budget is due.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
const ASK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Up to this number, all budgets are listed in every ask, which costs no further packet.
const FEW_BUDGETS: usize = 24;

#[cfg(test)]
mod tests;
