//! Limits the rate at which a node signs extra records.
//!
//! A report or checkpoint that reaches up to the present makes every node sign a record before its hour is over. All nodes sign
//! for the same requests, so the node that is asked can tell from its own allowance what the others have left.

use std::time::Duration;

use graticule_node_atomics::Moment;

use crate::period::HOUR_S;

/// Who wants evidence up to the present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asker {
    Operator,
    /// Tenants together can use only half of a burst, and earn it again more slowly.
    Tenant,
}

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    operators: Debt,
    /// A node cannot tell who has asked its peer, so every record counts here too.
    tenants: Debt,
    /// The latest time up to which a record was signed on request.
    granted_s: u64,
}

/// The time that it takes to earn the used records again, as of a moment.
#[derive(Debug, Default)]
struct Debt(Duration, Moment);

impl Allowance {
    /// Returns the latest time up to which all nodes have records, or will sign them.
    pub(crate) fn horizon_s(&self, asker: Asker, now_s: u64, now: Moment) -> u64 {
        let has_record = match asker {
            Asker::Operator => self.operators.is_below(RECORDS_MAX - MARGIN_RECORDS, RECORD_INTERVAL, now),
            Asker::Tenant => self.tenants.is_below(TENANT_RECORDS_MAX, TENANT_RECORD_INTERVAL, now),
        };
        // The time may have been set back since then.
        let granted_s = if self.granted_s <= now_s + 1 { self.granted_s } else { 0 };
        if has_record { now_s + 1 } else { granted_s.max(now_s - now_s % HOUR_S) }
    }

    /// Returns whether a record up to `to_s` may be signed, and counts it if so.
    pub(crate) fn take(&mut self, to_s: u64, now: Moment) -> bool {
        let is_granted = self.operators.is_below(RECORDS_MAX, RECORD_INTERVAL, now);
        if is_granted {
            self.operators.add(RECORDS_MAX, RECORD_INTERVAL, now);
            self.tenants.add(TENANT_RECORDS_MAX, TENANT_RECORD_INTERVAL, now);
            self.granted_s = to_s.max(self.granted_s);
        }
        is_granted
    }
}

impl Debt {
    fn is_below(&self, records: u32, interval: Duration, now: Moment) -> bool {
        self.at(now) + interval <= interval * records
    }

    fn add(&mut self, records_max: u32, interval: Duration, now: Moment) {
        *self = Self((self.at(now) + interval).min(interval * records_max), now);
    }

    fn at(&self, now: Moment) -> Duration {
        self.0.saturating_sub(now.since(self.1))
    }
}

/// The records that may be signed in a burst.
const RECORDS_MAX: u32 = 120;
/// Those that are left for nodes whose allowances differ.
const MARGIN_RECORDS: u32 = 10;
/// The time in which one record is earned. A month then has at most three times its hourly records.
const RECORD_INTERVAL: Duration = Duration::from_mins(30);
const TENANT_RECORDS_MAX: u32 = 60;
/// Every record enlarges the reports of all tenants. At this rate, they add a quarter to a month.
const TENANT_RECORD_INTERVAL: Duration = Duration::from_hours(6);

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks once a second until the present is refused, and returns how often it was granted.
    fn exhaust(allowance: &mut Allowance, asker: Asker, now_s: &mut u64) -> u32 {
        let mut granted = 0;
        loop {
            let now = Moment::from_millis(*now_s * 1_000);
            let horizon_s = allowance.horizon_s(asker, *now_s, now);
            if horizon_s <= *now_s {
                assert_eq!(horizon_s, *now_s, "the last record has ended now");
                return granted;
            }
            assert!(allowance.take(horizon_s, now));
            granted += 1;
            *now_s += 1;
        }
    }

    #[test]
    fn tenants_cannot_use_up_the_records_of_operators() {
        let mut allowance = Allowance::default();
        let mut now_s = HOUR_S;
        assert_eq!(exhaust(&mut allowance, Asker::Tenant, &mut now_s), 60);
        assert_eq!(exhaust(&mut allowance, Asker::Operator, &mut now_s), 50);
        now_s += HOUR_S;
        assert_eq!(exhaust(&mut allowance, Asker::Operator, &mut now_s), 2);
        now_s += 25 * HOUR_S;
        assert_eq!(exhaust(&mut allowance, Asker::Tenant, &mut now_s), 4);
    }

    #[test]
    fn peers_get_no_more_than_the_burst_and_the_last_hour_is_always_available() {
        let mut allowance = Allowance::default();
        let now = Moment::default();
        assert_eq!((0..200).filter(|to_s| allowance.take(*to_s, now)).count(), 120);
        assert_eq!(allowance.horizon_s(Asker::Tenant, 2 * HOUR_S + 5, now), 2 * HOUR_S);
    }
}
