//! Loads the data of one screen, and prints it.

use std::io::{self, Write};
use std::time::Duration;

use graticule_cli_common::Silent;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::channels;
use super::error::ConsoleError;
use crate::connection::{self, Access};
use crate::options::Options;
use crate::state::{Event, Link, State};
use crate::subscriptions::Subscriptions;
use crate::view;

/// Updates the state until the data of its screen has arrived. Fails if it does not.
pub(super) async fn load(state: &mut State, access: Access) -> Result<(), ConsoleError> {
    let (mut channels, ends) = channels(state);
    let addresses = access.addresses.len();
    let time = SNAPSHOT_TIMEOUT + Silent::AFTER * addresses.saturating_sub(1) as u32;
    let mut loader = Loader { state, events: &mut channels.events };
    let complete = async {
        tokio::select! { () = loader.run(addresses) => Ok(()), ended = connection::run(access, ends) => ended }
    };
    let is_late = timeout(time, complete).await.ok().transpose()?.is_none();
    match &state.link {
        Link::Lost(_, why) => Err(ConsoleError::NoUsableAddress(why.clone())),
        _ if is_late => Err(ConsoleError::Late(Silent)),
        Link::Connecting | Link::Connected(_) => Ok(()),
    }
}

/// Applies the events of a connection to a state.
struct Loader<'l> {
    state: &'l mut State,
    events: &'l mut mpsc::Receiver<Event>,
}

impl Loader<'_> {
    /// Returns when the screen is complete, or when the connection has failed `tries` times.
    async fn run(&mut self, mut tries: usize) {
        while !is_complete(self.state) {
            let Some(event) = self.events.recv().await else { return };
            tries -= usize::from(matches!(event, Event::Link(Link::Lost(..))));
            let _ = self.state.handle(event, Duration::ZERO);
            // Every address has failed, so waiting for the timeout is useless.
            if tries == 0 {
                return;
            }
        }
        // Distant nodes report later than the first ones.
        let _ = timeout(SETTLING_TIME, self.apply_all()).await;
    }

    async fn apply_all(&mut self) {
        while let Some(event) = self.events.recv().await {
            let _ = self.state.handle(event, Duration::ZERO);
        }
    }
}

/// Returns whether all data that the current screen needs has arrived.
fn is_complete(state: &State) -> bool {
    let Subscriptions { lists, why, document, voters, capacity, .. } = state.subscriptions();
    state.fleet.health.is_some()
        && lists.iter().all(|list| state.fleet.is_loaded(*list))
        && (why.is_none() || state.fleet.why.is_some())
        && (document.is_none() || state.fleet.document.is_some())
        && (!voters || state.fleet.voters.is_some())
        && (!capacity || state.fleet.capacity.is_some())
}

/// Prints the current screen as text or as an image.
pub(super) fn print(state: &State, options: &Options) -> Result<(), ConsoleError> {
    let draw = if options.svg { view::as_svg } else { view::as_text };
    let text = draw(state, options.size);
    match io::stdout().write_all(text.as_bytes()) {
        // A reader such as `head` may close the pipe early.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(ConsoleError::Print(error)),
        _ => Ok(()),
    }
}

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLING_TIME: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing;

    #[test]
    fn screen_is_complete_when_its_own_lists_have_arrived_even_if_they_are_empty() {
        let mut state = testing::state_after("nodes", testing::empty());
        state.fleet.pools.updated = None;
        assert!(is_complete(&state));
        state.go("pools").unwrap();
        assert!(!is_complete(&state));
    }

    #[test]
    fn why_waits_for_its_answer_only_if_a_request_is_described() {
        assert!(is_complete(&testing::state_after("why", testing::empty())));
        assert!(!is_complete(&testing::state_after("why acme", testing::empty())));
        assert!(is_complete(&testing::state("why acme")));
    }

    #[tokio::test]
    async fn loading_ends_when_every_address_has_failed() {
        let (sender, mut events) = mpsc::channel(3);
        for event in [testing::lost(), testing::lost(), testing::connected()] {
            sender.try_send(event).unwrap();
        }
        drop(sender);
        let mut state = testing::state_after("nodes", []);
        Loader { state: &mut state, events: &mut events }.run(2).await;
        assert!(matches!(state.link, Link::Lost(..)) && events.len() == 1);
    }
}
