//! Streams finished requests to operators. Without subscribers, no records are written.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_telemetry_core::access_log::{Entry, EntryFilter, Timestamps};
use tokio::sync::mpsc;

/// The open subscriptions to finished requests.
#[derive(Debug, Default)]
pub struct RequestTails {
    /// When the last subscription expires, in microseconds of [`Moment`]. Workers read this for each
    /// request, and `tails` only if there are active subscriptions.
    until: AtomicU64,
    tails: ArcSwap<Vec<Arc<Tail>>>,
}

/// The sending side of a subscription with one filter.
#[derive(Debug)]
struct Tail {
    filter: EntryFilter,
    until: AtomicU64,
    records: mpsc::Sender<TailRecord>,
}

/// A finished request as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailRecord {
    /// The record for clients of this node's own admin API.
    pub own: String,
    /// The record for other nodes. It has no personal data, which their regions may not be permitted to
    /// receive.
    pub shared: String,
}

/// Receives the records for one filter, as long as it is [kept open](Self::keep).
#[derive(Debug)]
pub struct TailReader {
    tail: Arc<Tail>,
    records: mpsc::Receiver<TailRecord>,
}

impl RequestTails {
    /// Opens a subscription. It receives no records before the first call of [`TailReader::keep`].
    pub fn open(&self, filter: EntryFilter) -> TailReader {
        let (sender, records) = mpsc::channel(RECORDS_MAX);
        let tail = Arc::new(Tail { filter, until: AtomicU64::new(0), records: sender });
        self.tails.rcu(|tails| {
            let open = tails.iter().filter(|tail| !tail.records.is_closed());
            open.chain([&tail]).map(Arc::clone).collect::<Vec<_>>()
        });
        TailReader { tail, records }
    }

    /// Returns whether there are active subscriptions at `now`.
    pub fn is_watched(&self, now: Moment) -> bool {
        now.as_micros() < self.until.load(Ordering::Relaxed)
    }

    /// Sends a request to the subscriptions with a matching filter. Records for full queues are dropped,
    /// so subscribers of a busy node receive only some of its requests.
    pub fn record(&self, entry: &Entry<'_>, now: Moment) {
        if !self.is_watched(now) {
            return;
        }
        for tail in self.tails.load().iter() {
            let is_open = now.as_micros() < tail.until.load(Ordering::Relaxed) && tail.records.capacity() > 0;
            if is_open && tail.filter.admits(entry) {
                // An operation tells the method and the path.
                let shared = written(&Entry { personal: None, purpose: None, ..*entry });
                let record = TailRecord { own: written(entry), shared };
                let _ = tail.records.try_send(record);
            }
        }
    }
}

fn written(entry: &Entry<'_>) -> String {
    let mut line = Vec::with_capacity(LINE_BYTES_USUAL);
    entry.write(&mut Timestamps::default(), &mut line);
    let line = String::from_utf8(line).unwrap_or_default();
    line.trim_end().to_owned()
}

impl TailReader {
    /// Keeps the subscription active for some seconds from `now`, and returns the received records.
    pub fn keep(&mut self, tails: &RequestTails, now: Moment) -> Vec<TailRecord> {
        let until = (now + OPEN_TIME).as_micros();
        self.tail.until.store(until, Ordering::Relaxed);
        tails.until.fetch_max(until, Ordering::Relaxed);
        std::iter::from_fn(|| self.records.try_recv().ok()).collect()
    }
}

/// Maximum number of queued records of a subscription. They are read every second.
const RECORDS_MAX: usize = 256;
/// How long a subscription stays active after a call of [`TailReader::keep`].
const OPEN_TIME: Duration = Duration::from_secs(10);
const LINE_BYTES_USUAL: usize = 512;

#[cfg(test)]
mod tests {
    use graticule_node_base::Reason;
    use graticule_node_base::outcome::{Outcome, Protocol, Role};
    use graticule_node_policy::policy::AddressMask;
    use graticule_node_telemetry_core::access_log::{ApiCall, PersonalData, Purpose};

    use super::*;

    fn record(tails: &RequestTails, tenant: &str, now: Moment) {
        let personal = PersonalData {
            client: None,
            addresses: AddressMask::Nothing,
            method: "GET",
            host: "acme.example",
            path: "/secret",
            request_id: None,
            trace_id: None,
            consumer: None,
            consumer_fault: None,
            model_calls: None,
        };
        let entry = Entry {
            ended_us: 0,
            node: "eu-1",
            outcome: &Outcome::refused(Role::Edge, Reason::Draining),
            protocol: Protocol::Http2,
            tenant: Some(tenant),
            regions: [None, None],
            decision: "refuse",
            backend: None,
            accepted: None,
            first_byte: None,
            waf: None,
            purpose: Some(&Purpose {
                labels: None,
                api: Some(ApiCall { api: "shop", operation: Some("GET /secret"), validation: None }),
            }),
            personal: Some(personal),
        };
        tails.record(&entry, now);
    }

    #[test]
    fn records_are_written_only_for_active_subscriptions() {
        let tails = RequestTails::default();
        let now = Moment::from_millis(60_000);
        let mut all = tails.open(EntryFilter::default());
        record(&tails, "acme", now);
        assert_eq!(all.keep(&tails, now), [], "not yet open");
        let mut one = tails.open(EntryFilter { tenant: Some("acme".into()), ..EntryFilter::default() });
        one.keep(&tails, now);
        record(&tails, "acme", now);
        record(&tails, "other", now);
        assert_eq!(all.keep(&tails, now).len(), 2);
        let [TailRecord { own, shared }] = &one.keep(&tails, now)[..] else { panic!("not one record") };
        assert!(own.contains("/secret") && own.ends_with('}'), "{own}");
        assert!(!shared.contains("/secret") && shared.contains(r#""tenant":"acme""#), "{shared}");

        let later = now + OPEN_TIME;
        assert!(!tails.is_watched(later));
        record(&tails, "acme", later);
        assert_eq!(all.keep(&tails, later), []);
        drop(all);
        let _third = tails.open(EntryFilter::default());
        assert_eq!(tails.tails.load().len(), 2, "a closed one is forgotten");
    }

    #[test]
    fn records_for_full_queue_are_dropped() {
        let tails = RequestTails::default();
        let now = Moment::from_millis(60_000);
        let mut reader = tails.open(EntryFilter::default());
        reader.keep(&tails, now);
        (0..2 * RECORDS_MAX).for_each(|_| record(&tails, "acme", now));
        assert_eq!(reader.keep(&tails, now).len(), RECORDS_MAX);
    }
}
