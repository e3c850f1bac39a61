//! Queries the healthy instances of a service in Consul, and blocks until they change.

use std::time::Duration;

use crate::protocols::ResponseError;
use crate::protocols::consul;

use super::{POLL_INTERVAL_MIN, Query, QueryResult, RESPONSE_BYTES_MAX};
use crate::client::{Client, read_body};

impl Query<'_> {
    pub(super) async fn consul(&mut self, client: Client<'_>) -> QueryResult {
        let sent = self.index;
        let response = client.get(&consul::target(self.service, sent, client.config.interval)).await?;
        let header = |name| response.headers().get(name)?.to_str().ok();
        let index = header("x-consul-index").and_then(|index| index.parse().ok());
        let index =
            index.ok_or(ResponseError::Invalid("has no X-Consul-Index; check `discovery.consul.url`"))?;
        let is_filtered = header("x-consul-results-filtered-by-acls") == Some("true");
        let body = read_body(response, RESPONSE_BYTES_MAX).await?;
        let instances = self.discovery.parse(body.len(), move || consul::instances(&body)).await?;
        if is_filtered && instances.is_empty() {
            return Err(ResponseError::Invalid(
                "hides all instances; give the token `service:read` and `node:read`",
            )
            .into());
        }
        if self.watching.is_none() {
            self.watching = self.discovery.consul_watches.try_acquire().ok();
        }
        if self.watching.is_none() {
            return Ok((instances, client.config.interval));
        }
        self.index = consul::next_index(sent, index);
        Ok((instances, if self.index == sent { POLL_INTERVAL_MIN } else { CHANGE_INTERVAL_MIN }))
    }
}

/// Limits the blocking queries for a service that changes all the time.
const CHANGE_INTERVAL_MIN: Duration = Duration::from_millis(50);
