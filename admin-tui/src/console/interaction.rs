//! The event loop, which connects the terminal, the admin API and the state.

use std::fs::File;
use std::io::BufWriter;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{Instant, interval, sleep_until};

use super::terminal::{Input, Screen};
use super::{Channels, FRAME_INTERVAL, channels, stopped, unusable};
use crate::connection::{self, Access};
use crate::recording::Recorder;
use crate::state::{Event, State};

/// Shows a fleet until the operator quits or the process is stopped.
pub(super) async fn interact(
    state: State,
    access: Access,
    recorder: Option<Recorder<BufWriter<File>>>,
) -> Result<(), String> {
    let (channels, ends) = channels(&state);
    let stop = stopped().map_err(unusable)?;
    let screen = Screen::open().map_err(unusable)?;
    let mut interaction = Interaction { screen, state, channels, recorder, start: Instant::now() };
    tokio::select! {
        ended = interaction.run() => ended,
        ended = connection::run(access, ends) => ended,
        () = stop => Ok(()),
    }
}

/// A console that is connected to a fleet.
struct Interaction {
    screen: Screen,
    state: State,
    channels: Channels,
    recorder: Option<Recorder<BufWriter<File>>>,
    start: Instant,
}

impl Interaction {
    async fn run(&mut self) -> Result<(), String> {
        let mut ticks = interval(TICK);
        // When the next frame may be drawn, and whether there is anything new to draw.
        let mut redraw = self.start;
        let mut is_outdated = true;
        loop {
            let next = tokio::select! {
                input = self.screen.next() => Some(input),
                event = self.channels.events.recv() => event.map(Input::Event),
                _ = ticks.tick() => Some(Input::Event(Event::Tick)),
                () = sleep_until(redraw), if is_outdated => Some(Input::Event(Event::Tick)),
            };
            let Some(input) = next else { return Ok(()) };
            // Input is drawn immediately. Data may arrive many times a second, so its frames are limited.
            let is_urgent = !matches!(input, Input::Event(_));
            if self.handle_batch(input)?.is_break() {
                return Ok(());
            }
            is_outdated = !is_urgent && Instant::now() < redraw;
            if !is_outdated {
                if self.screen.draw(&self.state).map_err(unusable)?.is_break() {
                    return Ok(());
                }
                redraw = Instant::now() + FRAME_INTERVAL;
            }
        }
    }

    /// Handles an input and the events that are already queued, so that they are drawn in the same frame.
    fn handle_batch(&mut self, input: Input) -> Result<ControlFlow<()>, String> {
        let mut next = Some(self.screen.event(input, &self.state));
        while let Some(event) = next {
            let now = self.start.elapsed();
            self.record(&event, now)?;
            if self.state.handle(event, now).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            next = self.channels.events.try_recv().ok();
        }
        self.channels.update(&mut self.state);
        Ok(ControlFlow::Continue(()))
    }

    fn record(&mut self, event: &Event, now: Duration) -> Result<(), String> {
        let Some(recorder) = &mut self.recorder else { return Ok(()) };
        recorder.record(event, now).map_err(|error| format!("cannot write the recording: {error}"))
    }
}

/// How often displayed ages are updated.
const TICK: Duration = Duration::from_secs(1);
