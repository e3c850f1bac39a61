//! Streams lists to clients: first the whole lists, and then their changes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures_util::future::select_all;
use graticule_node_api::{List, Problem, WatchEnd, WatchQuery};
use graticule_node_core::access_log::EntryFilter;
use graticule_node_core::change_log::LogPosition;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use super::super::event_stream::event_stream;
use super::super::{AdminState, problem};
use super::fleet::FleetList;
use super::report::{read_query, written};
use super::{Audience, ListKey};
use crate::task;

/// A list that a client watches, and the position up to which it has been sent.
struct Watched {
    list: List,
    entries: Arc<FleetList>,
    position: Option<LogPosition>,
}

/// Streams the lists of `query`, and then their changes. `last_event` is the `Last-Event-ID` header.
pub(in crate::admin) fn watch(
    state: &Arc<AdminState>,
    query: &WatchQuery,
    (token, last_event): (Option<&str>, Option<&str>),
) -> Result<Response, Problem> {
    let (lists, filter) = read_query(query)?;
    let slot = Arc::clone(&state.watchers).try_acquire_owned().map_err(|_| {
        let detail =
            format!("{WATCHERS_MAX} clients already watch lists of this node; disconnect one of them, or use another node");
        problem(429, "too-many-subscribers", "Too many subscribers", detail)
    })?;
    // A browser that reconnects repeats the query with its old position.
    let known = last_event.or(query.after.as_deref()).unwrap_or_default();
    let watched = lists.into_iter().map(|list| {
        let filter = if list == List::Requests { filter.clone() } else { EntryFilter::default() };
        let key = ListKey { list, filter, audience: Audience::Own };
        Watched {
            list,
            entries: state.fleet_lists.open(state, key, token),
            position: position_of(known, list),
        }
    });
    let (watched, state) = (watched.collect(), Arc::clone(state));
    let (events, sent) = mpsc::channel(1);
    let end = Arc::new(OnceLock::new());
    let response = event_stream(sent, Arc::clone(&end));
    task::spawn_detached("list watcher", async move {
        if let Err(reason) = follow(&state, watched, &events).await {
            // It is sent after all events before it.
            let data = serde_json::to_string(&WatchEnd { reason: reason.to_owned() }).unwrap_or_default();
            let _ = end.set(Bytes::from(format!("event: end\ndata: {data}\n\n")));
        }
        drop(slot);
    });
    Ok(response)
}

/// Returns the position of a list in an event's id.
fn position_of(id: &str, list: List) -> Option<LogPosition> {
    let mut positions = id.split(',').filter_map(|part| part.trim().split_once(':'));
    positions.find(|(name, _)| *name == list.name())?.1.parse().ok()
}

/// Returns the positions of all lists as the id of an event.
fn id(watched: &[Watched]) -> String {
    let position = |watched: &Watched| Some(format!("{}:{}", watched.list.name(), watched.position?));
    watched.iter().filter_map(position).collect::<Vec<_>>().join(",")
}

/// Sends changes until the client disconnects. The error says why the stream ends early.
async fn follow(
    state: &AdminState,
    mut watched: Vec<Watched>,
    events: &mpsc::Sender<Bytes>,
) -> Result<(), &'static str> {
    let mut published: Vec<_> = watched.iter().map(|watched| watched.entries.published()).collect();
    // The response head is sent with the first bytes.
    send(events, Bytes::from_static(b": lists follow\n\n")).await?;
    let mut keep_alive = Instant::now() + KEEP_ALIVE_INTERVAL;
    loop {
        for at in 0..watched.len() {
            while *published[at].borrow_and_update() {
                let (entries, position) = (Arc::clone(&watched[at].entries), watched[at].position);
                let read = state.background.run(move || {
                    let delta = entries.since(position, EVENT_BYTES_MAX);
                    let is_empty = delta.entries.is_empty() && delta.removed.is_empty() && !delta.is_complete;
                    (delta.position, delta.has_more, (!is_empty).then(|| written(&delta)))
                });
                let (position, has_more, update) =
                    read.await.ok_or("the node could not read its lists; see its log")?;
                watched[at].position = Some(position);
                if let Some(update) = update {
                    let (id, name) = (id(&watched), watched[at].list.name());
                    send(events, format!("id: {id}\nevent: {name}\ndata: {update}\n\n").into()).await?;
                    keep_alive = Instant::now() + KEEP_ALIVE_INTERVAL;
                }
                if !has_more {
                    break;
                }
            }
        }
        let changed = select_all(published.iter_mut().map(|published| Box::pin(published.changed())));
        tokio::select! {
            () = events.closed() => return Ok(()),
            changed = timeout_at(keep_alive, changed) => if changed.is_err() {
                // A lost connection is detected only by writing to it.
                send(events, Bytes::from_static(b": still here\n\n")).await?;
                keep_alive = Instant::now() + KEEP_ALIVE_INTERVAL;
            },
        }
    }
}

/// Sends an event after the one before it. Fails if the client does not read that one in time.
async fn send(events: &mpsc::Sender<Bytes>, event: Bytes) -> Result<(), &'static str> {
    match timeout(TAKE_TIMEOUT, events.send(event)).await {
        Ok(_) => Ok(()),
        Err(_) => Err("events were not read in time; connect again with `after` to get the missing ones"),
    }
}

/// The maximum number of clients that watch lists.
pub(in crate::admin) const WATCHERS_MAX: usize = 32;
/// Larger updates are sent as several events.
const EVENT_BYTES_MAX: usize = 256 * 1024;
/// How long an event may wait for the client to read the one before it.
const TAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stream may be silent before a comment is sent.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
