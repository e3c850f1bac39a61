//! `Vary`: the request headers that a response depends on.

use super::{Headers, KnownName};

/// Adds the name of a request header, unless the response already depends on it. The result has one line, because
/// some caches read no more.
#[inline]
pub fn add_to_vary(response: &mut Headers, name: &str) {
    if !response.contains(VARY.name()) {
        response.append_known(VARY, name.as_bytes());
    } else if !response.has_element(VARY.name(), name) && !response.has_element(VARY.name(), "*") {
        response.append_element(VARY.name(), name.as_bytes());
    }
}

const VARY: KnownName = KnownName::new("vary: ");

#[cfg(test)]
mod tests {
    use super::*;

    fn with_origin(lines: &[&str]) -> Vec<String> {
        let mut response: Headers = lines.iter().map(|line| ("vary", *line)).collect();
        add_to_vary(&mut response, "Origin");
        response.get_all("vary").map(|line| line.escape_ascii().to_string()).collect()
    }

    #[test]
    fn name_is_added_to_a_single_line() {
        assert_eq!(with_origin(&[]), ["Origin"]);
        assert_eq!(with_origin(&["X-Origin"]), ["X-Origin, Origin"]);
        assert_eq!(with_origin(&["Accept", "Cookie"]), ["Accept, Cookie, Origin"]);
    }

    #[test]
    fn response_that_depends_on_the_header_already_is_unchanged() {
        for lines in [&["origin"][..], &["Accept ,ORIGIN"], &["Accept", "Origin"], &["*"], &["Accept, *"]] {
            assert_eq!(with_origin(lines), lines);
        }
    }
}
