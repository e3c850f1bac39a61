//! The terminal: input events and drawing. Its previous state is restored on drop, and after a panic.

use std::io::{self, IsTerminal};
use std::mem::ManuallyDrop;
use std::ops::ControlFlow;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{
    self, DisableMouseCapture, EnableMouseCapture, KeyEvent, KeyEventKind, MouseButton, MouseEvent,
    MouseEventKind,
};
use ratatui::crossterm::execute;
use ratatui::layout::Size;
use tokio::sync::mpsc;

use crate::state::{Event, State};
use crate::view::{self, Hit};

/// An input of the event loop.
#[derive(Debug)]
pub(super) enum Input {
    /// A pressed key.
    Key(KeyEvent),
    Mouse(MouseEvent),
    /// The terminal was resized to this size.
    Resized(Size),
    /// An event that does not come from the terminal.
    Event(Event),
}

/// The terminal in use.
pub(super) struct Screen {
    /// Its own `drop` prints an error if the terminal is closed, which panics.
    terminal: ManuallyDrop<DefaultTerminal>,
    /// Whether standard output was a terminal at the start.
    was_terminal: bool,
    inputs: mpsc::Receiver<Input>,
}

impl Screen {
    /// Switches the terminal to the alternate screen, and starts to read input.
    pub(super) fn open() -> io::Result<Self> {
        // Restores the terminal if the console panics.
        let terminal = ManuallyDrop::new(ratatui::try_init()?);
        let restore = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = execute!(io::stdout(), DisableMouseCapture);
            restore(panic);
        }));
        let (sender, inputs) = mpsc::channel(INPUTS_MAX);
        let screen = Self { terminal, was_terminal: io::stdout().is_terminal(), inputs };
        execute!(io::stdout(), EnableMouseCapture)?;
        let size = screen.terminal.size()?;
        std::thread::spawn(move || {
            if sender.blocking_send(Input::Resized(size)).is_ok() {
                forward_inputs(&sender);
            }
        });
        Ok(screen)
    }

    /// Waits for the next input.
    pub(super) async fn next(&mut self) -> Input {
        match self.inputs.recv().await {
            Some(input) => input,
            // Without a terminal, a signal or the next frame ends the console.
            None => std::future::pending().await,
        }
    }

    /// Converts an input to an event of the state.
    pub(super) fn event(&self, input: Input, state: &State) -> Event {
        match input {
            Input::Key(key) => Event::Key(key),
            Input::Resized(size) => Event::Resized(size),
            Input::Event(event) => event,
            Input::Mouse(mouse) => match mouse.kind {
                MouseEventKind::ScrollDown => Event::Wheel(1),
                MouseEventKind::ScrollUp => Event::Wheel(-1),
                MouseEventKind::Down(MouseButton::Left) => {
                    let size = self.terminal.size().unwrap_or_default();
                    match view::hit(state, size, (mouse.column, mouse.row).into()) {
                        Some(Hit::Row(position)) => Event::Row(position),
                        Some(Hit::Title(column)) => Event::Title(column),
                        None => Event::Tick,
                    }
                }
                _ => Event::Tick,
            },
        }
    }

    /// Draws a frame. Returns `Break` if the terminal was closed, which does not always cause a signal.
    pub(super) fn draw(&mut self, state: &State) -> io::Result<ControlFlow<()>> {
        match self.terminal.draw(|frame| view::draw(state, frame)).map(drop) {
            Err(_) if self.was_terminal && !io::stdout().is_terminal() => Ok(ControlFlow::Break(())),
            drawn => drawn.map(ControlFlow::Continue),
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = execute!(io::stdout(), DisableMouseCapture);
        let _ = ratatui::try_restore();
        let _ = self.terminal.show_cursor();
    }
}

/// Forwards terminal input until the receiver is dropped.
fn forward_inputs(inputs: &mpsc::Sender<Input>) {
    while let Ok(read) = event::read() {
        let input = match read {
            event::Event::Key(key) if key.kind != KeyEventKind::Release => Input::Key(key),
            event::Event::Mouse(mouse) => match mouse.kind {
                // Movements are frequent and unused.
                MouseEventKind::Moved | MouseEventKind::Drag(_) | MouseEventKind::Up(_) => continue,
                _ => Input::Mouse(mouse),
            },
            event::Event::Resize(columns, lines) => Input::Resized(Size::new(columns, lines)),
            _ => continue,
        };
        if inputs.blocking_send(input).is_err() {
            return;
        }
    }
}

const INPUTS_MAX: usize = 64;
