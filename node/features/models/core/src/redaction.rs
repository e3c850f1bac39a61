//! Removes the provider's key and account from its error messages.

/// Shortens `text`, and replaces each word that quotes a part of `key` or names an account.
pub(crate) fn redact(text: &str, key: &str) -> String {
    let mut kept = &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)];
    if kept.len() < text.len() {
        // The rest of a key that was cut might be too short to be recognised.
        kept = kept.trim_end_matches(|character: char| character.is_ascii_graphic());
    }
    let mut redacted = String::with_capacity(kept.len());
    for piece in kept.split_inclusive(char::is_whitespace) {
        let word = piece.trim_end();
        let is_secret = names_account(word) || key.split_whitespace().any(|key| quotes(word, key));
        redacted.push_str(if is_secret { "[redacted]" } else { word });
        redacted.push_str(&piece[word.len()..]);
    }
    redacted
}

fn names_account(word: &str) -> bool {
    let word = word.trim_start_matches(['`', '\'', '"', '(']);
    ["org-", "org_", "proj_", "arn:"].iter().any(|prefix| word.starts_with(prefix))
}

fn quotes(word: &str, key: &str) -> bool {
    let mut windows = word.as_bytes().windows(key.len().min(INNER_QUOTE_BYTES_MIN));
    // Masked keys show their ends: `sk-ab***wxyz`, `...wxyz`.
    let mut runs =
        word.split(|character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character));
    windows.any(|window| memchr::memmem::find(key.as_bytes(), window).is_some())
        || runs.any(|run| run.len() >= END_QUOTE_BYTES_MIN && (key.starts_with(run) || key.ends_with(run)))
}

const MESSAGE_BYTES_MAX: usize = 2048;
const INNER_QUOTE_BYTES_MIN: usize = 8;
const END_QUOTE_BYTES_MIN: usize = 4;
