//! What is remembered after a target has refused a request and accepted a changed one: the change, and which requests need it.

use graticule_node_base::model::ModelFormat;

use super::change::Change;
use super::repair::Repair;
use crate::conversation;
use crate::json::Object;

/// A repair after which a target has answered. It has hashes, and no text of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lesson(pub(super) Finding);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The target lacks the other format of `OpenAI`.
    Format(ModelFormat),
    Step {
        step: Step,
        circumstances: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) change: Change,
    pub(super) reach: Reach,
}

/// Which requests need a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Request,
    Conversation,
    /// All that have the same [circumstances](Change::circumstances).
    Target,
}

impl Lesson {
    /// Returns the format that a target was last found to need.
    pub(crate) fn format_among(lessons: &[Self]) -> Option<ModelFormat> {
        lessons.iter().rev().find_map(|lesson| match lesson.0 {
            Finding::Format(format) => Some(format),
            Finding::Step { .. } => None,
        })
    }
}

impl Step {
    pub(super) fn circumstances(self, format: ModelFormat, fields: &Object<'_>, betas: u64) -> u64 {
        let conversation = if self.reach == Reach::Conversation { conversation::of(fields) } else { 0 };
        self.change.circumstances(format, fields, betas) ^ conversation
    }
}

impl Reach {
    /// `error` is in lower case.
    pub(super) fn of(change: Change, error: &str) -> Self {
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| error.contains(phrase));
        match change {
            // These errors name a tool, such as `view_image` or `WebFetch`.
            Change::Repair(
                Repair::CompleteSchemas
                | Repair::FlattenSchemas
                | Repair::DescribePatterns
                | Repair::SignCalls,
            ) => Self::Target,
            // One client's mistake in it must not switch off the check of tool calls for the others.
            Change::Drop(member) if member.key() == "safeguards" => Self::Request,
            _ if has(ABOUT_ONE_REQUEST) => Self::Request,
            Change::LowerLimit(..PLAUSIBLE_MAXIMUM_MIN) => Self::Request,
            _ if has(ABOUT_CONVERSATION) => Self::Conversation,
            _ => Self::Target,
        }
    }
}

/// The first are about an attachment, whose URL can have any words, and can fail only once.
const ABOUT_ONE_REQUEST: &[&str] = &[
    "download",
    "fetch",
    "image",
    "retriev",
    "cannot end with",
    "final block",
    "must start with a thinking block",
];
const ABOUT_CONVERSATION: &[&str] =
    &["invalid `signature`", "invalid_encrypted_content", "context length", "context limit", "pre-filling"];
const PLAUSIBLE_MAXIMUM_MIN: u32 = 1024;
