//! Charges a client's request to the quotas that count it.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::calendar::Period;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{Budget, BudgetUnit};
use graticule_node_routing::budget::BudgetRequest;
use graticule_node_routing::quota::{CountName, Hold, QuotaTallies, Shortage, Tally, Wish};
use graticule_node_state::QuotaControl;
use tokio::time::timeout;

use super::receipt::Receipt;

/// The quotas of a tenant, as they apply to one request.
pub(in crate::pipeline) struct EdgeQuotas<'a, Q> {
    pub(in crate::pipeline) quotas: Q,
    pub(in crate::pipeline) request: &'a BudgetRequest<'a>,
    pub(in crate::pipeline) control: &'a QuotaControl,
    /// The time of the fleet in seconds since 1970.
    pub(in crate::pipeline) now_s: u64,
}

/// Why the quotas do not admit a request.
pub(in crate::pipeline) enum QuotaStop {
    /// These tallies may get an allowance soon.
    Pending(Vec<Arc<Tally>>),
    Refused(Reason),
}

/// One quota that counts the request.
#[derive(Clone, Copy)]
struct Charge<'a> {
    budget: &'a Budget,
    tallies: &'a QuotaTallies,
    tally: &'a Arc<Tally>,
}

/// A quota of tokens or cost that has admitted a request, and is charged at its end.
#[derive(Debug)]
pub(in crate::pipeline) struct HeldQuota {
    pub(in crate::pipeline) unit: BudgetUnit,
    pub(in crate::pipeline) tally: Arc<Tally>,
    /// `None` for a shadow quota.
    _estimate: Option<Hold>,
}

/// Waits until `tallies` may have got an allowance. Keep the result until they have been checked again.
pub(in crate::pipeline) async fn ask_for_allowance(
    control: &QuotaControl,
    tallies: &[Arc<Tally>],
) -> Vec<Wish> {
    let news = control.news.notified();
    let wishes = tallies.iter().map(|tally| tally.wish(REQUEST_AMOUNT)).collect();
    for tally in tallies {
        control.note_use(tally);
    }
    control.urgent.notify_one();
    let _ = timeout(LOOK_INTERVAL, news).await;
    wishes
}

impl<'a, Q: Iterator<Item = (&'a Budget, &'a QuotaTallies)> + Clone> EdgeQuotas<'a, Q> {
    /// Fails if a quota that is not `paid` yet has no room. If the request `may_wait` no longer, or waiting is
    /// pointless, `headers` get the quota that refuses it for the longest time.
    pub(in crate::pipeline) fn check(
        &self,
        paid: &[CountName],
        may_wait: bool,
        headers: &mut Option<Box<Headers>>,
    ) -> Result<(), QuotaStop> {
        let enforced =
            self.charges().filter(|charge| !charge.budget.shadow && !paid.contains(&charge.tally.name));
        let short: Vec<_> = enforced
            .filter_map(|charge| Some((charge.tally.check(REQUEST_AMOUNT, self.now_s).err()?, charge)))
            .collect();
        let worst =
            short.iter().max_by_key(|(shortage, charge)| (*shortage, self.seconds_left(charge.tally)));
        let Some(&(shortage, charge)) = worst else { return Ok(()) };
        if shortage == Shortage::Pending && may_wait {
            return Err(QuotaStop::Pending(
                short.iter().map(|(_, charge)| Arc::clone(charge.tally)).collect(),
            ));
        }
        let (reason, seconds) = match shortage {
            Shortage::Exhausted => (Reason::BudgetExceeded, self.seconds_left(charge.tally)),
            Shortage::Pending | Shortage::Unavailable => (Reason::BudgetUnavailable, 1),
        };
        let headers = headers.get_or_insert_default();
        self.refuse(charge, seconds, headers);
        // The SDKs of model APIs ignore a longer `Retry-After`, and would try again at once.
        if charge.budget.is_for_models() && seconds > SDK_WAIT_SECONDS_MAX {
            headers.append("x-should-retry", "false");
        }
        Err(QuotaStop::Refused(reason))
    }

    /// Sets aside the `estimate` in each quota's unit. Fails if requests in flight may use all that is left of one.
    pub(in crate::pipeline) fn hold(
        &self,
        estimate: impl Fn(BudgetUnit) -> u64,
        headers: &mut Option<Box<Headers>>,
    ) -> Result<Vec<HeldQuota>, QuotaStop> {
        let mut quotas = Vec::new();
        for charge in self.charges() {
            let Charge { budget, tally, .. } = charge;
            let hold = if budget.shadow { None } else { tally.hold(estimate(budget.unit)) };
            if hold.is_none() && !budget.shadow {
                self.refuse(charge, 1, headers.get_or_insert_default());
                return Err(QuotaStop::Refused(Reason::BudgetExceeded));
            }
            quotas.push(HeldQuota { unit: budget.unit, tally: Arc::clone(tally), _estimate: hold });
        }
        Ok(quotas)
    }

    /// Counts a request that was admitted after [`hold`](Self::hold).
    pub(in crate::pipeline) fn count_held(&self) {
        for Charge { budget, tallies, tally } in self.charges() {
            tallies.common.count(!budget.shadow || tally.remaining(self.now_s) != Some(0));
            self.control.note_use(tally);
        }
    }

    /// Charges the quotas that are not `paid` yet. If another worker has just emptied one, those before it are added
    /// to `paid`.
    pub(in crate::pipeline) fn take(
        &self,
        paid: &mut Vec<CountName>,
        receipt: &mut Receipt,
    ) -> Result<(), QuotaStop> {
        for (at, Charge { budget, tallies, tally }) in self.charges().enumerate() {
            if paid.contains(&tally.name) {
                continue;
            }
            if budget.shadow {
                tallies.common.count(tally.remaining(self.now_s) != Some(0));
                tally.charge(REQUEST_AMOUNT);
            } else if tally.take(REQUEST_AMOUNT, self.now_s).is_ok() {
                tallies.common.count(true);
            } else {
                *paid = self.charges().take(at).map(|charge| charge.tally.name.clone()).collect();
                return Err(QuotaStop::Pending(vec![Arc::clone(tally)]));
            }
            receipt.add(tally, self.now_s);
            self.control.note_use(tally);
        }
        Ok(())
    }

    /// Tells the client of an admitted request what remains of the quotas that are exposed.
    pub(in crate::pipeline) fn expose(&self, headers: &mut Option<Box<Headers>>) {
        for charge in self.charges().filter(|charge| charge.budget.expose && !charge.budget.shadow) {
            if let Some(remaining) = charge.tally.remaining(self.now_s) {
                self.describe(
                    charge,
                    remaining.saturating_sub(charge.tally.held()),
                    self.seconds_left(charge.tally),
                    headers.get_or_insert_default(),
                );
            }
        }
    }

    fn refuse(&self, charge: Charge<'_>, seconds: u64, headers: &mut Headers) {
        self.control.note_use(charge.tally);
        charge.tallies.common.count(false);
        if !self.is_endless(charge.tally, seconds) {
            headers.append("retry-after", seconds.to_string());
        }
        self.describe(charge, 0, seconds, headers);
    }

    fn charges(&self) -> impl Iterator<Item = Charge<'a>> + use<'a, Q> {
        let request = self.request;
        let counting = self.quotas.clone().filter(move |(budget, _)| request.is_counted_by(budget));
        counting.map(move |(budget, tallies)| Charge { budget, tallies, tally: tallies.of(request.consumer) })
    }

    fn seconds_left(&self, tally: &Tally) -> u64 {
        tally.window(self.now_s).end_s.saturating_sub(self.now_s)
    }

    /// Returns whether `seconds` stands for the end of a quota that never renews.
    fn is_endless(&self, tally: &Tally, seconds: u64) -> bool {
        tally.period == Period::Lifetime && seconds == self.seconds_left(tally)
    }

    /// Describes a quota as in draft-ietf-httpapi-ratelimit-headers.
    fn describe(
        &self,
        Charge { budget, tally, .. }: Charge<'_>,
        remaining: u64,
        seconds: u64,
        headers: &mut Headers,
    ) {
        let name = &budget.name;
        let window_s = tally.window(self.now_s).length_s();
        // The headers have integers of at most 15 digits.
        let (divisor, unit) = match budget.unit {
            BudgetUnit::Requests => (1, ""),
            BudgetUnit::Tokens => (1, ";qu=\"tokens\""),
            BudgetUnit::Cost => (1_000, ";qu=\"cost-millionths\""),
        };
        let [limit, remaining] =
            [tally.limit_at(self.now_s), remaining].map(|amount| amount.div_ceil(divisor));
        if tally.period == Period::Lifetime {
            headers.append("ratelimit", format!("\"{name}\";r={remaining}"));
            headers.append("ratelimit-policy", format!("\"{name}\";q={limit}{unit}"));
            return;
        }
        headers.append("ratelimit", format!("\"{name}\";r={remaining};t={seconds}"));
        headers.append("ratelimit-policy", format!("\"{name}\";q={limit};w={window_s}{unit}"));
    }
}

/// What a request adds to a quota of requests, and what has to be left of any other.
const REQUEST_AMOUNT: u64 = 1;
/// How often a waiting request looks at its quotas without having been woken.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const SDK_WAIT_SECONDS_MAX: u64 = 60;
