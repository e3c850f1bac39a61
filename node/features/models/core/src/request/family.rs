//! Guesses from the name of a model whether its server lacks the newer fields of chat completions.

/// Returns whether a model is of a maker whose servers reject or ignore `store` and `max_completion_tokens`.
///
/// Deployments have any names, so the name must begin with the family as a whole word.
pub(super) fn lacks_newer_chat_fields(model: &str) -> bool {
    let name = model.rsplit('/').next().unwrap_or(model);
    let is_among = |word: &str, known: &[&str]| known.iter().any(|known| word.eq_ignore_ascii_case(known));
    let mut words = name.split(|letter: char| !letter.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    words.find(|word| !is_among(word, &PREFIXES)).is_some_and(|word| is_among(word, &FAMILIES))
        && !words.any(|word| is_among(word, &OPENAI_WORDS))
}

/// What precedes a family in the names of its maker, or of a cloud's regions.
const PREFIXES: [&str; 7] = ["open", "labs", "ft", "us", "eu", "apac", "global"];
const FAMILIES: [&str; 11] = [
    "gemini",
    "deepseek",
    "mistral",
    "mixtral",
    "ministral",
    "magistral",
    "mathstral",
    "codestral",
    "devstral",
    "pixtral",
    "voxtral",
];
/// A deployment with one of these, as in `gpt-5` and `o3`, is only named after something else.
const OPENAI_WORDS: [&str; 2] = ["gpt", "o"];
