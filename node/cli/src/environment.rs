//! Reads the values of options that may come from the environment, where no shell has cleaned them.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use graticule_node_config::config::{PathError, check_path, without_line_ends};

/// Reads a path without the line ends around it, and refuses one that a shell would have changed.
pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| -> Result<PathBuf, PathError> {
        let Some(text) = path.to_str().map(without_line_ends) else { return Ok(path) };
        check_path(text)?;
        Ok(text.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_cleaned_or_refused() {
        let command = clap::Command::new("test");
        let read = |value: &str| path().parse_ref(&command, None, value.as_ref());
        assert_eq!(read("my.key\r\n").unwrap(), PathBuf::from("my.key"));
        assert!(read("~/my.key").unwrap_err().to_string().contains("only a shell expands"));
    }
}
