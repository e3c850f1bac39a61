//! Caches the metrics page, so that requests at about the same time share one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::Moment;
use parking_lot::Mutex;

/// The metrics page for Prometheus. It is rendered at most once a second, regardless of the number of
/// requests. Cheap to clone.
#[derive(derive_more::Debug, Clone)]
#[debug("MetricsPage")]
pub struct MetricsPage {
    write: Arc<dyn Fn() -> String + Send + Sync>,
    /// Only callers of the admin API contend for this lock.
    last: Arc<Mutex<Option<(Moment, Bytes)>>>,
}

impl MetricsPage {
    /// Creates a page that `write` renders.
    pub fn new(write: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self { write: Arc::new(write), last: Arc::default() }
    }

    /// Returns the page as of `now`, or a cached one that is younger than [`PAGE_AGE_MAX`].
    pub(super) fn at(&self, now: Moment) -> Bytes {
        // A page is stored in one step, so it is valid even if another caller has panicked.
        let mut last = self.last.lock();
        if let Some((written, page)) = &*last
            && now.since(*written) < PAGE_AGE_MAX
        {
            return page.clone();
        }
        let page = Bytes::from((self.write)());
        *last = Some((now, page.clone()));
        page
    }
}

/// The maximum age of a cached page. Prometheus scrapes every 15 s.
const PAGE_AGE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn callers_share_a_page_until_it_is_a_second_old() {
        let written = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&written);
        let page = MetricsPage::new(move || count.fetch_add(1, Ordering::Relaxed).to_string());
        let at = |ms| page.clone().at(Moment::from_millis(ms));
        let first = at(5_000);
        assert_eq!(first, "0");
        for ms in [5_000, 5_500, 5_999] {
            assert_eq!(at(ms).as_ptr(), first.as_ptr(), "the same bytes after {ms} ms");
        }
        assert_eq!((at(6_000), at(6_001)), ("1".into(), "1".into()));
        assert_eq!(written.load(Ordering::Relaxed), 2);
    }
}
