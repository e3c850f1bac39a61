//! Removes the provider's key and account from its error messages.

use serde_json::{Map, Value};

/// Shortens `text`, and replaces each word that quotes a part of `key` or names an account.
pub(crate) fn redact(text: &str, key: &str) -> String {
    let mut kept = &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)];
    if kept.len() < text.len() {
        // The rest of a key that was cut might be too short to be recognised.
        kept = kept.trim_end_matches(|character: char| character.is_ascii_graphic());
    }
    let mut redacted = String::with_capacity(kept.len());
    let mut previous = "";
    for piece in kept.split_inclusive(char::is_whitespace) {
        let word = piece.trim_end();
        let is_secret = names_account(word, previous) || key.split_whitespace().any(|key| quotes(word, key));
        redacted.push_str(if is_secret { "[redacted]" } else { word });
        redacted.push_str(&piece[word.len()..]);
        previous = word;
    }
    redacted
}

/// Redacts all strings at any depth, and leaves out the members that are about the account.
pub(crate) fn redact_members(members: Map<String, Value>, key: &str) -> Map<String, Value> {
    let kept = members.into_iter().filter(|(name, _)| !is_about_account(name));
    kept.map(|(name, value)| (redact(&name, key), redact_value(value, key))).collect()
}

fn redact_value(value: Value, key: &str) -> Value {
    match value {
        Value::String(text) => redact(&text, key).into(),
        Value::Array(items) => items.into_iter().map(|item| redact_value(item, key)).collect(),
        Value::Object(members) => redact_members(members, key).into(),
        other => other,
    }
}

fn is_about_account(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "headers" || ACCOUNT_WORDS.iter().any(|word| name.contains(word))
}

fn names_account(word: &str, previous: &str) -> bool {
    let word = word.trim_start_matches(['`', '\'', '"', '(']);
    // As in "your organization (4f1c2a9e-..)".
    let is_id = word.len() >= ACCOUNT_ID_BYTES_MIN && word.bytes().any(|byte| byte.is_ascii_digit());
    ["org-", "org_", "proj_", "wrkspc_", "arn:"].iter().any(|prefix| word.starts_with(prefix))
        || ["projects/", "project_number:"].iter().any(|part| word.contains(part))
        || is_id && is_about_account(previous)
}

fn quotes(word: &str, key: &str) -> bool {
    let mut windows = word.as_bytes().windows(key.len().min(INNER_QUOTE_BYTES_MIN));
    // Masked keys show their ends: `sk-ab***wxyz`, `...wxyz`.
    let mut runs =
        word.split(|character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character));
    windows.any(|window| memchr::memmem::find(key.as_bytes(), window).is_some())
        || runs.any(|run| run.len() >= END_QUOTE_BYTES_MIN && (key.starts_with(run) || key.ends_with(run)))
}

const ACCOUNT_WORDS: [&str; 9] = [
    "account",
    "balance",
    "consumer",
    "org_",
    "organization",
    "project",
    "subscription",
    "user_id",
    "workspace",
];
const ACCOUNT_ID_BYTES_MIN: usize = 10;
const MESSAGE_BYTES_MAX: usize = 2048;
const INNER_QUOTE_BYTES_MIN: usize = 8;
const END_QUOTE_BYTES_MIN: usize = 4;
