//! Joins cookie headers that were split into several lines, as HTTP/2 allows.

use super::Headers;

/// Joins the lines of a split `Cookie` header. HTTP/2 may send cookies in several lines, HTTP/1 only in
/// one (RFC 9113, section 8.2.3).
pub fn join_cookies(headers: &mut Headers) {
    if !headers.contains("cookie") {
        return;
    }
    let mut lines = headers.get_all("cookie");
    let (Some(first), Some(second)) = (lines.next(), lines.next()) else { return };
    let mut joined = first.to_vec();
    for line in std::iter::once(second).chain(lines) {
        joined.extend_from_slice(b"; ");
        joined.extend_from_slice(line);
    }
    headers.insert("cookie", joined);
}

/// Returns whether a request has at most `headers_max` headers. All lines of a split `Cookie` header
/// count as one.
#[inline]
pub fn has_at_most_headers(headers: &Headers, headers_max: usize) -> bool {
    // The first comparison avoids counting cookies in nearly all cases.
    headers.len() <= headers_max
        || headers.len() - headers.get_all("cookie").count().saturating_sub(1) <= headers_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_cookie_header_counts_once() {
        let mut headers = Headers::from_iter([("accept", "a")]);
        for _ in 0..500 {
            headers.append("cookie", "a=1");
        }
        assert!(has_at_most_headers(&headers, 2));
        assert!(!has_at_most_headers(&headers, 1));
        headers.append("accept", "b");
        assert!(!has_at_most_headers(&headers, 2), "other headers count line by line");
    }

    fn joined(lines: &[&'static str]) -> Vec<String> {
        let mut headers = Headers::new();
        for line in lines {
            headers.append("cookie", line);
        }
        join_cookies(&mut headers);
        headers.get_all("cookie").map(|line| String::from_utf8(line.to_vec()).unwrap()).collect()
    }

    #[test]
    fn split_cookies_are_joined_in_their_order() {
        assert_eq!(joined(&["a=1", "b=2; c=3", "d=4"]), ["a=1; b=2; c=3; d=4"]);
    }

    #[test]
    fn single_or_missing_cookie_header_is_unchanged() {
        assert_eq!(joined(&["a=1; b=2"]), ["a=1; b=2"]);
        assert!(joined(&[]).is_empty());
    }
}
