//! Finds what a shell would have removed from a value or expanded in it. Environment files, Secrets and service
//! units pass it on unchanged.

/// Why a path is probably not the one that was meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// It contains a control character.
    #[error("the path contains a line end or another control character; remove it")]
    Control,
    /// It begins or ends with white space.
    #[error("the path begins or ends with a space; remove it")]
    Space,
    /// It begins with a quotation mark.
    #[error("the path begins with a quotation mark, which only a shell removes; write it without")]
    Quoted,
    /// It begins with `~` or `$`.
    #[error(
        "the path begins with `{0}`, which only a shell expands; write the full path, or `./{0}` for this name"
    )]
    Unexpanded(char),
}

/// Returns a value from the environment or a flag without the line ends around it.
pub fn without_line_ends(value: &str) -> &str {
    value.trim_matches(['\r', '\n'])
}

/// Checks that a path can be taken literally.
pub fn check_path(path: &str) -> Result<(), PathError> {
    match path.chars().next() {
        _ if path.contains(char::is_control) => Err(PathError::Control),
        _ if path.trim() != path => Err(PathError::Space),
        Some('"' | '\'') => Err(PathError::Quoted),
        Some(first @ ('~' | '$')) => Err(PathError::Unexpanded(first)),
        _ => Ok(()),
    }
}
