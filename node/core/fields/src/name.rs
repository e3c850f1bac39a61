//! The characters of JSON strings: decoding them, comparing the names of members, and writing new ones.

/// Returns the characters of a valid string without its quotes, each with the length of its spelling. An unpaired
/// surrogate is U+FFFD.
pub(crate) fn characters(mut rest: &str) -> impl Iterator<Item = (char, usize)> {
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let (character, bytes) = if first == '\\' { unescape(rest)? } else { (first, first.len_utf8()) };
        rest = rest.get(bytes..)?;
        Some((character, bytes))
    })
}

fn unescape(text: &str) -> Option<(char, usize)> {
    let unit = |at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let character = match text.as_bytes().get(1)? {
        b'u' => {
            let decoded = char::decode_utf16([unit(0)?, unit(6).unwrap_or(0)]).next()?;
            let character = decoded.unwrap_or(char::REPLACEMENT_CHARACTER);
            return Some((character, 6 * character.len_utf16()));
        }
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        other => char::from(*other),
    };
    Some((character, 2))
}

/// Returns the text between the quotes of a string.
#[inline]
pub(crate) fn unquoted(string: &str) -> &str {
    &string[1..string.len() - 1]
}

/// Returns whether some parsers take `name` for `expected`. Those of Go and .NET ignore letter case, and others drop
/// control characters and unpaired surrogates, or end a name at U+0000.
pub(crate) fn resembles(name: &str, expected: &str) -> bool {
    if is_plain(name) && is_plain(expected) {
        name.eq_ignore_ascii_case(expected)
    } else {
        folded(name).eq(folded(expected))
    }
}

/// Returns whether a name resembles only names of its own length.
#[inline]
pub(crate) fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

/// Returns the bit that stands for the length of a name in a set of lengths.
#[inline]
pub(crate) fn length_bit(name: &str) -> u64 {
    1 << name.len().min(63)
}

fn folded(name: &str) -> impl Iterator<Item = char> {
    let read = name.chars().take_while(|character| *character != '\0');
    let visible =
        read.filter(|character| !character.is_control() && *character != char::REPLACEMENT_CHARACTER);
    visible.flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

pub(crate) fn write_quoted(name: &str, output: &mut Vec<u8>) {
    output.push(b'"');
    for byte in name.bytes() {
        match byte {
            b'"' | b'\\' => output.extend([b'\\', byte]),
            0..b' ' => output.extend(format!("\\u{byte:04x}").bytes()),
            _ => output.push(byte),
        }
    }
    output.push(b'"');
}
