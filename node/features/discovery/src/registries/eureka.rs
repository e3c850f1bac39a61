//! Queries the instances of an application in Eureka.

use graticule_node_discovery_core::registries::eureka;
use http::StatusCode;

use super::{Query, QueryResult, RESPONSE_BYTES_MAX};
use crate::client::{Client, read_body};

impl Query<'_> {
    pub(super) async fn eureka(&self, client: Client<'_>) -> QueryResult {
        let instances = match client.get(&eureka::target(self.service)).await {
            // Eureka forgets an application with its last instance.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Vec::new(),
            response => {
                let body = read_body(response?, RESPONSE_BYTES_MAX).await?;
                let is_secure = self.service.selector.is_some();
                self.discovery.parse(body.len(), move || eureka::instances(&body, is_secure)).await?
            }
        };
        Ok((instances, client.config.interval))
    }
}
