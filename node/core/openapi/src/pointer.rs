//! JSON pointers (RFC 6901), and their spelling in references.

use std::borrow::Cow;

use jsonptr::Token;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::tree::Json;

/// Returns the pointer of a reference such as `#/paths/~1a%7Bb%7D`, or `None` if it is of another form.
pub fn of_reference(reference: &str) -> Option<String> {
    let pointer = percent_decode_str(reference.strip_prefix('#')?).decode_utf8().ok()?;
    (pointer.is_empty() || pointer.starts_with('/')).then(|| pointer.into_owned())
}

/// Returns the reference to `pointer`, which is a valid URI fragment.
pub fn to_reference(pointer: &str) -> String {
    format!("#{}", utf8_percent_encode(pointer, ENCODED))
}

/// Returns the pointer of the member or item `key` of the value at `pointer`.
pub fn child(pointer: &str, key: &str) -> String {
    let mut child = pointer.to_owned();
    push(&mut child, key);
    child
}

/// Appends `key` to a pointer.
pub fn push(pointer: &mut String, key: &str) {
    pointer.extend(["/", Token::new(key).encoded()]);
}

/// Returns the value at `pointer` in `root`.
pub fn get<'v>(root: &'v Json, pointer: &str) -> Option<&'v Json> {
    keys(pointer).try_fold(root, |value, key| match value {
        Json::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => value.get(key.as_ref()),
    })
}

/// Returns the unescaped keys of a pointer.
pub fn keys(pointer: &str) -> impl Iterator<Item = Cow<'_, str>> {
    pointer.split('/').skip(1).map(|key| if key.contains('~') { unescape(key).into() } else { key.into() })
}

/// Decodes each escape by itself, because descriptions have stray tildes, as in `~1users~1~me`.
fn unescape(key: &str) -> String {
    let mut unescaped = String::new();
    for part in key.split_inclusive(['0', '1']) {
        let (text, escape) = part.split_at(part.rfind('~').unwrap_or(part.len()));
        unescaped.push_str(text);
        match Token::from_encoded(escape) {
            Ok(token) => unescaped.push_str(&token.decoded()),
            Err(_) => unescaped.push_str(escape),
        }
    }
    unescaped
}

const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'~').remove(b'-').remove(b'_').remove(b'.').remove(b'$');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_tilde_stands_for_itself() {
        let found: Vec<_> = keys("/~1users~1~me/~1~~1a/~01/a~").collect();
        assert_eq!(found, ["/users/~me", "/~/a", "~1", "a~"]);
    }
}
