//! Says where a request is invalid and what was expected, without its values.

use std::collections::BTreeSet;

use graticule_node_openapi::{Methods, pointer};
use jsonschema::ValidationError;
use jsonschema::error::{TypeKind, ValidationErrorKind as Kind};

use crate::tree::{DEPTH_MAX, Unreadable, VALUES_MAX, is_reliable};

/// The most mistakes in one refusal.
pub const MISTAKES_MAX: usize = 20;

/// Why a request is invalid.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// 400, 404, 405 or 415.
    pub status: u16,
    /// The methods of the path, with 405.
    pub allowed: Option<Methods>,
    /// At least one.
    pub mistakes: Vec<Mistake>,
}

/// One mistake of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// A JSON pointer that begins with `/method`, `/path`, `/query`, `/header`, `/cookie` or `/body`.
    pub pointer: String,
    /// The pointer with `*` for the names that are not in the description, which can be personal data.
    pub logged_pointer: String,
    /// Has nothing of the request.
    pub detail: String,
}

impl Refusal {
    /// Creates a refusal with one mistake. `pointer` must have no name that the client has chosen.
    pub fn new(status: u16, pointer: &str, detail: impl Into<String>) -> Self {
        let mistake =
            Mistake { pointer: pointer.into(), logged_pointer: pointer.into(), detail: detail.into() };
        Self { status, allowed: None, mistakes: vec![mistake] }
    }
}

/// The mistakes that were found so far.
pub(crate) struct Mistakes<'v> {
    known_names: &'v BTreeSet<Box<str>>,
    pub(crate) list: Vec<Mistake>,
}

impl<'v> Mistakes<'v> {
    pub(crate) fn new(known_names: &'v BTreeSet<Box<str>>) -> Self {
        Self { known_names, list: Vec::new() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.list.len() == MISTAKES_MAX
    }

    /// `part` is the pointer of a parameter or of the body, and `within` one into its value.
    pub(crate) fn add(&mut self, part: &str, within: &str, detail: impl Into<String>) {
        if self.is_full() {
            return;
        }
        let mut mistake =
            Mistake { pointer: part.into(), logged_pointer: part.into(), detail: detail.into() };
        for (segment, key) in within.split('/').skip(1).zip(pointer::keys(within)) {
            if mistake.pointer.len() + segment.len() >= POINTER_BYTES_MAX {
                break;
            }
            let is_position = segment.len() <= POSITION_DIGITS_MAX && segment.parse::<u32>().is_ok();
            let is_known = self.known_names.contains(&*key);
            mistake.pointer.extend(["/", segment]);
            mistake.logged_pointer.extend(["/", if is_position || is_known { segment } else { "*" }]);
        }
        if !self.list.contains(&mistake) {
            self.list.push(mistake);
        }
    }

    pub(crate) fn add_unreadable(&mut self, part: &str, fault: &Unreadable) {
        match fault {
            Unreadable::Syntax { line, column } => {
                self.add(part, "", format!("is not valid JSON in line {line}, column {column}"));
            }
            Unreadable::TooDeep => {
                self.add(part, "", format!("must not be nested more than {DEPTH_MAX} deep"));
            }
            Unreadable::TooManyValues => {
                self.add(part, "", format!("must have at most {VALUES_MAX} values"));
            }
            Unreadable::Duplicate(path) => {
                let within =
                    path.iter().rev().fold(String::new(), |parent, name| pointer::child(&parent, name));
                self.add(part, &within, "must not be repeated");
            }
        }
    }

    /// Adds an error of the library.
    pub(crate) fn add_error(&mut self, part: &str, error: &ValidationError<'_>) {
        if self.is_full() {
            return;
        }
        let within = within(error);
        match error.kind() {
            Kind::AnyOf { context } | Kind::OneOfNotValid { context } if is_reliable(error) => {
                self.add_alternatives(part, error, context);
            }
            _ if !is_reliable(error) => {}
            Kind::Required { property } => {
                self.add(part, &pointer::child(within, property.as_str().unwrap_or_default()), "is required");
            }
            Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
                for name in unexpected.iter().take(MISTAKES_MAX) {
                    self.add(part, &pointer::child(within, name), "is not allowed");
                }
            }
            kind => self.add(part, within, detail(kind)),
        }
    }

    /// Reports the errors of the alternative that the client has evidently meant, if there is one.
    fn add_alternatives(
        &mut self,
        part: &str,
        error: &ValidationError<'_>,
        alternatives: &[Vec<ValidationError<'static>>],
    ) {
        let at = within(error);
        let wrong_type = |errors: &[ValidationError<'_>]| {
            errors.iter().find_map(|error| match error.kind() {
                Kind::Type { kind } if within(error) == at => Some(type_names(kind)),
                _ => None,
            })
        };
        let has_other_tag = |error: &ValidationError<'_>| {
            matches!(error.kind(), Kind::Constant { .. } | Kind::Enum { .. } | Kind::FalseSchema)
                && within(error).rsplit_once('/').is_some_and(|(parent, _)| parent == at)
        };
        let mut meant: Vec<_> = alternatives.iter().filter(|errors| wrong_type(errors).is_none()).collect();
        if meant.is_empty() {
            let names: BTreeSet<_> =
                alternatives.iter().filter_map(|errors| wrong_type(errors)).flatten().collect();
            return self.add(part, at, expected_types(names));
        }
        if meant.len() > 1 {
            meant.retain(|errors| !errors.iter().any(has_other_tag));
        }
        match meant[..] {
            [errors] if !errors.is_empty() => errors.iter().for_each(|error| self.add_error(part, error)),
            _ => self.add(part, at, detail(error.kind())),
        }
    }
}

/// Returns the pointer into the value, without the name that selects its schema.
fn within<'e>(error: &'e ValidationError<'_>) -> &'e str {
    let path = error.instance_path().as_str();
    path.match_indices('/').nth(1).map_or("", |(at, _)| &path[at..])
}

fn detail(kind: &Kind) -> String {
    match kind {
        Kind::Type { kind } => expected_types(type_names(kind)),
        Kind::Minimum { limit } => format!("must be at least {limit}"),
        Kind::Maximum { limit } => format!("must be at most {limit}"),
        Kind::ExclusiveMinimum { limit } => format!("must be greater than {limit}"),
        Kind::ExclusiveMaximum { limit } => format!("must be less than {limit}"),
        Kind::MultipleOf { multiple_of } => format!("must be a multiple of {multiple_of}"),
        Kind::MinLength { limit } => format!("must have a length of at least {limit}"),
        Kind::MaxLength { limit } => format!("must have a length of at most {limit}"),
        Kind::MinItems { limit } => format!("must have at least {limit} items"),
        Kind::MaxItems { limit } => format!("must have at most {limit} items"),
        Kind::MinProperties { limit } => format!("must have at least {limit} members"),
        Kind::MaxProperties { limit } => format!("must have at most {limit} members"),
        Kind::Format { format } => format!("must have the format {format}"),
        Kind::Pattern { pattern } if pattern.len() <= QUOTED_PATTERN_BYTES_MAX => {
            format!("must match the pattern {pattern}")
        }
        Kind::Pattern { .. } => "must match its pattern".into(),
        Kind::Enum { .. } | Kind::Constant { .. } => "must be one of the allowed values".into(),
        Kind::UniqueItems => "must not have equal items".into(),
        Kind::AdditionalItems { .. } | Kind::UnevaluatedItems { .. } => "has too many items".into(),
        Kind::Contains | Kind::MinContains { .. } => "has too few items of the required kind".into(),
        Kind::MaxContains { limit } => format!("must have at most {limit} items of the limited kind"),
        Kind::PropertyNames { .. } => "has a member whose name is not allowed".into(),
        Kind::AnyOf { .. } | Kind::OneOfNotValid { .. } => "must match one of the alternatives".into(),
        Kind::OneOfMultipleValid { .. } => "must match only one of the alternatives".into(),
        Kind::FalseSchema | Kind::Not { .. } => "is not allowed".into(),
        _ => MISMATCH.into(),
    }
}

fn type_names(kind: &TypeKind) -> Vec<&'static str> {
    match kind {
        TypeKind::Single(one) => vec![one.as_str()],
        TypeKind::Multiple(set) => set.iter().map(jsonschema::JsonType::as_str).collect(),
    }
}

fn expected_types(names: impl IntoIterator<Item = &'static str>) -> String {
    format!("must be of type {}", names.into_iter().collect::<Vec<_>>().join(" or "))
}

/// The detail if nothing more is known.
pub(crate) const MISMATCH: &str = "does not match its schema";
const POINTER_BYTES_MAX: usize = 256;
/// A longer number may be a name, such as that of an account.
const POSITION_DIGITS_MAX: usize = 3;
const QUOTED_PATTERN_BYTES_MAX: usize = 200;
