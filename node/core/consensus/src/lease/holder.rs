//! A node's state machine: measures demand, asks for leases, and sets the buckets of its budgets.

use std::time::Duration;

use graticule_gossip_core::{Generation, NodeName};
use graticule_node_routing::budget::{BudgetKey, Budgets, Census};
use graticule_node_shared::Moment;

use super::TTL;
use super::messages::{Answer, Ask, AskNumber, AskOutcome, Leases, ReignId};
use super::rules::{Rule, enforced};

mod account;
mod accounts;
mod clock_check;
mod discovery;
mod patience;
mod rate_estimate;
mod traffic;

use account::{Account, Circumstances};
use accounts::Accounts;
use clock_check::ClockCheck;
use discovery::Discovery;
use patience::Patience;

/// Holds the leases of one node. It is the only writer of the refills of that node's buckets.
///
/// Every `now` must have been read after the other arguments were received.
#[derive(Debug)]
pub struct Holder {
    accounts: Accounts,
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

/// An assumption of the protocol that does not hold, so that even strict budgets may be exceeded.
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
    /// How often [`sample`](Self::sample) must be called.
    pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

    /// Creates the holder of a process. Without a history there is no steward, and it spends equal shares.
    pub fn new(generation: Generation, has_history: bool) -> Self {
        Self {
            accounts: Accounts::default(),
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

    /// Does a part of the work of the first [`follow`](Self::follow), which takes long with many budgets. Returns
    /// whether all of it is done. Must be called only before that, and always with the same budgets.
    pub fn prepare(&mut self, budgets: &Budgets, now: Moment) -> bool {
        self.accounts.open_next(budgets, now)
    }

    /// Continues with the budgets of another policy, from the next sample on. Leases of removed budgets are
    /// dropped, and expire at the steward.
    pub fn follow(&mut self, budgets: &Budgets, now: Moment) {
        self.accounts.follow(budgets, now);
    }

    /// Takes the regions of the nodes with equal shares, for the next samples.
    pub fn set_census(&mut self, census: Census) {
        self.accounts.census = census;
    }

    /// Measures demand, and updates buckets and gauges. `nodes` is the number of equal shares.
    pub fn sample(&mut self, nodes: u32, now: Moment) {
        self.circumstances.nodes = nodes;
        self.accounts.sample(self.circumstances, now);
    }

    /// Returns the next ask with its recipient, one of the `voters`, if it is time for one. It replaces the
    /// ask in flight. Call this after each sample and each answer.
    pub fn poll_ask(&mut self, voters: &[NodeName], now: Moment) -> Option<(NodeName, Ask)> {
        let waited = now.since(self.last_ask_at);
        if self.in_flight.is_some() && waited >= self.patience.timeout() {
            self.patience.record_timeout();
            self.handle_failure(now);
        }
        if self.in_flight.is_some() || waited < ASK_INTERVAL_MIN || !self.needs_steward() {
            return None;
        }
        let recipient = self.discovery.recipient(voters, now)?;
        let listed = self.select(waited, now)?;
        Some((recipient, self.begin_ask(&listed, now)))
    }

    /// Returns the ask for the accounts at these positions, which is in flight from now on.
    fn begin_ask(&mut self, listed: &[usize], now: Moment) -> Ask {
        let is_whole = !enforced(Rule::WholeMeansAll) || self.covers_other_reigns(listed, now);
        let budgets: Vec<_> = listed.iter().filter_map(|at| self.accounts.at_mut(*at).list(now)).collect();
        self.number.sequence += 1;
        self.last_ask_at = now;
        self.in_flight = Some(budgets.iter().map(|listing| listing.key.clone()).collect());
        let is_leaving = self.phase == Phase::Leaving;
        Ask { number: self.number, reign: self.reign, is_whole, is_leaving, budgets }
    }

    /// Returns whether the accounts at these positions include all with a lease of another reign.
    fn covers_other_reigns(&self, listed: &[usize], now: Moment) -> bool {
        let is_unreported = |account: &&Account| account.holds_from_other_reign(self.reign, now);
        let reported = listed.iter().map(|at| self.accounts.at(*at)).filter(is_unreported).count();
        reported == self.accounts.in_use().map(|(_, account)| account).filter(is_unreported).count()
    }

    /// Returns the positions of the accounts to list, or `None` if no ask is due.
    fn select(&self, waited: Duration, now: Moment) -> Option<Vec<usize>> {
        if self.phase == Phase::Leaving {
            return Some(Vec::new());
        }
        let mut listed: Vec<_> =
            self.accounts.in_use().filter(|(_, account)| account.is_listed()).map(|(at, _)| at).collect();
        let horizon = now + self.patience.lead_time();
        let is_due = |at: &usize| self.accounts.at(*at).is_due(self.reign, horizon);
        // Without any budget to list, asks only keep this node in the list of holders.
        let interval = if listed.is_empty() { TTL / 2 } else { ASK_INTERVAL };
        if waited < interval && self.steward(now).is_some() && !listed.iter().any(is_due) {
            return None;
        }
        if listed.len() > FEW_BUDGETS {
            listed.retain(is_due);
            listed.sort_by_key(|at| self.accounts.at(*at).priority(horizon));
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
            AskOutcome::NotSteward(leader) => {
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
        let reign = self.reign;
        let circumstances = self.circumstances;
        for (key, grant) in listed.iter().zip(&leases.grants) {
            if let Some(account) = self.accounts.get_mut(key) {
                account.accept(*grant, reign, until);
                account.apply(circumstances, now);
            }
        }
        for key in &leases.outdated {
            if let Some(account) = self.accounts.get_mut(key) {
                account.mark_outdated();
            }
        }
        if self.phase == Phase::Leaving {
            self.phase = Phase::Left;
        }
    }

    /// Takes the reading of the steward's clock in the answer that has arrived at `now`.
    fn compare_clocks(&mut self, steward: Moment, now: Moment) {
        self.circumstances.clocks_agree = self.clocks.observe(self.last_ask_at..now, steward);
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

    /// Returns whether the node has fleet-wide budgets and a history, and has not returned its leases.
    pub fn needs_steward(&self) -> bool {
        self.circumstances.has_history && self.phase != Phase::Left && self.accounts.has_fleet_wide()
    }

    /// Returns the steward, if it has answered within the time of a lease.
    pub fn steward(&self, now: Moment) -> Option<&NodeName> {
        self.discovery.steward(now)
    }

    /// Returns the assumption that the last answer has shown to be false.
    pub fn violation(&self) -> Option<Violation> {
        self.violation
    }

    fn drop_leases(&mut self, now: Moment) {
        for account in self.accounts.in_use_mut() {
            account.drop_lease();
            account.apply(self.circumstances, now);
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
