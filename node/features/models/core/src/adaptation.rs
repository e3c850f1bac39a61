//! Changes a request of which a target has refused a parameter, so that the same target can serve it.
//!
//! Providers name the parameter only in their message, which can quote the request. So a client can cause any change, and
//! none may lift a limit of the tenant. What has helped becomes a [`Lesson`] for that tenant alone.

mod change;
mod lesson;
mod limit;
mod repair;

use graticule_node_base::model::{ModelFormat, ModelFormats};
use http::StatusCode;

pub(crate) use self::change::Cap;
use self::change::Change;
pub use self::lesson::Lesson;
use self::lesson::{Finding, Reach, Step};
pub(crate) use self::limit::thinking_within;
use self::repair::Repair;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::fault::Fault;
use crate::json::Object;

/// What a target has refused of one request so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Adaptation {
    /// In the order of the refusals.
    steps: [Option<Step>; CHANGES_MAX],
    /// Takes the place of a format that the provider lacks for this model.
    pub(crate) format: Option<ModelFormat>,
    recall: Recall,
}

/// What earlier requests have contributed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Recall {
    #[default]
    Nothing,
    Applied,
    /// The target has refused the result, so the request begins again without it.
    Refuted,
}

/// How a request was sent to a target.
#[derive(Clone, Copy)]
pub struct Offer {
    pub(crate) client: Endpoint,
    pub(crate) provider: Endpoint,
    pub(crate) formats: ModelFormats,
    pub(crate) adaptation: Adaptation,
    pub(crate) cap: Cap,
}

/// What may help after an error of a provider.
#[derive(Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The same target may serve the request with this.
    Adapt(Adaptation),
    /// The provider lacks the endpoint, which says nothing about its health. The error is for the client.
    Unserved(ApiError),
    /// The request was translated, so another target may accept what this one calls invalid.
    NextTarget,
    None,
}

impl Offer {
    /// `status` and `body` are the provider's own, and `error` is what they mean.
    pub fn remedy(&self, status: StatusCode, body: &[u8], error: &ApiError) -> Remedy {
        let body = String::from_utf8_lossy(&body[..body.len().min(SEARCHED_BYTES_MAX)]).to_ascii_lowercase();
        let blames_model = !self.client.is_count() && (body.contains("model") || body.contains("deployment"));
        let lacks_path =
            matches!(status.as_u16(), 405 | 501) || (status == StatusCode::NOT_FOUND && !blames_model);
        let Some(format) = self.provider.format() else {
            let is_unserved = lacks_path && self.provider != Endpoint::Embeddings;
            return if is_unserved { Remedy::Unserved(self.client.unserved()) } else { Remedy::None };
        };
        let is_rejected = matches!(status.as_u16(), 400 | 422) && !error.fault.is_of_provider();
        let lacks_format = is_rejected && FORMAT_UNSERVED.iter().any(|phrase| body.contains(phrase));
        let lacks_tools = is_rejected && TOOLS_UNSERVED.iter().any(|phrase| body.contains(phrase));
        let other_format = match format {
            ModelFormat::Responses if lacks_path || lacks_format || lacks_tools => Some(ModelFormat::Chat),
            ModelFormat::Chat
                if lacks_format || status.is_client_error() && body.contains("v1/responses") =>
            {
                Some(ModelFormat::Responses)
            }
            _ => None,
        };
        if self.adaptation.format.is_none() && other_format.is_some_and(|other| self.formats.contains(other))
        {
            Remedy::Adapt(Adaptation { format: other_format, ..Adaptation::default() })
        } else if !is_rejected || error.fault == Fault::Filtered {
            Remedy::None
        } else if let Some(adaptation) = self.adapted(format, error) {
            Remedy::Adapt(adaptation)
        } else if self.client != self.provider && error.fault == Fault::Request {
            Remedy::NextTarget
        } else {
            Remedy::None
        }
    }

    /// Returns a line of `anthropic-beta` without what the target has refused; `None` if nothing is left.
    pub fn accepted_betas(&self, line: &str) -> Option<String> {
        let is_kept = |beta: &&str| {
            let mut changes = self.adaptation.changes();
            changes.all(|change| !matches!(change, Change::Repair(repair) if !repair.keeps_beta(beta)))
        };
        let kept: Vec<_> = line.split(',').filter(is_kept).collect();
        (!kept.is_empty()).then(|| kept.join(","))
    }

    /// Only the first parameter that an error names counts, so the same error never leads to a change of a second one.
    fn adapted(&self, format: ModelFormat, error: &ApiError) -> Option<Adaptation> {
        let text = [error.param.as_deref().unwrap_or_default(), &error.message, &error.code]
            .join(" ")
            .to_ascii_lowercase();
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
        let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let named = words.find_map(|word| Change::named(word, format));
        let is_about_limit = named == Some(Change::RenameLimit) || named.is_none() && has(LIMIT_IN_WORDS);
        let is_limit_too_high = is_about_limit && has(LIMIT_TOO_HIGH);
        // Numbers in an error about the context are not those of the limit.
        let names_bounds = is_about_limit && error.fault != Fault::ContextTooLong && !has(&[" + "]);
        let repair = match Repair::for_error(&text, self.client) {
            Some(repair @ Repair::NarrowBetas) if self.adaptation.has(Change::Repair(repair)) => {
                Some(Repair::DropBetas)
            }
            repair => repair,
        };
        let change = match named {
            _ if let Some(repair) = repair => Change::Repair(repair),
            _ if has(TOOLS_UNENFORCEABLE) => Change::LoosenTools,
            _ if names_bounds && let Some(maximum) = limit::named_maximum(&text) => {
                Change::LowerLimit(maximum)
            }
            _ if names_bounds
                && self.client != self.provider
                && let Some(minimum) = limit::named_minimum(&text) =>
            {
                Change::RaiseLimit(minimum)
            }
            // The client may not have chosen this limit, and Messages need one.
            _ if is_about_limit && format == ModelFormat::Messages => {
                let is_too_high = is_limit_too_high || has(&["context limit"]);
                (is_too_high && self.client != self.provider).then_some(Change::HalveLimit)?
            }
            _ if is_limit_too_high => Change::DropLimit,
            // Messages need a limit, for which clients choose a large one.
            None | Some(Change::RenameLimit)
                if self.client == Endpoint::Messages
                    && format != ModelFormat::Messages
                    && has(LIMIT_BEYOND_CONTEXT) =>
            {
                Change::DropLimit
            }
            Some(_) if has(UNREADABLE_REASONING) => Change::ForgetReasoning,
            Some(Change::WithholdStop) if has(TOO_MANY) => Change::WithholdStop,
            _ if !has(REFUSED) => return None,
            Some(_) if has(&["cannot both"]) && has(&["top_p"]) => Change::named("top_p", format)?,
            Some(_)
                if has(&["adaptive"])
                    && !has(&["temperature", "top_"])
                    && !self.adaptation.has(Change::SwitchThinking) =>
            {
                Change::SwitchThinking
            }
            change => change?,
        };
        let change = match change {
            Change::DropLimit if self.cap != Cap::None => Change::HalveLimit,
            Change::HalveLimit => change,
            _ if !change.respects(self.cap) => return None,
            _ if self.adaptation.has(change) => {
                let afresh = Adaptation { recall: Recall::Refuted, ..Adaptation::default() };
                return (self.adaptation.recall == Recall::Applied).then_some(afresh);
            }
            _ => change,
        };
        self.adaptation.with(Step { change, reach: Reach::of(change, &text) })
    }

    /// Applies the request's own changes to a finished body, and then the `lessons` that fit it. Returns the body, and what
    /// an answer would teach. Fails if an own change has no effect, so that the target would only refuse the body again.
    pub(crate) fn apply(
        &mut self,
        mut body: String,
        lessons: &[Lesson],
        betas: u64,
    ) -> Result<(String, Vec<Lesson>), ApiError> {
        let mut learnt = Vec::new();
        let Some(format) = self.provider.format() else { return Ok((body, learnt)) };
        learnt.extend(self.adaptation.format.map(|format| Lesson(Finding::Format(format))));
        let refused = || ApiError::unsupported("model", "refuses a parameter of the request");
        for &step in self.adaptation.steps.iter().flatten() {
            let fields = Object::parse(&body).map_err(|_| refused())?;
            if step.reach != Reach::Request {
                let circumstances = step.circumstances(format, &fields, betas);
                learnt.push(Lesson(Finding::Step { step, circumstances }));
            }
            body = step.change.apply(format, &fields).ok_or_else(refused)?;
        }
        while let Some(changed) = self.recall(format, &body, lessons, betas) {
            body = changed;
        }
        Ok((body, learnt))
    }

    /// Applies the first lesson that changes `body`, unless there are too many changes.
    fn recall(&mut self, format: ModelFormat, body: &str, lessons: &[Lesson], betas: u64) -> Option<String> {
        if lessons.is_empty() || self.adaptation.refutes_lessons() {
            return None;
        }
        let fields = Object::parse(body).ok()?;
        let (change, changed) = lessons.iter().find_map(|lesson| {
            let Finding::Step { step: step @ Step { change, .. }, circumstances } = lesson.0 else {
                return None;
            };
            let fits = (change == Change::HalveLimit || !self.adaptation.has(change))
                && change.respects(self.cap)
                && (change != Change::Repair(Repair::EndWithUser) || self.client != Endpoint::Messages)
                && step.circumstances(format, &fields, betas) == circumstances;
            if fits { Some((change, change.apply(format, &fields)?)) } else { None }
        })?;
        // Its use confirms nothing, so it must not prolong the lesson.
        let step = Step { change, reach: Reach::Request };
        self.adaptation = Adaptation { recall: Recall::Applied, ..self.adaptation.with(step)? };
        Some(changed)
    }
}

impl Adaptation {
    /// Returns whether an answer shows that the lessons about its target are out of date.
    pub fn refutes_lessons(&self) -> bool {
        self.recall == Recall::Refuted
    }

    /// Returns whether the top-level member `key` is taken out of the request.
    pub(crate) fn removes(&self, key: &str) -> bool {
        self.changes().any(|change| match change {
            Change::Drop(member) => member.key() == key,
            Change::WithholdStop => key == "stop",
            _ => false,
        })
    }

    fn with(mut self, step: Step) -> Option<Self> {
        *self.steps.iter_mut().find(|place| place.is_none())? = Some(step);
        Some(self)
    }

    fn changes(&self) -> impl Iterator<Item = Change> {
        self.steps.iter().flatten().map(|step| step.change)
    }

    fn has(&self, change: Change) -> bool {
        self.changes().any(|own| own == change)
    }
}

const LIMIT_IN_WORDS: &[&str] = &["max tokens", "maximum tokens"];
const REFUSED: &[&str] = &[
    "unsupported",
    "not support",
    "n't support",
    "deprecated",
    "not permitted",
    "unrecognized",
    "unknown param",
    "unknown_param",
    "unknown name",
    "unknown field",
    "cannot both",
    "may only be",
    "may not be",
    "must be unset",
    "too many strict",
    "must be verified",
    "must start with a thinking block",
    "does not match any of the expected tags",
];
const TOO_MANY: &[&str] = &["array too long", "too many", "maximum number", "at most"];
/// Azure says so with status 400.
const FORMAT_UNSERVED: [&str; 3] =
    ["operationnotsupported", "requested operation is unsupported", "responses api is enabled only"];
/// The Responses of self-hosted servers lack the tools of Codex, which a translation to chat provides.
const TOOLS_UNSERVED: [&str; 5] = [
    "tool type namespace not supported",
    "tool type custom not supported",
    "'type' of tool must be 'function'",
    "output of tool call should be",
    "'input': 'namespace'",
];
const TOOLS_UNENFORCEABLE: &[&str] =
    &["grammar is too large", "too complex for compilation", "disallowed feature structured_outputs"];
const UNREADABLE_REASONING: &[&str] = &["invalid `signature`", "invalid_encrypted_content"];
const LIMIT_TOO_HIGH: &[&str] = &[
    "is too large",
    "maximum allowed",
    "cannot be greater than",
    "is [1, ",
    "invalid max_tokens",
    "above maximum",
    "must be <=",
    "must not exceed",
    "must be less than or equal to",
];
const LIMIT_BEYOND_CONTEXT: &[&str] =
    &["in the completion", "for the completion", "output tokens and your prompt"];
const CHANGES_MAX: usize = 8;
const SEARCHED_BYTES_MAX: usize = 1024;
