//! The syntax of `Forwarded` (RFC 7239): elements, parameters, quoting.

/// Parses one line of `Forwarded` into its elements, from right to left; `None` for one that is malformed. Empty
/// elements are ignored (RFC 9110, section 5.6.1.2).
///
/// Proxies append to what their client has sent. Read from the left, an unterminated quote would hide their elements.
pub(super) fn elements(line: &[u8]) -> impl Iterator<Item = Option<Element>> {
    let mut rest = Some(line);
    let texts = std::iter::from_fn(move || {
        let text = rest?;
        let comma = last_separator(text);
        rest = comma.map(|at| &text[..at]);
        Some(text[comma.map_or(0, |at| at + 1)..].trim_ascii())
    });
    texts.filter(|text| !text.is_empty()).map(|text| {
        let mut parser = Parser { rest: text };
        let element = parser.element()?;
        parser.rest.is_empty().then_some(element)
    })
}

/// Returns the position of the last comma outside of quotes.
fn last_separator(text: &[u8]) -> Option<usize> {
    let mut is_quoted = false;
    for (at, byte) in text.iter().enumerate().rev() {
        match byte {
            b',' if !is_quoted => return Some(at),
            // An opening quote follows `=`, and one inside of a value follows a backslash.
            b'"' => is_quoted = !is_quoted || text[..at].ends_with(b"\\"),
            _ => {}
        }
    }
    None
}

struct Parser<'a> {
    rest: &'a [u8],
}

/// One element: what a proxy reports about the request that it received. Values are unquoted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Element {
    /// The `for` parameter: the sender of the request.
    pub(super) node: Option<Vec<u8>>,
    /// The `proto` parameter: the scheme of the request.
    pub(super) scheme: Option<Vec<u8>>,
}

impl Parser<'_> {
    /// Parses an element: one or more parameters, separated by `;`. Empty parameters are ignored.
    fn element(&mut self) -> Option<Element> {
        let mut element = Element::default();
        let mut parameters = 0;
        loop {
            self.skip_space();
            let name = self.take_while(is_token).to_vec();
            if !name.is_empty() {
                let value = self.value()?;
                parameters += 1;
                if name.eq_ignore_ascii_case(b"proto") {
                    element.scheme.get_or_insert(value);
                } else if name.eq_ignore_ascii_case(b"for") && element.node.replace(value).is_some() {
                    return None;
                }
            }
            self.skip_space();
            if !self.take(b';') {
                return (parameters > 0).then_some(element);
            }
        }
    }

    /// Parses `=` and a value. Proxies that fill in a template, such as `for=%[src];host=%[req.hdr(host)]`, quote neither
    /// ports nor IPv6 addresses, and can leave a value empty.
    fn value(&mut self) -> Option<Vec<u8>> {
        if !self.take(b'=') {
            return None;
        }
        let is_bare = |byte: u8| byte.is_ascii_graphic() && !b"\",;".contains(&byte);
        if self.take(b'"') { self.quoted() } else { Some(self.take_while(is_bare).to_vec()) }
    }

    /// Parses the rest of a quoted string, after its opening quote.
    fn quoted(&mut self) -> Option<Vec<u8>> {
        let mut value = Vec::new();
        loop {
            let (byte, rest) = self.rest.split_first()?;
            self.rest = rest;
            match byte {
                b'"' => return Some(value),
                b'\\' => {
                    let (escaped, rest) = self.rest.split_first()?;
                    self.rest = rest;
                    value.push(*escaped);
                }
                byte => value.push(*byte),
            }
        }
    }

    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &[u8] {
        let end = self.rest.iter().position(|byte| !belongs(*byte)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn skip_space(&mut self) {
        self.rest = self.rest.trim_ascii_start();
    }

    fn take(&mut self, expected: u8) -> bool {
        let taken = self.rest.strip_prefix(&[expected]);
        self.rest = taken.unwrap_or(self.rest);
        taken.is_some()
    }
}

fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the elements from left to right, if all are valid.
    fn parse(line: &[u8]) -> Option<Vec<Element>> {
        let mut all = elements(line).collect::<Option<Vec<_>>>()?;
        all.reverse();
        Some(all)
    }

    fn parsed(line: &str) -> Option<Vec<Option<String>>> {
        let text = |value: Vec<u8>| String::from_utf8(value).unwrap();
        Some(parse(line.as_bytes())?.into_iter().map(|element| element.node.map(text)).collect())
    }

    fn nodes(expected: &[&str]) -> Vec<Option<String>> {
        expected.iter().map(|node| Some((*node).to_owned())).collect()
    }

    #[test]
    fn examples_of_rfc_7239_are_parsed() {
        assert_eq!(parsed("for=\"_gazonk\""), Some(nodes(&["_gazonk"])));
        assert_eq!(parsed("For=\"[2001:db8:cafe::17]:4711\""), Some(nodes(&["[2001:db8:cafe::17]:4711"])));
        assert_eq!(parsed("for=192.0.2.60;proto=http;by=203.0.113.43"), Some(nodes(&["192.0.2.60"])));
        assert_eq!(
            parsed("for=192.0.2.43, for=198.51.100.17"),
            Some(nodes(&["192.0.2.43", "198.51.100.17"]))
        );
        assert_eq!(
            parsed("for=192.0.2.43,for=\"[2001:db8:cafe::17]\",for=unknown"),
            Some(nodes(&["192.0.2.43", "[2001:db8:cafe::17]", "unknown"]))
        );
    }

    #[test]
    fn quoted_text_hides_separators_and_is_unescaped() {
        assert_eq!(parsed(r#"for=a;by="x, for=b;""#), Some(nodes(&["a"])));
        assert_eq!(parsed(r#"for="1\92.0.2.1""#), Some(nodes(&["192.0.2.1"])));
        assert_eq!(parsed(r#"by="\"", for=c"#), Some(vec![None, Some("c".into())]));
    }

    #[test]
    fn scheme_is_parsed_in_any_case_and_quoting() {
        let elements = parse(b"for=a;proto=https, for=b, PROTO=\"HTTP\";for=c").unwrap();
        let schemes: Vec<_> = elements.iter().map(|element| element.scheme.as_deref()).collect();
        assert_eq!(schemes, [Some(&b"https"[..]), None, Some(b"HTTP")]);
    }

    #[test]
    fn empty_parameters_and_empty_elements_are_ignored() {
        for one in [";for=a;;proto=http; ", "for=a,", ",for=a", ", ,for=a ,, "] {
            assert_eq!(parsed(one), Some(nodes(&["a"])), "{one:?}");
        }
        assert_eq!(parsed("for=a,,for=b"), Some(nodes(&["a", "b"])));
        assert_eq!([parsed(""), parsed(" "), parsed(",")], [const { Some(Vec::new()) }; 3]);
        assert_eq!(
            [parsed(";"), parsed("for=a,;")],
            [None, None],
            "an element that is not empty has parameters"
        );
    }

    #[test]
    fn values_need_no_quotes_and_may_be_empty() {
        assert_eq!(parsed("for=192.0.2.1:80;host=a.example:8443"), Some(nodes(&["192.0.2.1:80"])));
        assert_eq!(parsed("for=[::1];proto-version=, for=::2;by=\"\""), Some(nodes(&["[::1]", "::2"])));
    }

    #[test]
    fn malformed_elements_are_recognised() {
        for wrong in [
            "for=\"",
            "for=\"a",
            "for=\"a\\",
            "for",
            "=a",
            "for =a",
            "for= a",
            "for=a for=b",
            "for=a;for=b",
            "for=\"a\"b",
            "for=\", for=192.0.2.1",
            "for=a\u{e9}",
        ] {
            assert_eq!(parsed(wrong), None, "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn quoted_values_round_trip(values in prop::collection::vec("[ -~]{1,20}", 1..5)) {
            let quote = |value: &String| format!("for=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
            let line = values.iter().map(quote).collect::<Vec<_>>().join(", ");
            prop_assert_eq!(parsed(&line), Some(values.into_iter().map(Some).collect()));
        }

        #[test]
        fn last_element_does_not_depend_on_what_precedes_it(front in r#"(for=|[a",;=\\ ]){0,12}"#) {
            for last in ["for=a", r#"for="a""#, r#"host="\\\", for=b\\";for=a"#] {
                let element = elements(format!("{front},{last}").as_bytes()).next().flatten();
                prop_assert_eq!(element.and_then(|element| element.node), Some(b"a".to_vec()));
            }
        }

        #[test]
        fn arbitrary_lines_do_not_panic_or_return_more_than_they_contain(line in prop::collection::vec(any::<u8>(), 0..200)) {
            let values = elements(&line).flatten().flat_map(|element| [element.node, element.scheme]).flatten();
            prop_assert!(values.map(|value| value.len()).sum::<usize>() <= line.len());
        }
    }
}
