//! Copies the earlier texts that this node lacks to its disk: from one node at a time, page by page, while it serves.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::BodyError;
use graticule_node_consensus::history::{Completeness, Response};
use tokio::time::{sleep, timeout};

use super::context::Context;
use crate::history::texts::FileReader;

/// Only returns if the loop that saves has ended.
pub(super) async fn run(context: &Context, reader: &FileReader) {
    let mut failures = 0;
    let mut completeness = Completeness::Complete;
    loop {
        let new_gaps = context.consensus.lacks_texts.notified();
        match completeness {
            Completeness::Complete => new_gaps.await,
            Completeness::Copying => sleep(RETRY_PAUSE).await,
            Completeness::Lost => timeout(LOST_PAUSE, new_gaps).await.unwrap_or_default(),
        }
        let source = source(context, failures);
        if let Some(from) = &source
            && let Err(error) = copy(context, reader, from).await
        {
            tracing::debug!(%from, %error, "cannot copy earlier texts");
        }
        let Ok(result) = reader.run(|file| file.archive.finish_attempt()).await else { return };
        if result == Completeness::Lost && completeness != result {
            tracing::warn!("cannot get some earlier texts of documents from other nodes; still trying");
        }
        completeness = result;
        failures += usize::from(source.is_some() && completeness != Completeness::Complete);
    }
}

/// Returns the node to ask after so many failures. Voters come first, because they are rarely new.
fn source(context: &Context, failures: usize) -> Option<NodeName> {
    let voters = context.mesh.voters();
    let mut nodes = context.mesh.linked_nodes();
    nodes.sort_by_key(|node| !voters.contains(node));
    nodes.get(failures.checked_rem(nodes.len())?).cloned()
}

/// Asks for each missing text once. A page is saved before the next is requested.
async fn copy(context: &Context, reader: &FileReader, from: &NodeName) -> Result<(), BodyError> {
    let mut after = None;
    loop {
        let queries = reader.run(move |file| file.archive.missing_after(after.as_ref())).await?;
        if queries.is_empty() {
            return Ok(());
        }
        let response = context.mesh.copy_texts(from, queries.clone()).await?;
        let decoded = context.background.run(move || Response::decode(&response)).await;
        let mut page = match decoded.map_err(|_| "decoding the response has panicked")?? {
            Response::Texts(page) => page,
            Response::Refused(error) => return Err(error.into()),
            _ => return Err("unexpected response".into()),
        };
        let asked = queries.iter().take(page.len()).map(|query| &query.path);
        if page.is_empty() || !asked.eq(page.iter().map(|found| &found.path)) {
            return Err("it has responded with other documents".into());
        }
        after = page.last().map(|found| found.path.clone());
        page.retain(|found| !found.texts.is_empty());
        if !page.is_empty() && !context.consensus.save_texts(page).await? {
            return Err("this node cannot save them".into());
        }
    }
}

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const LOST_PAUSE: Duration = Duration::from_mins(1);
