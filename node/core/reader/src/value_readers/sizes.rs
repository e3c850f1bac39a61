//! Reads sizes: a number of bytes, or a number with a unit.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::diagnostics::Diagnostics;
use crate::toml_tree::Node;
use crate::value_readers::mismatch_with;

/// Reads a size such as `4096` or `"256MiB"`, in a range of bytes.
pub fn size<T: Display + PartialOrd + TryFrom<i64>>(
    range: RangeInclusive<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<T> {
    move |diagnostics, node| {
        let bytes = node.as_integer().or_else(|| parse_size(node.as_text()?));
        let fitting = bytes.and_then(|bytes| T::try_from(bytes).ok()).filter(|bytes| range.contains(bytes));
        if fitting.is_none() {
            let expected = format!(
                "an integer from {} to {} (bytes), or a size in that range",
                range.start(),
                range.end()
            );
            let help =
                "write a whole number and `B`, `KiB`, `MiB`, `GiB`, `kB`, `MB` or `GB`, such as \"64KiB\"";
            mismatch_with(diagnostics, node, &expected, bytes.is_none().then(|| help.to_owned()));
        }
        fitting
    }
}

/// Parses a whole number with a unit, and returns the number of bytes.
pub fn parse_size(text: &str) -> Option<i64> {
    let (digits, unit) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit())?);
    let unit = unit.strip_prefix(' ').unwrap_or(unit);
    let (_, bytes) = UNITS.iter().find(|(name, _)| *name == unit)?;
    digits.parse::<i64>().ok()?.checked_mul(*bytes)
}

const UNITS: [(&str, i64); 10] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];
