//! Forms and their inputs. A refused form is filled in again as it was typed.

use std::cell::Cell;

use askama::Template;
use askama::filters::HtmlSafe;

use super::format;
use crate::applications::Field;
use crate::form::{Attempt, Submission, field_name};
use crate::query::PERIODS_DAYS;
use crate::route::{Action, Route};
use crate::view::{Frame, Names};

#[derive(Template)]
#[template(path = "parts/input.html")]
pub(super) struct Input {
    id: String,
    name: &'static str,
    label: &'static str,
    kind: Kind,
    value: String,
    choices: Vec<Choice>,
    hint: &'static str,
    mistake: Option<String>,
    is_required: bool,
}

#[derive(Clone, Copy)]
enum Kind {
    Line,
    Lines,
    Select,
    Checkboxes,
}

pub(super) struct Choice {
    value: String,
    label: String,
    detail: String,
    is_chosen: bool,
}

pub(super) struct Button {
    text: &'static str,
    action: Action,
    class: &'static str,
}

/// A form that changes something.
#[derive(Template)]
#[template(path = "parts/form.html")]
pub(super) struct Form {
    target: String,
    hidden: Vec<(&'static str, String)>,
    inputs: Vec<Input>,
    buttons: Vec<Button>,
    /// Whether it was just refused, so that it must not be folded away.
    pub(super) is_attempted: bool,
}

/// Makes the forms of one page.
pub(super) struct Forms<'a> {
    token: &'a str,
    nonce: &'a str,
    /// The value of the field that leads back to the page.
    from: &'static str,
    attempt: Option<&'a Attempt>,
    /// Makes the ids of inputs unique.
    count: Cell<usize>,
}

impl HtmlSafe for Input {}
impl HtmlSafe for Form {}

impl Input {
    fn new(kind: Kind, name: &'static str, label: &'static str) -> Self {
        Self {
            id: name.to_owned(),
            name,
            label,
            kind,
            value: String::new(),
            choices: Vec::new(),
            hint: "",
            mistake: None,
            is_required: false,
        }
    }

    pub(super) fn line(name: &'static str, label: &'static str) -> Self {
        Self::new(Kind::Line, name, label)
    }

    pub(super) fn lines(name: &'static str, label: &'static str) -> Self {
        Self::new(Kind::Lines, name, label)
    }

    pub(super) fn select(
        name: &'static str,
        label: &'static str,
        choices: impl IntoIterator<Item = Choice>,
    ) -> Self {
        Self { choices: choices.into_iter().collect(), ..Self::new(Kind::Select, name, label) }
    }

    pub(super) fn checkboxes(name: &'static str, label: &'static str, choices: Vec<Choice>) -> Self {
        Self { choices, ..Self::new(Kind::Checkboxes, name, label) }
    }

    /// Returns the filter for the length of a period.
    pub(super) fn period(days: u32) -> Self {
        let choices = PERIODS_DAYS.map(|days| Choice::new(days.to_string(), format!("Last {days} days")));
        Self::select("days", "Period", choices).filled(&days.to_string())
    }

    /// Returns the filter for a consumer, which need not be an application.
    pub(super) fn consumer(names: &Names, chosen: Option<&str>) -> Self {
        let mut choices: Vec<_> = names.iter().map(|(id, name)| Choice::new(id, name)).collect();
        choices.sort_by_cached_key(|choice| choice.label.to_lowercase());
        choices.insert(0, Choice::new("", "All"));
        choices.extend(chosen.filter(|id| !names.contains_key(*id)).map(|id| Choice::new(id, id)));
        Self::select("consumer", "Application", choices).filled(chosen.unwrap_or_default())
    }

    pub(super) fn filled(mut self, value: &str) -> Self {
        value.clone_into(&mut self.value);
        for choice in &mut self.choices {
            choice.is_chosen = choice.value == value;
        }
        self
    }

    pub(super) fn hinted(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }

    pub(super) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    fn restore(&mut self, attempt: &Attempt) {
        attempt.fields.get(self.name).clone_into(&mut self.value);
        for choice in &mut self.choices {
            choice.is_chosen = attempt.fields.all(self.name).any(|value| value == choice.value);
        }
        if attempt.mistake.field.is_some_and(|field: Field| field_name(field) == self.name) {
            self.mistake = Some(attempt.mistake.message.clone());
        }
    }
}

impl Choice {
    pub(super) fn new(value: impl Into<String>, label: impl Into<String>) -> Self {
        Self { value: value.into(), label: label.into(), detail: String::new(), is_chosen: false }
    }

    /// Returns the choice of an expiry.
    pub(super) fn in_days(days: u64) -> Self {
        let label = if days == 0 { "Now".to_owned() } else { format!("In {}", format::counted(days, "day")) };
        Self::new(days.to_string(), label)
    }

    pub(super) fn detailed(self, detail: String) -> Self {
        Self { detail, ..self }
    }
}

impl Button {
    pub(super) fn primary(text: &'static str, action: Action) -> Self {
        Self { text, action, class: "primary" }
    }

    pub(super) fn quiet(text: &'static str, action: Action) -> Self {
        Self { text, action, class: "quiet" }
    }

    pub(super) fn dangerous(text: &'static str, action: Action) -> Self {
        Self { text, action, class: "danger" }
    }

    fn target(&self) -> String {
        Route::Change(self.action.clone()).path()
    }
}

impl<'a> Forms<'a> {
    pub(super) fn new(frame: &'a Frame, from: &'static str, attempt: Option<&'a Attempt>) -> Self {
        let token = frame.user.as_ref().map_or("", |user| user.token.as_str());
        Self { token, nonce: &frame.nonce, from, attempt, count: Cell::new(0) }
    }

    /// Returns a form that goes where its first button does. `scope` is the one that it is about.
    pub(super) fn form(&self, scope: Option<&str>, mut inputs: Vec<Input>, buttons: Vec<Button>) -> Form {
        let attempt = self.attempt.filter(|attempt| {
            buttons.iter().any(|button| button.action == attempt.action)
                && scope.is_none_or(|scope| scope == attempt.fields.get("scope"))
        });
        self.count.set(self.count.get() + 1);
        for input in &mut inputs {
            input.id = format!("{}-{}", input.name, self.count.get());
            if let Some(attempt) = attempt {
                input.restore(attempt);
            }
        }
        let hidden = [
            ("token", self.token),
            (Submission::NONCE, self.nonce),
            ("from", self.from),
            ("scope", scope.unwrap_or_default()),
        ];
        let hidden = hidden.into_iter().filter(|(_, value)| !value.is_empty());
        Form {
            target: buttons.first().map_or_default(Button::target),
            hidden: hidden.map(|(name, value)| (name, value.to_owned())).collect(),
            inputs,
            buttons,
            is_attempted: attempt.is_some(),
        }
    }
}
