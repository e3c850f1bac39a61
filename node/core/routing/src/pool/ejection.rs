//! Ejects backends that fail requests, for a limited time.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::backoff::Backoff;
use graticule_node_policy::policy::EjectionRule;

/// The ejection state of one backend in one pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Ejection {
    /// When the ejection ends; `None` if the backend is not ejected.
    until: Option<Moment>,
    /// When the last ejection began.
    since: Moment,
    last: Duration,
    /// When the last ejection ended.
    back: Moment,
}

impl Ejection {
    /// Ejects the backend after too many consecutive failures. The first ejection lasts as long as the
    /// rule says, and each further one twice as long as the last. This resets after a time without
    /// ejection that is as long as the last one.
    pub(super) fn eject(&mut self, rule: &EjectionRule, now: Moment) {
        let again = !self.last.is_zero() && now.since(self.back) < self.last;
        self.last = Backoff::new(rule.base, rule.max).after(again.then_some(self.last));
        self.since = now;
        self.until = Some(now + self.last);
    }

    /// Lets the ejection expire as soon as possible. Returns its new end, if that is earlier.
    pub(super) fn shorten(&mut self, now: Moment) -> Option<Moment> {
        let end = now.max(self.since + SHORTENED_MIN);
        (end < self.until?).then(|| *self.until.insert(end))
    }

    /// Returns whether the backend is ejected.
    pub(super) fn is_out(&self) -> bool {
        self.until.is_some()
    }

    /// Returns when the ejection ends, if the backend is ejected.
    pub(super) fn poll_timeout(&self) -> Option<Moment> {
        self.until
    }

    /// Ends the ejection if it has expired. Returns whether it has.
    pub(super) fn handle_timeout(&mut self, now: Moment) -> bool {
        let over = self.until.is_some_and(|until| until <= now);
        if over {
            self.end(now);
        }
        over
    }

    /// Ends the ejection, even if it has not expired. Returns when it would have, if there is one.
    pub(super) fn end(&mut self, now: Moment) -> Option<Moment> {
        let until = self.until.take()?;
        self.back = now;
        Some(until)
    }
}

/// Returns whether another backend may be ejected if `out` are already: never more than half of all.
pub(super) fn may_eject(members: usize, out: usize) -> bool {
    out < members / 2
}

/// Returns whether so few backends are left that ejections are ignored: less than `panic_percent` of
/// all, or none.
pub(super) fn is_panic(members: usize, left: usize, panic_percent: u32) -> bool {
    left == 0 || left * 100 < members * panic_percent as usize
}

/// Keeps a pool that fails most requests from being rebuilt with every success.
const SHORTENED_MIN: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: Moment = Moment::from_millis(5_000);

    fn out_for(ejection: &Ejection, now: Moment) -> u64 {
        ejection.poll_timeout().unwrap().since(now).as_secs()
    }

    #[test]
    fn repeated_ejections_double_up_to_maximum() {
        let mut ejection = Ejection::default();
        let mut now = START;
        let mut out = Vec::new();
        for _ in 0..6 {
            ejection.eject(&EjectionRule::default(), now);
            out.push(out_for(&ejection, now));
            now = ejection.poll_timeout().unwrap();
            assert!(ejection.handle_timeout(now));
            now = now + Duration::from_secs(1);
        }
        assert_eq!(out, [30, 60, 120, 240, 300, 300]);
    }

    #[test]
    fn duration_resets_after_equally_long_time_without_ejection() {
        let mut ejection = Ejection::default();
        ejection.eject(&EjectionRule::default(), START);
        let back = START + Duration::from_secs(30);
        assert!(!ejection.handle_timeout(back - Duration::from_millis(1)));
        assert!(ejection.handle_timeout(back));
        assert!(!ejection.handle_timeout(back));
        ejection.eject(&EjectionRule::default(), back + Duration::from_secs(30));
        assert_eq!(out_for(&ejection, back + Duration::from_secs(30)), 30);
    }

    #[test]
    fn at_most_half_of_the_backends_may_be_ejected() {
        let out = |members: usize| (0..=members).find(|out| !may_eject(members, *out)).unwrap();
        assert_eq!([1, 2, 3, 4, 5, 100].map(out), [0, 1, 1, 2, 2, 50]);
    }

    #[test]
    fn panic_begins_below_threshold() {
        assert!(!is_panic(4, 2, 50));
        assert!(is_panic(4, 1, 50));
        assert!(!is_panic(4, 1, 0));
        assert!(is_panic(4, 0, 0));
    }

    proptest! {
        #[test]
        fn ejection_never_exceeds_maximum(pauses in prop::collection::vec(0u64..900, 1..30)) {
            let rule = EjectionRule::default();
            let mut ejection = Ejection::default();
            let mut now = START;
            for pause in pauses {
                ejection.eject(&rule, now);
                let until = ejection.poll_timeout().unwrap();
                prop_assert!(until.since(now) >= rule.base && until.since(now) <= rule.max);
                ejection.handle_timeout(until);
                now = until + Duration::from_secs(pause);
            }
        }
    }
}
