//! Suggests the most similar name for a mistyped one.

/// Returns the name that `written` probably misspells or abbreviates; `None` if none is similar enough.
pub fn nearest<'n>(written: &str, names: impl Iterator<Item = &'n str> + Clone) -> Option<&'n str> {
    if written.len() > WRITTEN_BYTES_MAX {
        return None;
    }
    let lower = written.to_ascii_lowercase();
    let distance = |name: &str| strsim::damerau_levenshtein(&lower, &name.to_ascii_lowercase());
    let near = names.clone().map(|name| (distance(name), name)).min()?;
    if near.0 <= (written.chars().count() / 3).max(1) {
        return Some(near.1);
    }
    let mut longer = names.filter(|name| name.to_ascii_lowercase().starts_with(&lower));
    longer.next().filter(|_| longer.next().is_none() && written.len() >= BEGINNING_BYTES_MIN)
}

/// Fewer letters could be the beginning of anything.
const BEGINNING_BYTES_MIN: usize = 3;

/// Longer texts are not misspelled names, and the comparison takes time and memory that grow with the
/// length.
const WRITTEN_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["country", "latitude", "longitude"];

    fn suggestion(written: &str) -> Option<&'static str> {
        nearest(written, NAMES.into_iter())
    }

    #[test]
    fn misspelled_name_is_found() {
        assert_eq!(suggestion("contry"), Some("country"));
        assert_eq!(suggestion("lattitude"), Some("latitude"));
        assert_eq!(suggestion("COUNTRY"), Some("country"));
        assert_eq!(suggestion("cuontry"), Some("country"));
    }

    #[test]
    fn unique_beginning_of_a_name_is_found() {
        assert_eq!(suggestion("long"), Some("longitude"));
        assert_eq!(suggestion("lo"), None);
        assert_eq!(nearest("half", ["half-open", "half-closed"].into_iter()), None);
    }

    #[test]
    fn other_words_have_no_suggestion() {
        assert_eq!(suggestion("color"), None);
        assert_eq!(suggestion(""), None);
        assert_eq!(suggestion(&"country".repeat(100)), None);
    }

    #[test]
    fn first_of_equally_similar_names_is_suggested() {
        assert_eq!(nearest("eu-3", ["eu-2", "eu-1"].into_iter()), Some("eu-1"));
    }
}
