//! Applies the reports of one other node to this node's buckets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use graticule_node_atomics::{Moment, Spending, Urgency};

use super::Budgets;
use super::clients::ClientId;
use super::key::BudgetKey;
use super::levels::lower;
use super::meter::Meter;
use super::report::{BudgetReport, Report, Spent};
use super::spending::Account;

/// The receiving end of one stream of reports. The sender's requests in flight count until it is dropped.
#[derive(Debug, Default)]
pub struct Inbox {
    /// The least difference between the two clocks that a report has shown, in microseconds, and when that was.
    offset: Option<(i128, Moment)>,
    /// The same of the first report.
    first_offset: Option<(i128, Moment)>,
    in_flight: BTreeMap<BudgetKey, InFlightElsewhere>,
    /// The buckets that are fuller here than at the sender, by their number and client: since when, and by at least how much.
    surpluses: BTreeMap<(u64, ClientId), (Moment, Duration)>,
}

/// Requests at another node, which a meter counts until this is dropped.
#[derive(Debug)]
struct InFlightElsewhere {
    meter: Arc<Meter>,
    requests: u32,
}

impl Inbox {
    /// Applies a report, and returns the answer if it asks for one. Budgets that this node does not have, or has with
    /// another limit, are left out.
    pub fn handle(&mut self, report: &Report, budgets: &Budgets, now: Moment) -> Option<Report> {
        let lateness = self.lateness(report.since, budgets.node.delay(), now);
        // The way takes at most a third of the delay, so it was sent no earlier than this.
        let sent = now - lateness - budgets.node.delay() / 3;
        let mut answers = Vec::new();
        for budget in &report.budgets {
            let Ok(key) = budget.key.parse() else { continue };
            if budget.in_flight.is_some() {
                self.in_flight.remove(&key);
            }
            let Some(limiter) = budgets.get(&key) else { continue };
            if let Some(requests) = budget.in_flight.filter(|requests| *requests > 0) {
                self.in_flight.insert(key, InFlightElsewhere::new(&limiter.meter, requests));
            }
            let Some(buckets) = limiter.buckets().filter(|it| it.version == budget.version) else { continue };
            let account = |client| Account { limiter, buckets, client: ClientId(client), now };
            for spent in &budget.spent {
                subtract(account(spent.client), spent, lateness);
            }
            for level in &budget.levels {
                let (account, full_in) = (account(level.client), Duration::from_micros(level.full_in_micros));
                if budget.spent.is_empty() {
                    lower(limiter, account.client, full_in, sent);
                } else {
                    self.compare(account, sent + full_in);
                }
            }
            if budget.asks_for_levels == Some(true) {
                let levels = budget.spent.iter().filter_map(|spent| account(spent.client).level_for_peers());
                let (key, version) = (budget.key.clone(), budget.version);
                answers.push(BudgetReport {
                    key,
                    version,
                    levels: levels.collect(),
                    ..BudgetReport::default()
                });
            }
        }
        Report::split(now.as_micros(), answers).pop()
    }

    /// Takes the tokens that a bucket has had beyond that of the sender for some time. At first, they may only be those of
    /// third nodes whose reports are still on their way here.
    fn compare(&mut self, account: Account<'_>, full_at: Moment) {
        let key = (account.buckets.number, account.client);
        account.with(|bucket| {
            let surplus = full_at.since(bucket.full_at());
            let (since, least) = self.surpluses.remove(&key).unwrap_or((account.now, surplus));
            let least = least.min(surplus);
            if account.now.since(since) >= SURPLUS_TIME_MIN {
                bucket.use_until(bucket.full_at() + least);
            } else if !least.is_zero() {
                self.surpluses.insert(key, (since, least));
            }
        });
        if self.surpluses.len() > SURPLUSES_MAX {
            self.surpluses.clear();
        }
    }

    /// Returns by how much a report has taken longer than the quickest one.
    ///
    /// If a stream was opened during a stall, each report of the backlog is the quickest so far. So in the stream's first
    /// `delay`, it also counts how much quicker than the first a report is.
    fn lateness(&mut self, sent: u64, delay: Duration, now: Moment) -> Duration {
        let difference = i128::from(now.as_micros()) - i128::from(sent);
        // The clocks may drift apart by 0.2 %.
        let drifted = |(offset, at): (i128, Moment)| offset + (now.since(at).as_micros() / 500).cast_signed();
        let offset = self.offset.map_or(difference, drifted).min(difference);
        self.offset = Some((offset, now));
        let (first, opened) = *self.first_offset.get_or_insert((difference, now));
        let backlog = if now.since(opened) < delay { first - difference } else { 0 };
        Duration::from_micros(u64::try_from((difference - offset).max(backlog)).unwrap_or(u64::MAX))
    }
}

fn subtract(account: Account<'_>, spent: &Spent, lateness: Duration) {
    let (Spent { tokens, refused, is_contended, .. }, terms) = (*spent, account.terms());
    // After a stall, the tokens that have been refilled meanwhile would be taken a second time, and all at once. A
    // bucket that refuses requests has not refilled.
    let has_refilled = refused == 0 && tokens >= 0 && terms.refill_time(tokens.unsigned_abs()) < lateness;
    if lateness > terms.delay && has_refilled {
        return;
    }
    account.with(|bucket| {
        let urgency = if is_contended { Urgency::Contended } else { Urgency::Due };
        bucket.hear(terms, Spending { tokens, refused }, urgency);
        account.compare_with_emptiest(bucket);
    });
}

impl InFlightElsewhere {
    fn new(meter: &Arc<Meter>, requests: u32) -> Self {
        let requests = requests.min(IN_FLIGHT_MAX);
        meter.in_flight_elsewhere.fetch_add(requests, Relaxed);
        Self { meter: Arc::clone(meter), requests }
    }
}

impl Drop for InFlightElsewhere {
    fn drop(&mut self) {
        self.meter.in_flight_elsewhere.fetch_sub(self.requests, Relaxed);
    }
}

/// The longest delay of a report.
const SURPLUS_TIME_MIN: Duration = Duration::from_secs(1);
const SURPLUSES_MAX: usize = 1_024;
/// No limit is higher, and the sum over all nodes cannot overflow.
const IN_FLIGHT_MAX: u32 = 1_000_000;
