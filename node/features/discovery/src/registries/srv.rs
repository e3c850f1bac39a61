//! Looks up the SRV records of a service in DNS.

use std::time::Duration;

use super::{POLL_INTERVAL_MIN, Query, QueryResult};
use crate::client::QueryError;

impl Query<'_> {
    pub(super) async fn srv(&self) -> QueryResult {
        let (mut instances, ttl) =
            self.discovery.world.names.lookup_srv(&self.service.name).await.map_err(QueryError::Dns)?;
        let ttl = if instances.is_empty() { ABSENT_INTERVAL } else { ttl };
        // This target means that the service is deliberately absent (RFC 2782).
        instances.retain(|instance| instance.host != ".");
        Ok((instances, ttl.clamp(POLL_INTERVAL_MIN, SRV_INTERVAL_MAX)))
    }
}

/// The time between lookups of a name without records, which is how registries show a service without instances.
const ABSENT_INTERVAL: Duration = Duration::from_secs(2);
/// The addresses of targets are looked up with the SRV records, and may expire before them.
const SRV_INTERVAL_MAX: Duration = Duration::from_secs(30);
