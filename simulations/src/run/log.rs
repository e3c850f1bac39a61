//! Evaluates the logs of nodes: adds warnings to the trace and searches everything for data that must
//! not be logged.

use std::fmt::{self, Write};

use parking_lot::{Mutex, MutexGuard};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Level, Metadata, Subscriber};

use super::recorder::{EventRecorder, InvariantViolation};
use crate::credentials;
use crate::scenario::MARK;

/// Records everything that is logged on this thread until the guard is dropped.
pub(super) fn listen(recorder: &EventRecorder) -> DefaultGuard {
    tracing::subscriber::set_default(LogSubscriber { recorder: recorder.clone(), spans: Mutex::default() })
}

/// A subscriber that knows only the process of each span. Every poll of every task enters a span, so
/// this must cost next to nothing.
struct LogSubscriber {
    recorder: EventRecorder,
    spans: Mutex<Spans>,
}

#[derive(Default)]
struct Spans {
    /// The names of processes. The ID of a span is the position of its name, counted from 2; all spans
    /// without a name have the ID 1.
    processes: Vec<String>,
    /// The spans that this thread has entered.
    entered: Vec<u64>,
}

impl Spans {
    fn id(&mut self, process: String) -> Id {
        if process.is_empty() {
            return Id::from_u64(NAMELESS);
        }
        let known = self.processes.iter().position(|known| *known == process);
        let at = known.unwrap_or_else(|| {
            self.processes.push(process);
            self.processes.len() - 1
        });
        Id::from_u64(NAMELESS + 1 + at as u64)
    }

    /// Returns the process that the thread is running.
    fn process(&self) -> Option<&str> {
        let named = self.entered.iter().rev().find_map(|id| id.checked_sub(NAMELESS + 1))?;
        self.processes.get(usize::try_from(named).ok()?).map(String::as_str)
    }
}

impl LogSubscriber {
    fn spans(&self) -> MutexGuard<'_, Spans> {
        self.spans.lock()
    }
}

impl Subscriber for LogSubscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let mut text = Text::default();
        attributes.record(&mut text);
        self.spans().id(text.name)
    }

    fn record(&self, _span: &Id, _values: &Record<'_>) {}

    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Text::default();
        event.record(&mut text);
        let process = self.spans().process().unwrap_or("-").to_owned();
        let event =
            LogEvent { level: *event.metadata().level(), message: &text.message, fields: &text.fields };
        process_log_event(&self.recorder, &process, &event);
    }

    fn enter(&self, span: &Id) {
        self.spans().entered.push(span.into_u64());
    }

    fn exit(&self, _span: &Id) {
        self.spans().entered.pop();
    }
}

const NAMELESS: u64 = 1;

/// A log event of a node.
pub(crate) struct LogEvent<'t> {
    pub(crate) level: Level,
    pub(crate) message: &'t str,
    /// The other fields, each preceded by a space.
    pub(crate) fields: &'t str,
}

/// Processes a log event of `node`: detects violations and adds warnings to the trace.
pub(crate) fn process_log_event(recorder: &EventRecorder, node: &str, event: &LogEvent<'_>) {
    let LogEvent { level, message, fields } = event;
    let says = |what: &str| message.contains(what) || fields.contains(what);
    let violation = |invariant, what| {
        recorder.violation(InvariantViolation { invariant, node: Some(node.to_owned()), what });
    };
    if says("panicked") {
        violation("no-task-died", format!("{message}{fields}"));
    }
    if says(MARK) {
        violation("recorded-in-place", format!("the log contains a request: {message}{fields}"));
    }
    if credentials::is_revealed_in(message) || credentials::is_revealed_in(fields) {
        violation("credentials-are-not-logged", format!("the log contains a credential: {message}{fields}"));
    }
    if *level <= Level::WARN {
        recorder.note("log", node, format!("{level} {message}{fields}"));
    }
}

/// The message of an event, and its other fields.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
    name: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            "name" => write!(self.name, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message.push_str(value),
            "name" => self.name.push_str(value),
            name => {
                let _ = write!(self.fields, " {name}={value}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::testing::{NONE, TestRun};

    fn logged(level: Level, message: &str, fields: &str) -> TestRun {
        let run = TestRun::new(&[]);
        process_log_event(&run.context.recorder, "eu-1", &LogEvent { level, message, fields });
        run
    }

    #[test]
    fn panic_path_and_credentials_are_found_in_message_and_fields() {
        for (text, invariant) in [
            ("task panicked", "no-task-died"),
            ("/?rehearsal=web/1", "recorded-in-place"),
            (&credentials::api_key("app", "one"), "credentials-are-not-logged"),
            (credentials::SUBJECT_PREFIX, "credentials-are-not-logged"),
        ] {
            assert_eq!(logged(Level::DEBUG, text, "").violations(), [invariant]);
            assert_eq!(logged(Level::DEBUG, "event", &format!(" detail={text}")).violations(), [invariant]);
        }
    }

    #[test]
    fn only_warnings_and_errors_are_traced_and_they_violate_nothing() {
        let traced = |level| logged(level, "tunnel closed", " peer=us-1").outcome().trace.len();
        assert_eq!([Level::ERROR, Level::WARN, Level::INFO].map(traced), [1, 1, 0]);
        assert_eq!(logged(Level::ERROR, "tunnel closed", "").violations(), NONE);
    }
}
