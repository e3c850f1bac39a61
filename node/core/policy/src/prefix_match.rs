//! Compares a path with the prefix of a route or budget, or with the expression of a rule, in the ways in which backends do.

use graticule_node_http::path_prefix::PathPrefix;

use crate::regex::Regex;

/// How a path matches a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrefixMatch {
    /// It begins with the segments of the prefix.
    Exact,
    /// Some backends read it as if it did: they ignore letter case, a format such as `.json`, or dots and
    /// white space at the end of a segment.
    Similar,
}

impl PrefixMatch {
    /// Compares a normalized path with a prefix.
    pub(crate) fn of(prefix: &PathPrefix, path: &str) -> Option<Self> {
        // Most routes differ from a path in their first letter.
        let first = |text: &str| text.as_bytes().get(1).map(u8::to_ascii_lowercase);
        if first(prefix.as_str()).is_some_and(|letter| Some(letter) != first(path)) {
            None
        } else if prefix.matches(path) {
            Some(Self::Exact)
        } else {
            is_similar(prefix.as_str(), path).then_some(Self::Similar)
        }
    }
}

fn is_similar(prefix: &str, path: &str) -> bool {
    let mut expected = prefix.split('/').peekable();
    let mut segments = path.split('/');
    while let Some(name) = expected.next() {
        let parts = segments.next().and_then(|segment| segment.split_at_checked(name.len()));
        let Some((_, suffix)) = parts.filter(|(start, _)| start.eq_ignore_ascii_case(name)) else {
            return false;
        };
        let is_format = expected.peek().is_none() && suffix.starts_with(['.', '%']);
        if !is_format && !is_padding(suffix) {
            return false;
        }
    }
    true
}

/// Visits each beginning of a normalized path that a prefix of up to `depth_max` segments can match, with its number of
/// segments and a hash. The hash ignores letter case and padding, so it equals that of every prefix which matches there.
#[inline]
pub(crate) fn visit_prefix_hashes(path: &str, depth_max: usize, mut visit: impl FnMut(usize, u64)) {
    let (mut rest, mut depth, mut hash) = (path.as_bytes(), 0, 0_u64);
    while depth <= depth_max {
        if let [] | [b'/' | b'.' | b'%', ..] = rest {
            visit(depth, hash);
        }
        rest = match rest {
            [] => return,
            [b'.', after @ ..] | [b'%', b'0' | b'1', _, after @ ..] | [b'%', b'2', b'0', after @ ..] => after,
            [byte, after @ ..] => {
                depth += usize::from(*byte == b'/');
                hash = (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(FNV_PRIME);
                after
            }
        };
    }
}

/// Returns whether `regex` matches a normalized path as it is, or without padding, a trailing `/` or a format.
pub(crate) fn matches_loosely(regex: &Regex, path: &str) -> bool {
    let unpadded = path.split('/').map(without_padding).collect::<Vec<_>>().join("/");
    let trimmed = unpadded.trim_end_matches('/');
    let (directory, name) = trimmed.split_at(trimmed.rfind('/').map_or(0, |at| at + 1));
    let formats = [name.find(['.', '%']), name.rfind('.')].into_iter().flatten().filter(|at| *at > 0);
    let mut forms = formats.map(|at| &trimmed[..directory.len() + at]).chain([trimmed, unpadded.as_str()]);
    regex.is_match(path.as_bytes()) || forms.any(|form| form != path && regex.is_match(form.as_bytes()))
}

/// Returns a prefix that covers the spellings of `prefix`, and has no padding of its own.
pub(crate) fn unpadded(prefix: &PathPrefix) -> PathPrefix {
    let segments = prefix.as_str().split('/').map(|segment| match without_padding(segment) {
        "" => segment,
        name => name,
    });
    PathPrefix::new(&segments.collect::<Vec<_>>().join("/")).unwrap_or_default()
}

/// Returns the number of segments of a prefix.
pub(crate) fn depth(prefix: &PathPrefix) -> usize {
    prefix.as_str().matches('/').count()
}

fn without_padding(mut segment: &str) -> &str {
    loop {
        segment = segment.trim_end_matches('.');
        match segment.rfind('%') {
            Some(at) if is_padding(&segment[at..]) => segment = &segment[..at],
            _ => return segment,
        }
    }
}

/// Returns whether `suffix` consists of dots, and of encoded spaces and control characters.
fn is_padding(mut suffix: &str) -> bool {
    loop {
        suffix = match suffix.as_bytes() {
            [] => return true,
            [b'.', ..] => &suffix[1..],
            [b'%', b'0' | b'1', _, ..] | [b'%', b'2', b'0', ..] => suffix.get(3..).unwrap_or_default(),
            _ => return false,
        };
    }
}

const FNV_PRIME: u64 = 0x0100_0000_01b3;

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(prefix: &str, path: &str) -> Option<PrefixMatch> {
        PrefixMatch::of(&PathPrefix::new(prefix).unwrap(), path)
    }

    #[test]
    fn case_formats_and_padding_make_a_path_similar() {
        for path in ["/API/admin", "/api/Admin/x", "/api/admin.json", "/api./admin", "/api%20/admin%09/x"] {
            assert_eq!(compare("/api/admin", path), Some(PrefixMatch::Similar), "{path}");
        }
    }

    #[test]
    fn other_names_do_not_match() {
        for path in
            ["/", "/api", "/api/", "/api/administrator", "/api.v2/admin", "/apis/admin", "/x/api/admin"]
        {
            assert_eq!(compare("/api/admin", path), None, "{path}");
        }
    }

    #[test]
    fn root_matches_every_path_exactly() {
        assert_eq!([compare("/", "/"), compare("/", "/A.b")], [Some(PrefixMatch::Exact); 2]);
    }
}
