//! Asks peers for the purges that this node has missed while it was away.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use graticule_gossip_core::NodeName;
use graticule_node_cache_core::{Absences, MissedPurge, Purge, Question};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::missed;
use super::order::call;
use crate::AdminState;

/// A peer's answer, whose purges are applied.
pub(super) struct Answer {
    /// How far back the peer knows what was missed, if not from the beginning.
    memory: Option<Duration>,
}

/// Never ends. A node whose cache is not used does nothing.
pub(super) async fn run(state: &AdminState) {
    let cache = &state.shared.cache;
    cache.until_used().await;
    let mut news = cache.absence_news();
    let mut asking = FuturesUnordered::new();
    loop {
        let generation_of = |node: &NodeName| {
            let view = state.view.borrow();
            view.member(node).filter(|member| member.alive).map(|member| member.announcement.generation)
        };
        for question in cache.update_absences(|absences| absences.poll(state.clock.now(), generation_of)) {
            asking.push(settle(state, question));
        }
        news.mark_unchanged();
        tokio::select! {
            biased;
            () = sleep(Absences::POLL_INTERVAL) => {}
            Ok(()) = news.changed() => {}
            Some(()) = asking.next() => {}
        }
    }
}

async fn settle(state: &AdminState, question: Question) {
    let answer = ask(state, &question.node).await;
    state.shared.cache.update_absences(|absences| match answer {
        Some(Answer { memory }) => absences.handle_answer(&question, memory),
        None => absences.handle_failure(&question, state.clock.now()),
    });
}

/// Applies the purges that `peer` has for this node. Returns `None` if it has not answered.
pub(super) async fn ask(state: &AdminState, peer: &NodeName) -> Option<Answer> {
    let answer =
        call(state, peer, missed::question(state)).await.ok().filter(|answer| answer.status == 200)?;
    let (memory, records) = str::from_utf8(&answer.body).ok()?.split_once('\n')?;
    let memory = if memory == "all" { None } else { Some(Duration::from_millis(memory.parse().ok()?)) };
    let mut applied = 0_usize;
    for record in MissedPurge::read(records, state.clock.now())? {
        applied += usize::from(apply(state, &record));
        yield_now().await;
    }
    if applied > 0 {
        tracing::info!(node = %peer, purges = applied, "caught up on missed purges");
    }
    Some(Answer { memory })
}

/// Returns `false` if another peer has named the purge before.
fn apply(state: &AdminState, record: &MissedPurge) -> bool {
    if !state.missed_purges.table().begin_to_apply(record.id) {
        return false;
    }
    // A later release may know other kinds.
    let purge = record.purge.parse().unwrap_or(Purge::All);
    let mut store = state.shared.cache.write();
    match &record.tenant {
        Some(tenant) => store.purge(tenant, &purge),
        None => store.purge_all_tenants(),
    }
    true
}
