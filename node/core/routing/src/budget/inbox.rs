//! Applies the reports of one other node to this node's buckets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use graticule_node_shared::{Moment, Spending, Urgency};

use super::Budgets;
use super::clients::ClientId;
use super::key::BudgetKey;
use super::levels::lower;
use super::limiter::Limiter;
use super::meter::Meter;
use super::report::{Level, Report, Spent};
use super::spending::Account;

/// The receiving end of one stream of reports. The sender's requests in flight count until it is dropped.
#[derive(Debug, Default)]
pub struct Inbox {
    /// The least difference between the two clocks that a report has shown, in microseconds, and when that was.
    offset: Option<(i128, Moment)>,
    /// The same of the first report.
    first_offset: Option<(i128, Moment)>,
    in_flight: BTreeMap<BudgetKey, InFlightElsewhere>,
    /// The levels that the sender has had, by the number of their buckets and the client. A level can include reports of
    /// third nodes that are still on their way here, so it applies only when those have arrived.
    levels: BTreeMap<(u64, ClientId), (Arc<Limiter>, Moment)>,
    /// When they apply, and until when further ones join them.
    levels_due: Moment,
}

/// Requests at another node, which a meter counts until this is dropped.
#[derive(Debug)]
struct InFlightElsewhere {
    meter: Arc<Meter>,
    requests: u32,
}

impl Inbox {
    /// Budgets that this node does not have, or has with another limit, are left out.
    pub fn handle(&mut self, report: &Report, budgets: &Budgets, now: Moment) {
        let lateness = self.lateness(report.since, budgets.node.delay(), now);
        if now >= self.levels_due {
            for ((_, client), (limiter, full_at)) in std::mem::take(&mut self.levels) {
                lower(&limiter, client, full_at.since(now), now);
            }
            self.levels_due = now + LEVELS_WAIT * 2;
        }
        for budget in &report.budgets {
            let Ok(key) = budget.key.parse() else { continue };
            if budget.in_flight.is_some() {
                self.in_flight.remove(&key);
            }
            let Some(limiter) = budgets.get(&key) else { continue };
            if let Some(buckets) = limiter.buckets().filter(|buckets| buckets.version == budget.version) {
                let account = |client| Account { limiter, buckets, client: ClientId(client), now };
                budget.spent.iter().for_each(|spent| subtract(account(spent.client), spent, lateness));
                budget.levels.iter().for_each(|level| self.keep(account(level.client), level, lateness));
            }
            if let Some(requests) = budget.in_flight.filter(|requests| *requests > 0) {
                self.in_flight.insert(key, InFlightElsewhere::new(&limiter.meter, requests));
            }
        }
    }

    fn keep(&mut self, account: Account<'_>, level: &Level, lateness: Duration) {
        let Account { limiter, buckets, client, now } = account;
        if self.levels_due.since(now) >= LEVELS_WAIT && self.levels.len() < LEVELS_MAX {
            // It was sent no earlier than this.
            let sent = now - lateness - account.terms().delay / 2;
            let full_at = sent + Duration::from_micros(level.full_in_micros);
            self.levels.insert((buckets.number, client), (Arc::clone(limiter), full_at));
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
    // After a stall, the tokens that have been refilled meanwhile would be taken a second time, and all at once.
    if lateness > terms.delay && tokens >= 0 && terms.refill_time(tokens.unsigned_abs()) < lateness {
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

/// A level waits for one to two times this long.
const LEVELS_WAIT: Duration = Duration::from_secs(1);
const LEVELS_MAX: usize = 1_024;
/// No limit is higher, and the sum over all nodes cannot overflow.
const IN_FLIGHT_MAX: u32 = 1_000_000;
