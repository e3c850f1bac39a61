//! Path templates, such as `/files/{name}.{ext}`, and the values that a segment gives their variables.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::invalid::Fault;

/// A parsed template. Templates with equal segments match the same paths.
#[derive(Debug, Clone)]
pub(crate) struct Template {
    pub(crate) segments: Vec<Segment>,
    pub(crate) variables: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Segment {
    /// A decoded text.
    Literal(String),
    Pattern(Pattern),
    /// A variable that takes the rest of the path.
    Rest,
}

/// The decoded texts before, between and after the variables of a segment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pattern(Vec<String>);

impl Template {
    /// Parses a key of `paths`. Some descriptions add a query or a fragment to tell operations apart, which is ignored.
    pub(crate) fn parse(text: &str) -> Result<Self, Fault> {
        if text.len() > BYTES_MAX {
            return Err(Fault::Template("it is longer than 2048 bytes"));
        }
        let path = text.split(['?', '#']).next().unwrap_or_default();
        // RFC 6570 spells a query as `{?a,b}`.
        let path = if path.len() < text.len() { path.trim_end_matches('{') } else { path };
        let path = path.strip_prefix('/').ok_or(Fault::Template("it must begin with `/`"))?;
        let mut variables = Vec::new();
        let segments = path.split('/').map(|segment| parse_segment(segment, &mut variables));
        let mut template = Self { segments: segments.collect::<Result<_, _>>()?, variables };
        if template.segments.len() > SEGMENTS_MAX {
            return Err(Fault::Template("it has more than 64 segments"));
        }
        // Amazon's API Gateway spells the rest of a path as `{name+}`.
        if let Some(name) = template.variables.last_mut()
            && name.ends_with('+')
        {
            name.pop();
            template.extend_last_variable();
        }
        Ok(template)
    }

    /// Lets the last segment take the rest of the path, if it is only a variable.
    pub(crate) fn extend_last_variable(&mut self) {
        if let Some(last) = self.segments.last_mut()
            && matches!(last, Segment::Pattern(pattern) if pattern.0 == ["", ""])
        {
            *last = Segment::Rest;
        }
    }
}

fn parse_segment(mut text: &str, variables: &mut Vec<String>) -> Result<Segment, Fault> {
    let mut literals = Vec::new();
    loop {
        let (literal, rest) =
            text.split_once('{').map_or((text, None), |(before, rest)| (before, Some(rest)));
        if literal.contains('}') {
            return Err(Fault::Template("a `}` has no `{`"));
        }
        literals.push(decode(literal).into_owned());
        let Some(rest) = rest else { break };
        let (name, rest) =
            rest.split_once('}').ok_or(Fault::Template("a `{` is not closed in its segment"))?;
        if name.is_empty() || name.contains('{') {
            return Err(Fault::Template("a variable needs a name without braces"));
        }
        variables.push(name.to_owned());
        text = rest;
    }
    Ok(if literals.len() == 1 {
        Segment::Literal(literals.remove(0))
    } else {
        Segment::Pattern(Pattern(literals))
    })
}

impl Pattern {
    /// Returns the length of the literal texts. Of two patterns that match, the one with more wins.
    pub(crate) fn literal_bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    /// Appends the still encoded values of the variables in `segment`, or returns `None` if it does not match.
    ///
    /// No value is empty, and earlier ones are as long as possible: `a.tar.gz` has the `{name}` `a.tar`.
    pub(crate) fn capture<'p>(&self, segment: &'p str, values: &mut Vec<&'p str>) -> Option<()> {
        let [first, between @ .., last] = self.0.as_slice() else { return None };
        let start = values.len();
        let mut rest = strip_literal(segment, last, End::Back)?;
        rest = strip_literal(rest, first, End::Front)?;
        for literal in between.iter().rev() {
            let mut ends = (1..rest.len()).rev().filter(|end| is_boundary(rest, *end));
            let (before, end) =
                ends.find_map(|end| Some((strip_literal(&rest[..end], literal, End::Back)?, end)))?;
            values.push(&rest[end..]);
            rest = before;
        }
        values.push(rest);
        values[start..].reverse();
        (!rest.is_empty()).then_some(())
    }

    /// Returns an upper bound of the bytes that [`capture`](Self::capture) compares.
    pub(crate) fn cost(&self, segment: &str) -> usize {
        if self.0.len() > 2 { segment.len() * (self.literal_bytes() + 1) } else { self.literal_bytes() }
    }
}

#[derive(Clone, Copy)]
enum End {
    Front,
    Back,
}

/// Removes a decoded `literal` from one end of a text in which any of its bytes may be encoded.
fn strip_literal<'p>(text: &'p str, literal: &str, end: End) -> Option<&'p str> {
    let mut rest = text.as_bytes();
    match end {
        End::Front => {
            for expected in literal.bytes() {
                let (byte, length) = escape(rest).map_or((*rest.first()?, 1), |byte| (byte, 3));
                rest = (byte == expected).then(|| &rest[length..])?;
            }
            text.get(text.len() - rest.len()..)
        }
        End::Back => {
            for expected in literal.bytes().rev() {
                let tail = &rest[rest.len().saturating_sub(3)..];
                let (byte, length) = escape(tail).map_or((*rest.last()?, 1), |byte| (byte, 3));
                rest = (byte == expected).then(|| &rest[..rest.len() - length])?;
            }
            text.get(..rest.len())
        }
    }
}

/// Returns the byte of the percent-escape with which `text` begins.
fn escape(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = text else { return None };
    u8::try_from(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?).ok()
}

/// Returns whether `offset` divides neither a character nor an escape.
fn is_boundary(text: &str, offset: usize) -> bool {
    text.is_char_boundary(offset)
        && (offset.saturating_sub(2)..offset).all(|start| escape(&text.as_bytes()[start..]).is_none())
}

pub(crate) fn decode(segment: &str) -> Cow<'_, str> {
    percent_decode_str(segment).decode_utf8_lossy()
}

const BYTES_MAX: usize = 2048;
const SEGMENTS_MAX: usize = 64;
