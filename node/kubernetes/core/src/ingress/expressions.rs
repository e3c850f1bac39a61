//! The regular expressions of nginx that mean the same to nodes.

use graticule_node_policy::policy::CapturingRegex;

/// Compiles an expression for paths. nginx decodes spaces, `%` and bytes outside ASCII before it matches, and nodes do not.
pub(super) fn for_paths(source: &str) -> Option<CapturingRegex> {
    if [" ", "%", r"\s", r"\x"].into_iter().any(|encoded| source.contains(encoded)) {
        return None;
    }
    compile(source)
}

pub(super) fn compile(source: &str) -> Option<CapturingRegex> {
    if source.len() > SOURCE_BYTES_MAX {
        return None;
    }
    source.parse().ok()
}

/// Returns whether the expression `source` matches `text`, or `None` if it is invalid or too complex for that text.
pub(super) fn is_match(source: &str, text: &str) -> Option<bool> {
    let regex = compile(source)?;
    (text.len() <= regex.text_bytes_max()).then(|| regex.groups(text).is_some())
}

/// Returns the expression for the texts that begin with `literal`.
pub(super) fn beginning(literal: &str) -> String {
    let mut source = "^".to_owned();
    for letter in literal.chars() {
        if letter == '.' || SPECIAL.contains(&letter) {
            source.push('\\');
        }
        source.push(letter);
    }
    source
}

/// The signs that do not stand for themselves, apart from the dot.
pub(super) const SPECIAL: [char; 13] = ['(', ')', '[', ']', '{', '}', '|', '?', '*', '+', '^', '$', '\\'];
const SOURCE_BYTES_MAX: usize = 4_096;
