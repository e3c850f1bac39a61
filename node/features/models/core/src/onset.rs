//! How far a model has come towards its first output. Until then, another target can take over unnoticed.

use crate::json::Object;
use crate::meter::Meter;

/// How far a streamed response has come. It only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Onset {
    /// There has been nothing but events that open a response or an empty text.
    #[default]
    Opening,
    /// The model has begun to reason, which can take minutes without an event.
    Reasoning,
    /// There has been text, reasoning, audio or the call of a tool, or the response is complete.
    Output,
}

impl Onset {
    /// Notes an event of a provider in any format, after `meter` has.
    pub(crate) fn observe(&mut self, kind: &str, event: &Object<'_>, meter: &Meter) {
        if meter.has_output() {
            *self = Self::Output;
        } else if *self != Self::Output {
            *self = (*self).max(Self::of_event(kind, event));
        }
    }

    fn of_event(kind: &str, event: &Object<'_>) -> Self {
        let part = match kind {
            "content_block_start" => event.get("content_block"),
            "response.output_item.added" => event.get("item"),
            _ if event.get("choices").objects().any(|choice| has_output(&choice)) => return Self::Output,
            _ => return Self::Opening,
        };
        match &*part.members().kind() {
            "text" | "message" => Self::Opening,
            "thinking" | "redacted_thinking" | "reasoning" => Self::Reasoning,
            _ => Self::Output,
        }
    }
}

/// Finds what the meter does not count, such as audio.
fn has_output(choice: &Object<'_>) -> bool {
    let delta = choice.get("delta").members();
    delta.iter().any(|(key, value)| key != "role" && !matches!(value.raw(), "null" | "\"\"" | "[]" | "{}"))
}
