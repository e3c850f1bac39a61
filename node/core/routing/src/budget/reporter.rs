//! Turns what requests have changed at this node into reports for other nodes. Its work follows the requests, so a budget
//! without any costs nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::task::{Context, Poll};

use graticule_node_atomics::{Moment, Spending, Urgency};
use graticule_node_base::{RegionIndex, RegionSet};

use super::Budgets;
use super::key::BudgetKey;
use super::limiter::{Audience, Change, Limiter, NodeWide, Peers};
use super::report::{BudgetReport, Report, Spent};
use super::spending::Account;

/// The one reader of a node's changes.
#[derive(Debug)]
pub struct Reporter {
    node: Arc<NodeWide>,
    /// The budgets that have requests in flight.
    in_flight: BTreeMap<BudgetKey, InFlight>,
    /// Those of them that have more than was reported.
    rising: BTreeSet<BudgetKey>,
}

/// The requests in flight of one budget.
///
/// Only those count that have lasted for the time that a report takes. Counts of shorter ones would be outdated when they
/// arrive, and add up to more than a client ever had in flight at once.
#[derive(Debug)]
struct InFlight {
    limiter: Arc<Limiter>,
    reported: u32,
    /// Since when there are more than that, and the lowest number since.
    rise: Option<(Moment, u32)>,
}

/// What is to be reported at one time.
#[derive(Debug)]
pub struct Batch {
    since: Moment,
    /// Each with the regions that get it; `None` for all.
    budgets: Vec<(BudgetReport, Option<RegionSet>)>,
}

impl Reporter {
    /// Creates the reporter for these budgets, and for all that follow them.
    pub fn new(budgets: &Budgets) -> Self {
        Self { node: Arc::clone(&budgets.node), in_flight: BTreeMap::new(), rising: BTreeSet::new() }
    }

    pub fn set_peers(&self, peers: Peers) {
        self.node.set_peers(peers);
    }

    /// Is ready if [`collect`](Self::collect) has work.
    pub fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        self.node.reporter.register(context.waker());
        if self.node.changes.is_empty() && self.rising.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Returns whether so many changes wait that they should be collected without a pause.
    pub fn has_backlog(&self) -> bool {
        self.node.changes.len() >= Report::ENTRIES_MAX / 2
    }

    /// Handles the next changes. `budgets` must be the current ones of this node, which is in region `here`.
    pub fn collect(&mut self, budgets: &Budgets, here: RegionIndex, now: Moment) -> Batch {
        let mut batch = Batch { since: now, budgets: Vec::new() };
        let mut positions = BTreeMap::new();
        let mut changed = std::mem::take(&mut self.rising);
        for change in std::iter::from_fn(|| self.node.changes.pop()).take(Report::ENTRIES_MAX) {
            match change {
                Change::Meter(limiter) => {
                    limiter.meter.is_queued.swap(false, AcqRel);
                    limiter.meter.sample(now);
                    if limiter.meter.in_flight.is_some() {
                        changed.insert(limiter.key.clone());
                        let new = InFlight { limiter: Arc::clone(&limiter), reported: 0, rise: None };
                        self.in_flight.entry(limiter.key.clone()).or_insert(new).limiter = limiter.clone();
                    }
                }
                Change::Bucket { limiter, client, audience, at } => {
                    limiter.usage.queued.fetch_sub(1, Relaxed);
                    let Some(buckets) = limiter.buckets() else { continue };
                    let account = Account { limiter: &limiter, buckets, client, now };
                    let Some(spent) = take_due(account) else { continue };
                    let regions = match audience {
                        Audience::All => None,
                        Audience::Recording(regions, hash) if hash == budgets.regions_hash => Some(regions),
                        Audience::Recording(..) => continue,
                    };
                    // A refund does not know its time.
                    batch.since = if spent.tokens > 0 { batch.since.min(at) } else { batch.since };
                    let position = positions.entry(buckets.number).or_insert(usize::MAX);
                    if batch.budgets.get(*position).is_none_or(|(_, of_others)| *of_others != regions) {
                        *position = batch.budgets.len();
                        let report = BudgetReport { version: buckets.version, ..empty_report(&limiter.key) };
                        batch.budgets.push((report, regions));
                    }
                    let (report, _) = &mut batch.budgets[*position];
                    report.spent.push(spent);
                    // A flooded bucket never fills, so a node that has missed something needs its level.
                    if spent.refused > 0 {
                        report.levels.extend(account.level_for_peers());
                    }
                    if regions.is_some_and(|regions| !regions.contains(here)) {
                        report.asks_for_levels = Some(true);
                        account.mark_approximate();
                    }
                }
            }
        }
        for key in changed {
            batch.budgets.extend(self.follow_in_flight(key, now).map(|report| (report, None)));
        }
        batch
    }

    /// Returns the reports with which a stream to a peer begins. They have all requests in flight.
    pub fn opening(&self, follows_gap: bool, now: Moment) -> Vec<Report> {
        let counts = self.in_flight.iter().filter(|(_, count)| count.reported > 0);
        let counts =
            counts.map(|(key, count)| BudgetReport { in_flight: Some(count.reported), ..empty_report(key) });
        let first = Report { follows_gap, ..Self::sign_of_life(now) };
        [first].into_iter().chain(Report::split(now.as_micros(), counts)).collect()
    }

    /// Returns whether peers count requests in flight at this node, for which they need signs of life.
    pub fn has_reported_in_flight(&self) -> bool {
        self.in_flight.values().any(|count| count.reported > 0)
    }

    pub fn sign_of_life(now: Moment) -> Report {
        Report { since: now.as_micros(), ..Report::default() }
    }

    /// Returns the new number of a budget's requests in flight, if it has to be reported.
    fn follow_in_flight(&mut self, key: BudgetKey, now: Moment) -> Option<BudgetReport> {
        let count = self.in_flight.get_mut(&key)?;
        let current = if count.limiter.budget.local { 0 } else { count.limiter.meter.in_flight() };
        let before = count.reported;
        count.reported = match count.rise {
            Some((since, least)) if now.since(since) >= self.node.delay() / 2 => least.min(current),
            _ => before.min(current),
        };
        count.rise = match count.rise {
            _ if current == count.reported => None,
            Some((since, least)) if count.reported == before && least > before => {
                Some((since, least.min(current)))
            }
            _ => Some((now, current)),
        };
        let report = (count.reported != before)
            .then(|| BudgetReport { in_flight: Some(count.reported), ..empty_report(&key) });
        if count.rise.is_some() {
            self.rising.insert(key);
        } else if current == 0 {
            self.in_flight.remove(&key);
        }
        report
    }
}

impl Drop for Reporter {
    /// Changes and limiters refer to each other, so neither would be freed.
    fn drop(&mut self) {
        while self.node.changes.pop().is_some() {}
    }
}

impl Batch {
    pub fn is_empty(&self) -> bool {
        self.budgets.is_empty()
    }

    /// Returns the reports for the nodes of a region; usually one or none.
    pub fn reports_for(&self, region: RegionIndex) -> Vec<Report> {
        let permitted =
            self.budgets.iter().filter(|(_, regions)| regions.is_none_or(|it| it.contains(region)));
        Report::split(self.since.as_micros(), permitted.map(|(report, _)| report.clone()))
    }
}

/// Takes what other nodes have not been told of a bucket, and returns it if they need to know.
fn take_due(account: Account<'_>) -> Option<Spent> {
    let Account { limiter, client, .. } = account;
    account.find(|bucket| {
        account.compare_with_emptiest(bucket);
        let spending @ Spending { tokens, refused } = bucket.take_unreported();
        if limiter.budget.local || spending == Spending::default() {
            return None;
        }
        let urgency = bucket.weigh(account.terms(), spending, limiter.node.nodes());
        let is_contended = urgency == Urgency::Contended;
        (urgency != Urgency::Quiet).then_some(Spent { client: client.0, tokens, refused, is_contended })
    })?
}

fn empty_report(key: &BudgetKey) -> BudgetReport {
    BudgetReport { key: key.to_string(), ..BudgetReport::default() }
}
