//! Starts the console in the mode that its options select: connected to a fleet, or replaying a recording.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::time::Duration;

use graticule_cli_common::{input, stop_signal};
use tokio::signal::unix::SignalKind;
use tokio::sync::{mpsc, watch};

use crate::connection::ConnectionChannels;
use crate::fleet::Answer;
use crate::options::Options;
use crate::recording::{Player, Recorder, RecordingError};
use crate::state::{Event, Link, State};
use crate::subscriptions::{Command, Subscriptions};
use crate::theme::Level;

mod error;
mod interaction;
mod playback;
mod snapshot;
mod switch;
mod terminal;

pub use error::ConsoleError;

/// Runs the console until the operator quits, or prints a snapshot.
pub fn run(options: &Options) -> Result<(), ConsoleError> {
    let mut state = State::new(options.theme);
    state.go(options.snapshot.as_ref().unwrap_or(&options.screen))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ConsoleError::Runtime)?;
    let result = match &options.replay {
        Some(path) => runtime.block_on(run_replay(state, read_recording(path)?, options)),
        None => runtime.block_on(run_connected(state, &options.with_named_context())),
    };
    // The thread that waits for keys ends with the process.
    runtime.shutdown_background();
    result
}

async fn run_replay(mut state: State, mut player: Player, options: &Options) -> Result<(), ConsoleError> {
    if options.snapshot.is_none() {
        return playback::replay(state, player).await.map_err(ConsoleError::Terminal);
    }
    player.jump(Duration::MAX, &mut state);
    state.replay = Some("recording".to_owned());
    snapshot::print(&state, options)
}

async fn run_connected(mut state: State, options: &Options) -> Result<(), ConsoleError> {
    let (access, is_read_only) = options.access()?;
    state.set_context(options.fleet.context.clone(), is_read_only);
    if options.snapshot.is_some() {
        Box::pin(snapshot::load(&mut state, access)).await?;
        return snapshot::print(&state, options);
    }
    let recorder = options.record.as_deref().map(create_recording).transpose()?;
    state.is_recording = recorder.is_some();
    Box::pin(interaction::interact(state, options, access, recorder)).await
}

fn read_recording(path: &Path) -> Result<Player, ConsoleError> {
    let failed = |error| ConsoleError::Replay { path: path.to_owned(), error };
    let text =
        input::read_text(path, RECORDING_BYTES_MAX).map_err(RecordingError::Unopened).map_err(failed)?;
    Player::read(text.as_bytes()).map_err(failed)
}

fn create_recording(path: &Path) -> Result<Recorder<BufWriter<File>>, ConsoleError> {
    let recorder = File::create_new(path).and_then(|file| Recorder::new(BufWriter::new(file)));
    recorder.map_err(|error| ConsoleError::CreateRecording { path: path.to_owned(), error })
}

/// The console's ends of the channels to the connection.
struct Channels {
    subscriptions: watch::Sender<Subscriptions>,
    commands: mpsc::Sender<Command>,
    events: mpsc::Receiver<Event>,
    /// The drains and cordons that were sent, and have no result yet.
    changes_pending: usize,
}

fn channels(state: &State) -> (Channels, ConnectionChannels) {
    let (sender, events) = mpsc::channel(EVENTS_MAX);
    let (subscriptions, wants) = watch::channel(state.subscriptions());
    let (commands, received) = mpsc::channel(COMMANDS_MAX);
    (
        Channels { subscriptions, commands, events, changes_pending: 0 },
        ConnectionChannels { subscriptions: wants, commands: received, events: sender },
    )
}

impl Channels {
    /// Notices the end of changes. A lost connection cancels all.
    fn observe(&mut self, event: &Event) {
        match event {
            Event::Answer(answer) if matches!(**answer, Answer::DrainResults(_)) => {
                self.changes_pending = self.changes_pending.saturating_sub(1);
            }
            Event::Link(Link::Lost(..)) => self.changes_pending = 0,
            _ => {}
        }
    }

    /// Sends changed subscriptions and new commands to the connection.
    fn update(&mut self, state: &mut State) {
        let new = state.subscriptions();
        self.subscriptions.send_if_modified(|subscriptions| {
            let is_changed = *subscriptions != new;
            *subscriptions = new;
            is_changed
        });
        for command in state.take_commands() {
            let is_change = matches!(command, Command::Drain(..));
            if self.commands.try_send(command).is_ok() {
                self.changes_pending += usize::from(is_change);
            } else {
                state.notice =
                    Some(("the last command is still running; try again".to_owned(), Level::Warning));
            }
        }
    }
}

/// Returns a future that completes when the process receives a termination signal.
fn stopped() -> io::Result<impl Future<Output = ()>> {
    stop_signal(&[SignalKind::quit()])
}

/// The minimum time between two frames, unless there is input.
const FRAME_INTERVAL: Duration = Duration::from_millis(200);
/// The capacity of the event queue.
const EVENTS_MAX: usize = 256;
const COMMANDS_MAX: usize = 4;
const RECORDING_BYTES_MAX: usize = 2 << 30;

#[cfg(test)]
mod tests {
    use ratatui::crossterm::event::KeyCode;

    use super::*;
    use crate::view::testing;

    #[test]
    fn change_is_pending_until_its_result_or_the_loss_of_the_connection() {
        for end in [Event::from(Answer::DrainResults(Vec::new())), testing::lost()] {
            let mut state = testing::state("nodes");
            let (mut channels, _connection) = channels(&state);
            for key in ['u', 'y'] {
                let _ = state.handle(Event::Key(KeyCode::Char(key).into()), Duration::ZERO);
            }
            channels.update(&mut state);
            channels.observe(&Event::KeepAlive);
            assert_eq!(channels.changes_pending, 1);
            channels.observe(&end);
            assert_eq!(channels.changes_pending, 0);
        }
    }
}
