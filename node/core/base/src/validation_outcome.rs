//! What the validation of a request has found, for logs and metrics.

/// The result of validating one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum ValidationResult {
    Passed,
    /// It is invalid, and was served.
    Detected,
    /// It is invalid, and was refused.
    Blocked,
    /// Its body exceeds the limit.
    TooLarge,
    /// The node had no room for its body, or the body did not end.
    Unchecked,
}

impl ValidationResult {
    pub const ALL: [Self; 5] = [Self::Passed, Self::Detected, Self::Blocked, Self::TooLarge, Self::Unchecked];
}

/// A result with the first mistakes that have led to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationOutcome {
    pub result: ValidationResult,
    pub errors: Vec<LoggedMistake>,
}

/// A mistake without the values and names that the client has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedMistake {
    pub pointer: String,
    pub detail: String,
}
