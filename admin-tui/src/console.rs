//! The event loop, which connects the terminal, the admin API and the state.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use graticule_node_api::connection_advice;
use ratatui::crossterm::event::KeyEvent;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep_until, timeout};

use crate::connection::{self, Access, ConnectionChannels};
use crate::keys::{self, Action};
use crate::options::Options;
use crate::recording::{Player, Recorder};
use crate::state::{Event, Link, Mode, State};
use crate::wanted::{Command, Subscriptions};
use crate::{theme::Level, view};

mod terminal;

use terminal::{Input, Screen};

/// Runs the console until the operator quits, or prints a snapshot. Returns an error message for the
/// operator.
pub fn run(options: &Options) -> Result<(), String> {
    let mut state = State::new(options.theme);
    state.go(options.snapshot.as_ref().unwrap_or(&options.screen))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
    let result = runtime.block_on(async {
        if let Some(path) = &options.replay {
            let failed = |error: &dyn std::fmt::Display| format!("cannot replay {}: {error}", path.display());
            let file = File::open(path).map_err(|error| failed(&error))?;
            let player = Player::read(BufReader::new(file)).map_err(|error| failed(&error))?;
            return match options.snapshot {
                Some(_) => print_end(state, player, options),
                None => replay(state, player).await.map_err(unusable),
            };
        }
        let (access, is_read_only) = options.access()?;
        if is_read_only {
            state.read_only = Some("nothing is changed in read-only mode");
        }
        if options.snapshot.is_some() {
            return Box::pin(snapshot(state, access, options)).await;
        }
        let recorder = options.record.as_ref().map(|path| {
            let file = File::create_new(path).and_then(|file| Recorder::new(BufWriter::new(file)));
            file.map_err(|error| format!("cannot record to {}: {error}", path.display()))
        });
        interact(state, access, recorder.transpose()?).await
    });
    // The thread that waits for keys ends with the process.
    runtime.shutdown_background();
    result
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes it by value")]
fn unusable(error: io::Error) -> String {
    format!("cannot use the terminal: {error}")
}

/// The console's ends of the channels to the connection.
struct Channels {
    wanted: watch::Sender<Subscriptions>,
    commands: mpsc::Sender<Command>,
    events: mpsc::Receiver<Event>,
}

fn channels(state: &State) -> (Channels, ConnectionChannels) {
    let (sender, events) = mpsc::channel(EVENTS_MAX);
    let (wanted, wants) = watch::channel(state.wanted());
    let (commands, received) = mpsc::channel(COMMANDS_MAX);
    (
        Channels { wanted, commands, events },
        ConnectionChannels { wanted: wants, commands: received, events: sender },
    )
}

impl Channels {
    /// Sends changed subscriptions and new commands to the connection.
    fn update(&self, state: &mut State) {
        let new = state.wanted();
        self.wanted.send_if_modified(|wanted| {
            let is_changed = *wanted != new;
            *wanted = new;
            is_changed
        });
        for command in state.take_commands() {
            if self.commands.try_send(command).is_err() {
                state.notice =
                    Some(("the last command is still running; try again".to_owned(), Level::Warning));
            }
        }
    }
}

async fn interact(
    mut state: State,
    access: Access,
    mut recorder: Option<Recorder<BufWriter<File>>>,
) -> Result<(), String> {
    let (mut channels, ends) = channels(&state);
    let mut connection = pin!(connection::run(access, ends));
    let mut stop = pin!(stopped().map_err(unusable)?);
    let mut screen = Screen::open().map_err(unusable)?;
    let (start, mut ticks) = (Instant::now(), interval(TICK));
    // When the next frame may be drawn, and whether there is anything new to draw.
    let (mut redraw, mut is_outdated) = (start, true);
    loop {
        let mut is_urgent = false;
        let mut next = tokio::select! {
            input = screen.next() => Some(input),
            event = channels.events.recv() => event.map(Input::Event),
            ended = &mut connection => { drop(screen); return ended }
            _ = ticks.tick() => Some(Input::Event(Event::Tick)),
            () = sleep_until(redraw), if is_outdated => Some(Input::Event(Event::Tick)),
            () = &mut stop => None,
        };
        if next.is_none() {
            return Ok(());
        }
        // Events that are already queued are drawn in the same frame.
        while let Some(input) = next {
            is_urgent |= !matches!(input, Input::Event(_));
            let event = screen.event(input, &state);
            let now = start.elapsed();
            if let Some(recorder) = &mut recorder
                && let Err(error) = recorder.record(&event, now)
            {
                return Err(format!("cannot write the recording: {error}"));
            }
            if state.handle(event, now).is_break() {
                return Ok(());
            }
            next = channels.events.try_recv().ok().map(Input::Event);
        }
        channels.update(&mut state);
        // Input is drawn immediately. Data may arrive many times a second, so its frames are limited.
        is_outdated = !is_urgent && Instant::now() < redraw;
        if !is_outdated {
            screen.draw(&state).map_err(unusable)?;
            redraw = Instant::now() + FRAME_INTERVAL;
        }
    }
}

/// Returns a future that completes when the process receives a termination signal.
fn stopped() -> io::Result<impl Future<Output = ()>> {
    let [mut terminate, mut hang_up] = [signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let [mut interrupt, mut quit] = [signal(SignalKind::interrupt())?, signal(SignalKind::quit())?];
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
            _ = interrupt.recv() => {}
            _ = quit.recv() => {}
        }
    })
}

/// Plays a recording until the operator quits.
async fn replay(mut state: State, mut player: Player) -> io::Result<()> {
    state.read_only = Some("a recording cannot be changed");
    let mut stop = pin!(stopped()?);
    let mut screen = Screen::open()?;
    let (mut ticks, mut is_playing) = (interval(FRAME_INTERVAL), true);
    player.jump(Duration::ZERO, &mut state);
    show_progress(&mut state, &player, is_playing);
    loop {
        tokio::select! {
            () = &mut stop => return Ok(()),
            _ = ticks.tick() => if is_playing && !player.has_ended() {
                let time = player.time() + FRAME_INTERVAL;
                player.jump(time, &mut state);
            },
            input = screen.next() => {
                let is_typing = matches!(state.mode, Mode::Prompt(..));
                match &input {
                    Input::Key(key) if !is_typing && control(*key, &mut player, &mut state, &mut is_playing) => {}
                    _ => {
                        let (event, now) = (screen.event(input, &state), state.now);
                        if state.handle(event, now) == ControlFlow::Break(()) {
                            return Ok(());
                        }
                    }
                }
            }
        }
        show_progress(&mut state, &player, is_playing);
        screen.draw(&state)?;
    }
}

fn show_progress(state: &mut State, player: &Player, is_playing: bool) {
    let how = match (player.has_ended(), is_playing) {
        (true, _) => ", ended",
        (false, true) => "",
        (false, false) => ", paused",
    };
    let (now, length) = (state.now.as_secs_f64(), player.length().as_secs_f64());
    state.replay = Some(format!("recording: {now:.1} of {length:.1} s{how}"));
}

/// Handles a playback key. Returns whether the key is one.
fn control(key: KeyEvent, player: &mut Player, state: &mut State, is_playing: &mut bool) -> bool {
    let Some(action) = keys::action(key) else { return false };
    match action {
        Action::Pause => *is_playing = !*is_playing,
        Action::StepForward => player.step(state),
        Action::StepBack => player.step_back(state),
        Action::JumpForward => player.jump(player.time() + JUMP, state),
        Action::JumpBack => player.jump(player.time().saturating_sub(JUMP), state),
        _ => return false,
    }
    if matches!(action, Action::StepForward | Action::StepBack) {
        *is_playing = false;
    }
    true
}

/// Prints the screen at the end of a recording.
fn print_end(mut state: State, mut player: Player, options: &Options) -> Result<(), String> {
    player.jump(Duration::MAX, &mut state);
    print(&state, options)
}

/// Prints the screen as soon as its data has arrived.
async fn snapshot(mut state: State, access: Access, options: &Options) -> Result<(), String> {
    let (mut channels, ends) = channels(&state);
    let is_complete = |state: &State| {
        let Subscriptions { lists, why, .. } = state.wanted();
        state.fleet.health.is_some()
            && lists.iter().all(|list| state.fleet.updated(*list).is_some())
            && (why.is_none() || state.fleet.why.is_some())
    };
    let mut tries = access.addresses.len();
    let connection = connection::run(access, ends);
    let complete = async {
        while !is_complete(&state) {
            let Some(event) = channels.events.recv().await else { return };
            tries -= usize::from(matches!(event, Event::Link(Link::Lost(..))));
            let _ = state.handle(event, Duration::ZERO);
            // Every address has failed, so waiting for the timeout is useless.
            if tries == 0 {
                return;
            }
        }
        // Rates are known after two samples of each node.
        let settled = async {
            while let Some(event) = channels.events.recv().await {
                let _ = state.handle(event, Duration::ZERO);
            }
        };
        let _ = timeout(SETTLING_TIME, settled).await;
    };
    let complete = async {
        tokio::select! { () = complete => Ok(()), ended = connection => ended }
    };
    let is_late = match timeout(SNAPSHOT_TIMEOUT, complete).await {
        Ok(ended) => ended.map(|()| false)?,
        Err(_) => true,
    };
    match &state.link {
        Link::Lost(address, error) => {
            let advice = connection_advice(error).map(|advice| format!("; {advice}")).unwrap_or_default();
            return Err(format!("no connection to {address}: {error}{advice}"));
        }
        _ if is_late => return Err("the admin API did not answer in time".to_owned()),
        Link::Connecting | Link::Connected(_) => {}
    }
    print(&state, options)
}

fn print(state: &State, options: &Options) -> Result<(), String> {
    let draw = if options.svg { view::as_svg } else { view::as_text };
    let text = draw(state, options.size);
    match io::stdout().write_all(text.as_bytes()) {
        // A reader such as `head` may close the pipe early.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the screen: {error}"))
        }
        _ => Ok(()),
    }
}

/// How often displayed ages are updated.
const TICK: Duration = Duration::from_secs(1);
/// The minimum time between two frames, unless there is input.
const FRAME_INTERVAL: Duration = Duration::from_millis(200);
const JUMP: Duration = Duration::from_secs(10);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLING_TIME: Duration = Duration::from_millis(1_500);
/// The capacity of the event queue.
const EVENTS_MAX: usize = 256;
const COMMANDS_MAX: usize = 4;
