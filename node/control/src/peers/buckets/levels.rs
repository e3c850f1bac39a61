//! Asks peers for the levels of their buckets, after a start and after missed reports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::StreamKind;
use quinn::SendStream;
use tokio::time::{Instant, sleep, timeout};

use super::{REVIEW_INTERVAL, frames};
use crate::peers::{Link, Mesh};

impl Mesh {
    /// Asks one node of each region, because regions may know different clients: as soon as possible, and again when this
    /// node has joined. By then, it has the current documents, and its peers send it their reports. Afterwards, asks the
    /// nodes whose reports were lost.
    pub(super) async fn catch_up_on_levels(&self) {
        let mut known_regions = BTreeSet::new();
        let mut is_joining = true;
        loop {
            if is_joining && !*self.shared.readiness.joining.borrow() {
                is_joining = false;
                known_regions.clear();
            }
            let mut sources = self.buckets.gaps.take();
            for peer in self.view().live().filter(|peer| peer.shares_buckets) {
                if !known_regions.contains(&peer.region) && self.links.to(&peer.node).is_some() {
                    sources.entry(peer.region.clone()).or_insert_with(|| peer.node.clone());
                }
            }
            let began = Instant::now();
            let results = join_all(sources.values().map(|node| self.ask_for_levels(node))).await;
            for ((region, node), result) in sources.into_iter().zip(results) {
                if let Err(error) = result {
                    tracing::debug!(%node, %error, "cannot get the levels of rate limits");
                    known_regions.remove(&region);
                } else {
                    known_regions.insert(region);
                }
            }
            // Links that fail again and again must not keep nodes busy with large tables.
            sleep(began.elapsed().max(if is_joining { JOINING_INTERVAL } else { REVIEW_INTERVAL })).await;
        }
    }

    async fn ask_for_levels(&self, node: &NodeName) -> Result<(), BodyError> {
        let link = self.links.to(node).ok_or("no tunnel")?;
        let asked_at = self.world.clock.now();
        let exchange = async {
            let (mut sender, mut receiver) = link.connection.open_bi().await?;
            sender.write_all(&StreamKind::Buckets.preface()).await?;
            sender.finish()?;
            while let Some(report) = frames::read(&mut receiver).await? {
                self.shared.snapshot().budgets.lower_to(&report, asked_at);
            }
            Ok(())
        };
        timeout(LEVELS_TIMEOUT, exchange).await?
    }

    /// Sends a peer the levels that its region may know.
    pub(in crate::peers) async fn answer_with_levels(
        &self,
        link: &Link,
        mut sender: SendStream,
    ) -> Result<(), BodyError> {
        let answer = async {
            sender.set_priority(LEVELS_PRIORITY)?;
            let _turn = self.buckets.levels.acquire().await?;
            let snapshot = self.shared.snapshot();
            let region = snapshot.policy.fleet.region_by_name(&link.peer.region).ok_or("unknown region")?;
            let (budgets, now) = (Arc::clone(&snapshot.budgets), self.world.clock.now());
            let encode = move || budgets.levels_for(region, now).iter().map(frames::encode).collect();
            let mut chunks: Vec<_> = self.buckets.background.run(encode).await.map_err(|_| "no levels")?;
            sender.write_all_chunks(&mut chunks).await?;
            Ok(sender.finish()?)
        };
        let result: Result<(), BodyError> =
            timeout(LEVELS_TIMEOUT, answer).await.unwrap_or_else(|late| Err(late.into()));
        if result.is_err() {
            // A stream that is only dropped would look like a complete answer.
            let _ = sender.reset(0u32.into());
        }
        result
    }
}

/// Below that of all other streams, also of long messages about the history.
const LEVELS_PRIORITY: i32 = -2;
const JOINING_INTERVAL: Duration = Duration::from_millis(100);
const LEVELS_TIMEOUT: Duration = Duration::from_mins(1);
