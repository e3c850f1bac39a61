//! Replays a recording in the terminal, under the control of the operator.

use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use ratatui::crossterm::event::KeyEvent;
use tokio::time::interval;

use super::terminal::Screen;
use super::{FRAME_INTERVAL, stopped};
use crate::keys::{self, Action};
use crate::recording::Player;
use crate::state::{Event, Mode, State};

/// Plays a recording until the operator quits.
pub(super) async fn replay(state: State, player: Player) -> io::Result<()> {
    let mut stop = pin!(stopped()?);
    let mut screen = Screen::open()?;
    let mut ticks = interval(FRAME_INTERVAL);
    let mut playback = Playback::new(state, player);
    loop {
        tokio::select! {
            () = &mut stop => return Ok(()),
            _ = ticks.tick() => playback.next_frame(),
            input = screen.next() => if playback.handle(screen.event(input, &playback.state)).is_break() {
                return Ok(());
            },
        }
        playback.show_progress();
        if screen.draw(&playback.state)?.is_break() {
            return Ok(());
        }
    }
}

/// A recording with the state that it has produced so far.
struct Playback {
    state: State,
    player: Player,
    is_playing: bool,
}

impl Playback {
    fn new(mut state: State, mut player: Player) -> Self {
        state.read_only = Some("a recording cannot be changed");
        player.jump(Duration::ZERO, &mut state);
        let mut playback = Self { state, player, is_playing: true };
        playback.show_progress();
        playback
    }

    fn next_frame(&mut self) {
        if self.is_playing && !self.player.has_ended() {
            self.player.jump(self.player.time() + FRAME_INTERVAL, &mut self.state);
        }
    }

    /// Handles an event of the terminal. Returns `Break` if the operator quits.
    fn handle(&mut self, event: Event) -> ControlFlow<()> {
        let is_typing = matches!(self.state.mode, Mode::Prompt(..));
        match event {
            Event::Key(key) if !is_typing && self.control(key) => ControlFlow::Continue(()),
            event => self.state.handle(event, self.state.now),
        }
    }

    /// Handles a playback key. Returns whether the key is one.
    fn control(&mut self, key: KeyEvent) -> bool {
        let Some(action) = keys::action(key) else { return false };
        let Self { state, player, is_playing } = self;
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

    fn show_progress(&mut self) {
        let how = match (self.player.has_ended(), self.is_playing) {
            (true, _) => ", ended",
            (false, true) => "",
            (false, false) => ", paused",
        };
        let now = self.state.now.as_secs_f64();
        let length = self.player.length().as_secs_f64();
        self.state.replay = Some(format!("recording: {now:.1} of {length:.1} s{how}"));
    }
}

const JUMP: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use ratatui::crossterm::event::KeyCode;

    use super::*;
    use crate::recording::Recorder;
    use crate::view::testing;

    /// Returns the playback of the small fleet, which has further events after 3 s and 25 s.
    fn playback() -> Playback {
        let mut file = Vec::new();
        let mut recorder = Recorder::new(&mut file).unwrap();
        let first = testing::events().into_iter().map(|event| (0, event));
        for (second, event) in first.chain([(3, Event::KeepAlive), (25, Event::KeepAlive)]) {
            recorder.record(&event, Duration::from_secs(second)).unwrap();
        }
        Playback::new(testing::state_after("nodes", []), Player::read(&file[..]).unwrap())
    }

    /// Presses keys, and returns the position in seconds.
    fn press(playback: &mut Playback, keys: &str) -> u64 {
        for key in keys.chars() {
            let _ = playback.handle(Event::Key(KeyCode::Char(key).into()));
        }
        playback.player.time().as_secs()
    }

    #[test]
    fn jumps_are_ten_seconds_long_and_stop_at_both_ends() {
        let mut playback = playback();
        assert_eq!([">", ">>", "<", "<<"].map(|keys| press(&mut playback, keys)), [10, 25, 15, 0]);
        assert!(playback.is_playing);
    }

    #[test]
    fn steps_go_from_event_to_event_and_pause() {
        let mut playback = playback();
        assert_eq!([".", ".", ","].map(|keys| press(&mut playback, keys)), [3, 25, 3]);
        assert!(!playback.is_playing);
    }

    #[test]
    fn time_stands_still_during_a_pause() {
        let mut playback = playback();
        press(&mut playback, "p");
        playback.next_frame();
        playback.show_progress();
        assert_eq!(playback.player.time(), Duration::ZERO);
        assert!(playback.state.replay.as_ref().unwrap().ends_with("paused"));
        press(&mut playback, "p");
        playback.next_frame();
        assert_eq!(playback.player.time(), FRAME_INTERVAL);
    }

    #[test]
    fn playback_keys_are_text_in_a_prompt() {
        let mut playback = playback();
        assert_eq!(press(&mut playback, "/p.>"), 0);
        assert_eq!(playback.state.table().filter.text(), "p.>");
    }

    #[test]
    fn nodes_of_a_recording_cannot_be_drained() {
        let mut playback = playback();
        press(&mut playback, "uy");
        assert!(!playback.state.rows().is_empty() && playback.state.take_commands().is_empty());
    }
}
