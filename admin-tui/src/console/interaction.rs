//! The event loop, which connects the terminal, the admin API and the state.

use std::fs::File;
use std::io::BufWriter;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, interval, sleep_until};

use super::error::ConsoleError;
use super::switch::{SwitchError, switch};
use super::terminal::{Input, Screen};
use super::{Channels, FRAME_INTERVAL, channels, stopped};
use crate::connection::{self, Access};
use crate::options::Options;
use crate::recording::Recorder;
use crate::state::{Event, State};
use crate::theme::Level;

/// Shows a fleet until the operator quits or the process is stopped.
pub(super) async fn interact(
    state: State,
    options: &Options,
    mut access: Access,
    recorder: Option<Recorder<BufWriter<File>>>,
) -> Result<(), ConsoleError> {
    let (channels, mut ends) = channels(&state);
    let mut stop = pin!(stopped().map_err(ConsoleError::Terminal)?);
    let screen = Screen::open().map_err(ConsoleError::Terminal)?;
    let mut interaction = Interaction { screen, state, channels, recorder, start: Instant::now() };
    loop {
        let next = tokio::select! {
            next = interaction.run(options) => next?,
            ended = connection::run(access, ends) => return ended.map_err(ConsoleError::Access),
            () = &mut stop => None,
        };
        let Some(next) = next else { return Ok(()) };
        access = next;
        // New channels keep the events and commands of one fleet from the next.
        (interaction.channels, ends) = super::channels(&interaction.state);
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
    /// Returns the access to the fleet that the operator has switched to, or `None` at the end.
    async fn run(&mut self, options: &Options) -> Result<Option<Access>, ConsoleError> {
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
            let Some(input) = next else { return Ok(None) };
            // Input is drawn immediately. Data may arrive many times a second, so its frames are limited.
            let is_urgent = !matches!(input, Input::Event(_));
            if self.handle_batch(input)?.is_break() {
                return Ok(None);
            }
            if let Some(access) = self.switch_fleet(options) {
                return Ok(Some(access));
            }
            is_outdated = !is_urgent && Instant::now() < redraw;
            if !is_outdated {
                if self.screen.draw(&self.state).map_err(ConsoleError::Terminal)?.is_break() {
                    return Ok(None);
                }
                redraw = Instant::now() + FRAME_INTERVAL;
            }
        }
    }

    /// Handles an input and the events that are already queued, so that they are drawn in the same frame.
    fn handle_batch(&mut self, input: Input) -> Result<ControlFlow<()>, ConsoleError> {
        let mut next = Some(self.screen.event(input, &self.state));
        while let Some(event) = next {
            let now = self.start.elapsed();
            self.record(&event, now)?;
            self.channels.observe(&event);
            if self.state.handle(event, now).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            next = self.channels.events.try_recv().ok();
        }
        self.channels.update(&mut self.state);
        Ok(ControlFlow::Continue(()))
    }

    /// Replaces the state if the operator has asked for another fleet, and that is possible.
    fn switch_fleet(&mut self, options: &Options) -> Option<Access> {
        let name = self.state.wanted_context.take()?;
        // Closing the connection would leave a change of several targets half applied.
        let switched = if self.channels.changes_pending > 0 {
            Err(SwitchError::ChangePending)
        } else {
            switch(&self.state, options, &name)
        };
        match switched {
            Ok((state, access)) => {
                self.state = state;
                Some(access)
            }
            Err(error) => {
                self.state.notice = Some((error.to_string(), Level::Warning));
                None
            }
        }
    }

    fn record(&mut self, event: &Event, now: Duration) -> Result<(), ConsoleError> {
        let Some(recorder) = &mut self.recorder else { return Ok(()) };
        recorder.record(event, now).map_err(ConsoleError::WriteRecording)
    }
}

/// How often displayed ages are updated.
const TICK: Duration = Duration::from_secs(1);
