//! Queries the instances of an application in Eureka, which may have several servers.

use std::time::Duration;

use crate::protocols::eureka::{self, Listing, Memory};
use graticule_node_base::resolved::Instance;
use http::StatusCode;
use tokio::time::timeout;

use super::{Query, QueryResult, RESPONSE_BYTES_MAX};
use crate::client::{Client, QUERY_TIMEOUT, QueryError, read_body};

impl Query<'_> {
    pub(super) async fn eureka(&mut self, client: Client<'_>) -> QueryResult {
        let listing = self.best_listing(client).await.inspect_err(|_| self.memory.handle_outage())?;
        let removals = if self.memory.misses_any(&listing) {
            let asking = self.removals(Client { server: self.server, ..client });
            timeout(SERVER_TIMEOUT_MIN, asking).await.ok().and_then(Result::ok)
        } else {
            None
        };
        let instances =
            self.memory.handle_listing(&listing, removals.as_deref(), self.discovery.world.clock.now());
        Ok((instances, client.config.interval))
    }

    /// Returns why instances are in use that Eureka does not list, if any are.
    pub(super) fn warning(&self) -> Option<String> {
        self.memory.keeps_lost().then(|| {
            let seconds = Memory::GRACE.as_secs();
            format!("Eureka has lost instances, as in a restart; they have {seconds} s to register again")
        })
    }

    /// Asks the servers in turn until one lists all known instances. Otherwise returns the longest listing, because a
    /// server that has just started knows less than the others.
    async fn best_listing(&mut self, client: Client<'_>) -> Result<Listing, QueryError> {
        let servers = 1 + client.config.other_urls.len();
        let limit = (QUERY_TIMEOUT / servers as u32).max(SERVER_TIMEOUT_MIN);
        let mut best: Option<Listing> = None;
        let mut failure = None;
        for server in (self.server..servers).chain(0..self.server) {
            let asked = timeout(limit, self.listing(Client { server, ..client })).await;
            match asked.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(listing) if listing.count() > 0 && !self.memory.misses_any(&listing) => {
                    self.server = server;
                    return Ok(listing);
                }
                Ok(listing) if best.as_ref().is_none_or(|best| listing.count() > best.count()) => {
                    self.server = server;
                    best = Some(listing);
                }
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
        match (best, failure) {
            (None, Some(error)) => Err(error),
            (best, failure) => {
                let best = best.unwrap_or_default();
                // The server that has failed may be the only one that has not restarted.
                if failure.is_some() && best.count() == 0 {
                    self.memory.handle_outage();
                }
                Ok(best)
            }
        }
    }

    async fn listing(&self, client: Client<'_>) -> Result<Listing, QueryError> {
        match client.get(&eureka::target(self.service)).await {
            // Eureka forgets an application with its last instance.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(Listing::default()),
            response => {
                let body = read_body(response?, RESPONSE_BYTES_MAX).await?;
                let is_secure = self.service.selector.is_some();
                self.discovery.parse(body.len(), move || eureka::listing(&body, is_secure)).await
            }
        }
    }

    async fn removals(&self, client: Client<'_>) -> Result<Vec<Instance>, QueryError> {
        let body = read_body(client.get(eureka::CHANGES_TARGET).await?, RESPONSE_BYTES_MAX).await?;
        let service = self.service.clone();
        self.discovery.parse(body.len(), move || eureka::removals(&body, &service)).await
    }
}

/// The least time that one of several servers has for a response.
const SERVER_TIMEOUT_MIN: Duration = Duration::from_secs(3);
