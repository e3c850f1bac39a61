//! Lets the control runtime withhold the entries while the node catches up on purges, and requests wait for that.

use std::time::Duration;

use graticule_node_cache_core::{Absences, Lookup};
use graticule_node_runtime::world::Clock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::ResponseCache;

impl ResponseCache {
    /// Changes what is known about absences, and applies the consequences before any other task runs.
    pub fn update_absences<T>(&self, change: impl FnOnce(&mut Absences) -> T) -> T {
        let mut absences = self.absences.lock();
        let result = change(&mut absences);
        if absences.has_news() {
            absences.tell(&mut *self.write());
            self.absence_news.send_replace(());
        }
        result
    }

    /// Returns a receiver that changes whenever entries may have been withheld or released.
    pub fn absence_news(&self) -> watch::Receiver<()> {
        self.absence_news.subscribe()
    }

    /// Waits while the entry for a request is withheld, until that has lasted for `patience`.
    pub async fn until_released(
        &self,
        lookup: &Lookup<'_>,
        clock: &dyn Clock,
        patience: Duration,
        deadline: Option<Instant>,
    ) {
        let withheld_since = || self.read().withheld_since(lookup, clock.now());
        let Some(since) = withheld_since() else { return };
        let end = Instant::now() + (since + patience).since(clock.now());
        let end = deadline.map_or(end, |deadline| deadline.min(end));
        let mut news = self.absence_news();
        while withheld_since().is_some() && timeout_at(end, news.changed()).await.is_ok() {}
    }
}
