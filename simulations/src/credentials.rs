//! The texts of API keys and subjects. They are recognisable, so that leaks can be found.

use graticule_node_policy::policy::Digest;

/// Returns the API key that a scenario calls `name`. It is the same for every seed.
pub(crate) fn api_key(consumer: &str, name: &str) -> String {
    format!("{KEY_PREFIX}{}", digest(&format!("{consumer}/{name}")))
}

/// Returns the SHA-256 of a text in hexadecimal, as documents list keys.
pub(crate) fn digest(text: &str) -> String {
    Digest::of(text).to_string()
}

/// Returns whether a text contains an API key, a token or a subject of a simulated client.
pub(crate) fn is_revealed_in(text: &str) -> bool {
    [KEY_PREFIX, TOKEN_PREFIX, SUBJECT_PREFIX].iter().any(|prefix| text.contains(prefix))
}

/// The beginning of the subject of every token.
pub(crate) const SUBJECT_PREFIX: &str = "simulated-subject-";
const KEY_PREFIX: &str = "simulated-key-";
/// `{"alg"` in Base64, with which every token begins.
const TOKEN_PREFIX: &str = "eyJhbGci";
