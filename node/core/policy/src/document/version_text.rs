//! Changes the version in the text of a document.

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::parse;

use super::plans::is_plan;

/// Returns the text of a document in UTF-8 with another `version`. Everything else stays as it is,
/// including comments. A plan without a version gets one in a new first line, or below a `#:schema` there.
/// Fails if another document has none, or if the text cannot be parsed.
pub fn with_version(source: &Source, version: u64) -> Result<String, Vec<Diagnostic>> {
    let diagnostics = Diagnostics::new(&source.name);
    let changed = Text::of(source, &diagnostics).and_then(|text| {
        let tree = parse(&text, &diagnostics)?;
        if is_plan(&source.name) && tree.get("version").is_none() {
            return Some(match text.as_str().split_once('\n') {
                // Editors ignore the directive after a key.
                Some((first, rest)) if first.starts_with("#:schema ") => {
                    format!("{first}\nversion = {version}\n{rest}")
                }
                _ => format!("version = {version}\n{}", text.as_str()),
            });
        }
        let written = tree.get("version").map(|written| written.location);
        let start = written.and_then(|location| offset(text.as_str(), location));
        if start.is_none() {
            diagnostics.missing(Location::Document, "version", "1");
        }
        let (before, after) = text.as_str().split_at_checked(start?)?;
        let is_digit = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '+' | '-');
        Some(format!("{before}{version}{}", after.trim_start_matches(is_digit)))
    });
    changed.filter(|_| !diagnostics.has_errors()).ok_or_else(|| diagnostics.into_diagnostics())
}

/// Returns the byte offset of a location.
fn offset(text: &str, location: Location) -> Option<usize> {
    let Location::Text { line, column } = location else { return None };
    let before: usize = text.split_inclusive('\n').take(line as usize - 1).map(str::len).sum();
    let within = text.get(before..)?.char_indices().nth(column as usize - 1)?;
    Some(before + within.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str) -> String {
        with_version(&Source::new("acme.toml", text), 42).unwrap()
    }

    #[test]
    fn only_the_version_changes() {
        let text = "# ü version = 1\nid = \"acme\"\r\nversion = 7 # raised by hand\n[a]\nversion = 3\n";
        assert_eq!(changed(text), text.replace("= 7", "= 42"));
        assert_eq!(changed("version=1"), "version=42");
        assert_eq!(changed("\u{feff}version = 0x1F\n"), "version = 42\n");
        assert_eq!(changed("\"version\" = 1_000\n"), "\"version\" = 42\n");
    }

    #[test]
    fn missing_version_and_syntax_errors_are_reported() {
        for text in ["id = \"acme\"\n", "version = \n", "[a]\nversion = 1\n"] {
            let found = with_version(&Source::new("acme.toml", text), 2).unwrap_err();
            assert_eq!(found[0].file, "acme.toml", "{text}");
        }
    }
}
