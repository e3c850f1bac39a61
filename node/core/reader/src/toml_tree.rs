//! Parses TOML into a tree of values with locations, and recovers from syntax errors.

use std::borrow::Cow;

use graticule_node_base::text::is_ambiguous_number;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::diagnostics::{Diagnostics, Location, shortened};
use super::duplicate_key::first_occurrence;
use super::look_alike::in_line;
use super::nesting_limit::{KEY_PARTS_MAX, overlong_key};
use super::source_text::Text;

/// A value with its location.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    pub location: Location,
    pub value: Value,
}

/// A value as written.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Text(String),
    /// An integer; `None` if it does not fit.
    Integer(Option<i64>),
    /// A number with a fraction.
    Float {
        value: f64,
        /// Whether its point could separate thousands, as in `1.000`.
        is_ambiguous: bool,
    },
    Boolean(bool),
    /// A date, a time, or both.
    Date,
    List(Vec<Node>),
    /// Entries, ordered by key.
    Table(Vec<Entry>),
    /// The text of a variable or flag, which is converted to the expected type.
    Loose(String),
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub key: String,
    /// Where the key was written.
    pub location: Location,
    pub node: Node,
}

/// Parses `text`. Reports every syntax error, and returns what could be parsed in spite of them.
pub fn parse(text: &Text<'_>, diagnostics: &Diagnostics) -> Option<Node> {
    if let Some(offset) = overlong_key(text.as_str()) {
        diagnostics.error(text.location(offset), format!("keys have at most {KEY_PARTS_MAX} parts"));
        return None;
    }
    let table = if text.as_str().len() <= RECOVERY_BYTES_MAX {
        let (table, errors) = DeTable::parse_recoverable(text.as_str());
        for error in &errors {
            report(error, text, diagnostics);
        }
        table
    } else {
        DeTable::parse(text.as_str()).map_err(|error| report(&error, text, diagnostics)).ok()?
    };
    let reader = Reader { text, diagnostics };
    Some(Node { location: text.location(0), value: reader.table(table.into_inner(), 0) })
}

fn report(error: &toml::de::Error, text: &Text<'_>, diagnostics: &Diagnostics) {
    let span = error.span().unwrap_or_else(|| text.as_str().len()..text.as_str().len());
    let location = text.location(span.start);
    // The errors of `toml` have no kinds. Only the message and the help depend on this comparison.
    let is_duplicate = error.message() == DUPLICATE && !diagnostics.is_full();
    let key = if is_duplicate { text.as_str().get(span.clone()) } else { None };
    let Some(key) = key else {
        diagnostics.syntax_error(location, error.message(), || {
            let has_lone_cr = !text.as_str().contains('\n') && text.as_str().contains('\r');
            has_lone_cr.then(|| LONE_CR.to_owned()).or_else(|| in_line(text.line(span.start)))
        });
        return;
    };
    let first = first_occurrence(text.as_str(), span);
    let help = first.map(|offset| format!("it is at {} already", text.location(offset)));
    diagnostics.syntax_error(location, &format!("duplicate key `{}`", shortened(key)), || help);
}

struct Reader<'a> {
    text: &'a Text<'a>,
    diagnostics: &'a Diagnostics,
}

impl Reader<'_> {
    fn node(&self, value: Spanned<DeValue<'_>>, depth: usize) -> Node {
        let location = self.text.location(value.span().start);
        if depth > DEPTH_MAX {
            self.diagnostics.error(location, format!("nested more than {DEPTH_MAX} deep"));
            return Node::empty_table(location);
        }
        let value = match value.into_inner() {
            DeValue::String(text) => Value::Text(text.into_owned()),
            DeValue::Integer(digits) => {
                Value::Integer(i64::from_str_radix(digits.as_str(), digits.radix()).ok())
            }
            DeValue::Float(digits) => Value::Float {
                value: digits.as_str().parse().unwrap_or(f64::NAN),
                is_ambiguous: is_ambiguous_number(digits.as_str()),
            },
            DeValue::Boolean(value) => Value::Boolean(value),
            DeValue::Datetime(_) => Value::Date,
            DeValue::Array(items) => {
                Value::List(items.into_iter().map(|item| self.node(item, depth + 1)).collect())
            }
            DeValue::Table(table) => self.table(table, depth + 1),
        };
        Node { location, value }
    }

    fn table(&self, table: DeTable<'_>, depth: usize) -> Value {
        let entry = |(key, value): (Spanned<Cow<'_, str>>, _)| {
            let location = self.text.location(key.span().start);
            Entry { key: key.into_inner().into_owned(), location, node: self.node(value, depth) }
        };
        Value::Table(table.into_iter().map(entry).collect())
    }
}

impl Node {
    pub fn empty_table(location: Location) -> Self {
        Self { location, value: Value::Table(Vec::new()) }
    }

    /// Returns the kind of value, for messages.
    pub fn kind(&self) -> &'static str {
        match self.value {
            Value::Text(_) | Value::Loose(_) => "a string",
            Value::Integer(_) => "an integer",
            Value::Float { .. } => "a number with a fraction",
            Value::Boolean(_) => "a boolean",
            Value::Date => "a date",
            Value::List(_) => "a list",
            Value::Table(_) => "a table",
        }
    }

    /// Returns the string, if it is one.
    pub fn as_text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) | Value::Loose(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the value as an integer, if it is one and fits into 64 bits. Floats without a fraction
    /// count, because template engines write integers as `1.0` or `1e+06`.
    pub fn as_integer(&self) -> Option<i64> {
        match &self.value {
            Value::Integer(value) => *value,
            Value::Float { value, .. } => exact_integer(*value),
            Value::Loose(text) if !is_ambiguous_number(text.trim()) => {
                text.trim().parse().ok().or_else(|| exact_integer(text.trim().parse().ok()?))
            }
            _ => None,
        }
    }

    /// Returns the number, with or without a fraction, if it is one.
    pub fn as_number(&self) -> Option<f64> {
        match &self.value {
            Value::Float { value, .. } => Some(*value),
            Value::Integer(value) => value.map(|value| value as f64),
            Value::Loose(text) => text.trim().parse().ok(),
            _ => None,
        }
    }

    /// Returns the boolean, if it is one.
    pub fn as_boolean(&self) -> Option<bool> {
        match &self.value {
            Value::Boolean(value) => Some(*value),
            Value::Loose(text) => text.trim().parse().ok(),
            _ => None,
        }
    }

    /// Returns the items, if it is a list. The text of a variable or flag is split at commas.
    pub fn as_list(&self) -> Option<Cow<'_, [Self]>> {
        match &self.value {
            Value::List(items) => Some(Cow::Borrowed(items)),
            Value::Loose(text) => {
                let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
                let node =
                    |item: &str| Self { location: self.location, value: Value::Loose(item.to_owned()) };
                Some(items.map(node).collect())
            }
            _ => None,
        }
    }

    /// Returns the entries, if it is a table.
    pub fn as_table(&self) -> Option<&[Entry]> {
        match &self.value {
            Value::Table(entries) => Some(entries),
            _ => None,
        }
    }

    /// Returns the value of `key`, if this is a table with such an entry.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_table()?.iter().find(|entry| entry.key == key).map(|entry| &entry.node)
    }
}

const LONE_CR: &str = "the lines end with CR only: save the file with LF or CRLF line endings";

/// Converts `value` to an integer, if it has no fraction and is small enough to be exact.
fn exact_integer(value: f64) -> Option<i64> {
    (value.fract() == 0.0 && value.abs() < FLOAT_EXACT_MAX).then_some(value as i64)
}

/// 2^53; from here on, not every integer has its own floating-point representation.
const FLOAT_EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// The parser's message for a duplicate key.
const DUPLICATE: &str = "duplicate key";

/// Valid documents are not this deep.
const DEPTH_MAX: usize = 16;

/// In a larger text, only the first syntax error is reported, because a hostile one can have an error at
/// every byte.
const RECOVERY_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests;
