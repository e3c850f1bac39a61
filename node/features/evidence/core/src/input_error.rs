//! The errors of the files that an auditor passes to the verifier.

/// Why a file is refused before anything in it is verified. The message is meant to follow the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error("is too large: expected at most {max} {unit}")]
    TooLarge { max: usize, unit: &'static str },
    #[error(
        "has the format `{found}`, but `{expected}` was expected; check the file, or use a later release"
    )]
    Format { found: String, expected: &'static str },
    #[error("is empty, so the command that should have written it has failed")]
    Empty,
    #[error("is damaged: {0}; get the file again")]
    Damaged(String),
    #[error("is not a list of 1 to {0} certificates of CAs in PEM; use the ca.pem of the fleet")]
    Authorities(usize),
}
