//! A `rewrite.path` with a query, or with the groups of its rule's `path_regex`.

use std::fmt::Write;

use graticule_node_http::path;
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::uri::PathAndQuery;

use crate::regex::{CapturingRegex, Regex};

#[derive(Debug, Clone)]
pub(crate) struct PathTemplate {
    /// Each `$` is followed by the digit of a group.
    written: Box<str>,
    regex: CapturingRegex,
}

impl PathTemplate {
    /// Returns whether a value of `rewrite.path` is more than a path.
    pub(crate) fn is_in(node: &Node) -> bool {
        node.as_text().is_some_and(|written| written.contains(['$', '?']))
    }

    pub(super) fn read(diagnostics: &Diagnostics, node: &Node, path_regex: Option<&Regex>) -> Option<Self> {
        let written = text(diagnostics, node)?;
        let regex = match path_regex.map_or("^", Regex::as_str).parse::<CapturingRegex>() {
            Ok(regex) if regex.text_bytes_max() >= PATH_BYTES_MIN => regex,
            Ok(_) | Err(_) => {
                let help = "split the rule, or write `+` in place of counts such as `{1,64}`";
                diagnostics.error_with(node.location, "`path_regex` is too complex for this rewrite", help);
                return None;
            }
        };
        let groups = vec!["a"; 1 + regex.group_count()];
        let template = Self { written: written.as_str().into(), regex };
        let is_valid = written.starts_with(['/', '$'])
            && written.matches('$').count() <= REFERENCES_MAX
            && written.bytes().all(|byte| byte.is_ascii_graphic() && !UNSAFE.contains(&byte))
            && template.fill(&groups).is_some();
        if !is_valid {
            let message = format!("invalid rewrite `{}`", shortened(&written));
            let help = format!(
                "write a path such as `/v2/$1?id=$2`, with up to {REFERENCES_MAX} references to groups that `path_regex` has"
            );
            diagnostics.error_with(node.location, message, help);
        }
        is_valid.then_some(template)
    }

    /// Returns the target that backends receive. The client's query follows that of the template.
    pub(super) fn target(&self, requested: &PathAndQuery) -> Option<PathAndQuery> {
        let read = path::read(requested.path()).ok()?;
        let mut target = self.expand(fullest_form(&read.path, &read.alternatives))?;
        if let Some(query) = requested.query() {
            target.push(if self.written.contains('?') { '&' } else { '?' });
            target.push_str(query);
        }
        target.try_into().ok()
    }

    /// Returns the new path and query for a normalized path. Returns `None` if either is too long, or if the groups make
    /// up a dot segment or a broken escape.
    pub(super) fn expand(&self, normalized: &str) -> Option<String> {
        self.fill(&self.regex.groups(normalized)?)
    }

    fn fill(&self, groups: &[&str]) -> Option<String> {
        let mut parts = self.written.split('$');
        let mut target = parts.next()?.to_owned();
        for part in parts {
            let (digit, literal) = part.split_at_checked(1)?;
            let delimiters: &[u8] = if target.contains('?') { b"&+;=" } else { b"?" };
            for byte in groups.get(digit.parse::<usize>().ok()?)?.bytes() {
                if UNSAFE.contains(&byte) || delimiters.contains(&byte) {
                    let _ = write!(target, "%{byte:02X}");
                } else {
                    target.push(byte.into());
                }
            }
            target.push_str(literal);
        }
        if !target.starts_with('/') {
            target.insert(0, '/');
        }
        let is_safe = target.len() <= TARGET_BYTES_MAX
            && !path::has_dot_segments(&path::read(target.split('?').next()?).ok()?.alternatives);
        is_safe.then_some(target)
    }
}

/// Returns the normalized form of a path that has kept its `;`, backslashes and dot segments.
pub(super) fn fullest_form<'p>(path: &'p str, alternatives: &'p [String]) -> &'p str {
    alternatives.last().map_or(path, String::as_str)
}

/// The visible characters that a URL has only as escapes.
const UNSAFE: &[u8] = b"#\"<>\\^`{|}";
const REFERENCES_MAX: usize = 9;
/// The length of the paths that every template can rewrite.
const PATH_BYTES_MIN: usize = 1_024;
const TARGET_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use graticule_node_http::headers::Headers;
    use http::Method;

    use super::*;
    use crate::document::testing::{assert_rejected, gate};
    use crate::policy::Content;

    fn rule(regex: &str, template: &str) -> String {
        format!("content = [{{ path_regex = '{regex}', rewrite.path = '{template}', pool = 'default' }}]")
    }

    /// Returns the target that a backend receives, unless the request is refused.
    fn rewritten(regex: &str, template: &str, requested: &str) -> Option<String> {
        let gate = gate(&rule(regex, template));
        let target: PathAndQuery = requested.parse().unwrap();
        let (read, headers) = (path::read(target.path()).unwrap(), Headers::new());
        let content = Content { method: &Method::GET, path: &read.path, query: "", headers: &headers };
        let rule = gate.rule(&gate.unambiguous_request(&content, &read.alternatives)?).unwrap();
        Some(rule.rewrite.as_ref().unwrap().target(&rule.tables.path_prefix, &target).unwrap().to_string())
    }

    #[test]
    fn groups_stay_in_their_part_of_the_target() {
        for (template, requested, expected) in [
            ("/$2/$1", "/v1/a/b?c", "/a/b/1?c"),
            ("$2", "/v1", "/"),
            ("/$2", "/%761/a%3Fb%23%20%2525", "/a%3Fb%23%20%2525"),
            ("/$2", "/v1/a;b%5Cc", "/a;b%5Cc"),
            ("/x?p=$2", "/v1/a&b=c?d", "/x?p=a%26b%3Dc&d"),
        ] {
            assert_eq!(rewritten(r"^/v(\d)(?:/(.*))?", template, requested).as_deref(), Some(expected));
        }
    }

    #[test]
    fn request_is_refused_if_it_would_leave_the_new_directory_or_is_too_long() {
        for requested in ["/a../secret", "/a%2e%2e", "/a..;x/secret", &"/a".repeat(8_190)] {
            assert_eq!(rewritten("^/a(.*)", "/public/$1", requested), None);
        }
    }

    #[test]
    fn routes_of_the_new_path_apply() {
        let route = "route = [{ path_prefix = '/admin', networks.deny = ['::1'] }]";
        let gate = gate(&format!("{route}\n{}", rule("^/a/(.*)", "/$1?b")));
        let headers = Headers::new();
        for (path, count) in [("/a/admin", 1), ("/a/other", 0)] {
            let content = Content { method: &Method::GET, path, query: "", headers: &headers };
            assert_eq!(gate.match_request(&content).similar.len(), count);
        }
    }

    #[test]
    fn mistakes_are_reported() {
        for template in ["/$2", "/$uri", "/a$", "/../$1", "https://b.example/$1", "/$1#a"] {
            assert_rejected(&rule("^/(.*)", template), "invalid rewrite");
        }
        assert_rejected(&rule("^/(a{300})", "/$1"), "too complex for this rewrite");
    }
}
