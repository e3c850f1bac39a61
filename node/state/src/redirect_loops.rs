//! Notices clients that follow a redirect to HTTPS and arrive in cleartext again, as behind a proxy that is not trusted.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use graticule_node_atomics::Moment;
use graticule_node_base::text::sip_hash;
use graticule_node_policy::policy::TenantId;

#[derive(Debug, Default)]
pub struct RedirectLoops {
    /// Each slot has the upper bits of a request's hash, and how often that request was redirected. Workers may lose a count.
    repeats: [AtomicU64; 32],
    last: ArcSwapOption<(TenantId, Moment)>,
}

impl RedirectLoops {
    /// Counts a redirect. `request` stands for the client and the URL. If the peer `reports_tls`, one is enough for a loop.
    pub fn note(&self, tenant: &TenantId, request: impl Hash, reports_tls: bool, now: Moment) {
        let hash = sip_hash((request, now.as_micros() / PERIOD_US));
        let slot = &self.repeats[hash as usize % self.repeats.len()];
        let key = hash & !COUNT_MASK;
        let before = slot.load(Ordering::Relaxed);
        let count = if before & !COUNT_MASK == key { (before & COUNT_MASK).min(REPEATS_MIN) + 1 } else { 1 };
        slot.store(key | count, Ordering::Relaxed);
        if reports_tls || count >= REPEATS_MIN {
            self.last.store(Some(Arc::new((tenant.clone(), now))));
        }
    }

    /// Returns the tenant of the last loop, if that was in the last minute.
    pub fn recent(&self, now: Moment) -> Option<TenantId> {
        let last = self.last.load_full()?;
        (now.since(last.1) < REPORTED_PERIOD).then(|| last.0.clone())
    }
}

/// Browsers give up after 20 redirects, which can fall into two periods.
const REPEATS_MIN: u64 = 10;
const PERIOD_US: u64 = 5_000_000;
const COUNT_MASK: u64 = 0xff;
const REPORTED_PERIOD: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loop_is_a_repeated_request_or_an_untrusted_report_of_tls() {
        let tenant: TenantId = "shop".parse().unwrap();
        let now = Moment::from_millis(1_000);
        let loops = RedirectLoops::default();
        for path in 0..100 {
            loops.note(&tenant, path, false, now);
        }
        for poll in 1..100 {
            loops.note(&tenant, "/", false, now + Duration::from_secs(poll));
            assert_eq!(loops.recent(now), None);
        }
        for _ in 0..REPEATS_MIN {
            loops.note(&tenant, "/", false, now);
        }
        assert_eq!(loops.recent(now), Some(tenant.clone()));

        let later = now + REPORTED_PERIOD;
        assert_eq!(loops.recent(later), None);
        loops.note(&tenant, "/", true, later);
        assert_eq!(loops.recent(later), Some(tenant));
    }
}
