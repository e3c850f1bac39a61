//! Copies JSON text, and applies all rules on the way.
//!
//! Each member and item passes the rules that have matched its parents, in their order. So a rule sees the names and
//! indexes that earlier rules have left. Sets of rules are bit masks of their positions.

use std::borrow::Cow;
use std::ops::Range;

use crate::mask::Mask;
use crate::name::{characters, is_plain, length_bit, resembles, unquoted, write_quoted};
use crate::pointer::Segment;
use crate::rule::{Action, Rule};
use crate::scanner::{DEPTH_MAX, Label, Next, ScanError, Scanner, Spacing};

/// Further rules are ignored.
pub const RULES_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// One bit for each rule that is skipped, the lowest for the first.
    pub skipped: u64,
    /// Replaces `{id}`. It must need no escapes.
    pub id: &'a str,
    /// Limits the result, and all values that `set` writes, even if later rules remove them.
    pub output_bytes_max: usize,
    /// Whether to refuse names that some parsers take for one in a pointer, with which a sender could avoid a rule.
    pub refuses_similar_names: bool,
}

/// Why a text cannot be edited. It contains nothing of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error("it is not one JSON text in UTF-8")]
    Syntax,
    #[error("it has more than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("the rules make it too long")]
    TooLong,
    #[error("a name differs from that of a rule only in letter case or invisible characters")]
    SimilarName,
}

/// Returns `text` with the changes of `rules`. The time is linear in its length and in the number of rules.
pub fn edit(text: &[u8], rules: &[Rule], options: Options<'_>) -> Result<Vec<u8>, EditError> {
    let text = str::from_utf8(text).map_err(|_| EditError::Syntax)?;
    let json = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let all = (0..rules.len().min(RULES_MAX)).fold(0, |all, position| all | 1 << position);
    let mut editor = Editor { rules, options, output: Vec::with_capacity(text.len() + 64), set_bytes: 0 };
    let mut input = Scanner::new(json);
    editor.write(&text[..text.len() - json.len()]);
    editor.write(input.whitespace());
    editor.value(&mut input, 0, all & !options.skipped)?;
    editor.write(input.whitespace());
    editor.check_length()?;
    if input.is_at_end() { Ok(editor.output) } else { Err(EditError::Syntax) }
}

/// Returns whether a text can be the beginning of an object or array.
pub fn begins_container(start: &[u8]) -> bool {
    let mark = BYTE_ORDER_MARK.as_bytes();
    mark.starts_with(start)
        || matches!(start.strip_prefix(mark).unwrap_or(start).trim_ascii_start(), [] | [b'{' | b'[', ..])
}

struct Editor<'a> {
    rules: &'a [Rule],
    options: Options<'a>,
    output: Vec<u8>,
    set_bytes: usize,
}

/// What the rules do with a value that stays.
#[derive(Default)]
struct Treatment<'a> {
    set: Option<&'a str>,
    /// It follows `set`.
    mask: Option<Mask>,
    /// The rules that select something inside of the value, or inside of that of `set`.
    inner_rules: u64,
}

/// What the rules have done in one object.
struct Object {
    depth: usize,
    /// The position of its first member in the output.
    start: usize,
    /// The rules that have matched a member.
    matched: u64,
    /// The written members that have the new name of a `rename`, with those rules. They go if one of these matches.
    namesakes: Vec<(Range<usize>, u64)>,
}

/// What the rules do with a member that stays.
#[derive(Default)]
struct Fate<'a> {
    treatment: Treatment<'a>,
    new_name: Option<&'a str>,
    namesake_of: u64,
}

impl<'a> Editor<'a> {
    /// Copies a value inside of `depth` objects and arrays.
    fn value(&mut self, input: &mut Scanner<'_>, depth: usize, rules: u64) -> Result<(), EditError> {
        match input.peek() {
            Some(b'{') if rules != 0 => self.object(input, depth, rules),
            Some(b'[') if rules != 0 => self.array(input, depth, rules),
            _ => {
                self.write(input.value(depth)?);
                Ok(())
            }
        }
    }

    fn object(&mut self, input: &mut Scanner<'_>, depth: usize, rules: u64) -> Result<(), EditError> {
        input.enter(depth)?;
        self.write("{");
        let mut object = Object { depth, start: self.output.len(), matched: 0, namesakes: Vec::new() };
        let lengths = self.selected_lengths(depth, rules);
        let mut is_first = true;
        let end = loop {
            let start = input.position();
            let spacing = match input.next(b'}', std::mem::take(&mut is_first))? {
                Next::Item(spacing) => spacing,
                Next::End(end) => break end,
            };
            let label = input.label()?;
            let written = unquoted(label.name);
            // Most members are not selected, and are copied in one piece.
            if lengths & length_bit(written) == 0
                && !label.has_escapes
                && (!self.options.refuses_similar_names || is_plain(written))
            {
                input.value(depth + 1)?;
                let skipped = if self.output.len() > object.start { 0 } else { spacing.separator.len() };
                self.output.extend_from_slice(input.since(start + skipped).as_bytes());
                continue;
            }
            let name: Cow<'_, str> = if label.has_escapes {
                characters(written).map(|(character, _)| character).collect()
            } else {
                written.into()
            };
            match self.fate(&mut object, &name, rules)? {
                Some(fate) => self.member(&mut object, spacing, label, &fate, input)?,
                None => drop(input.value(depth + 1)?),
            }
        };
        self.add_members(&mut object, rules)?;
        self.remove_namesakes(&object);
        self.write(end);
        Ok(())
    }

    /// Returns the [lengths](length_bit) of the names that matter to `rules` in an object at `depth`.
    #[inline]
    fn selected_lengths(&self, depth: usize, rules: u64) -> u64 {
        let lengths =
            self.each(rules).map(|(_, rule)| rule.name_lengths.get(depth).copied().unwrap_or(u64::MAX));
        lengths.fold(0, |all, lengths| all | lengths)
    }

    /// Passes a member through the rules. Returns `None` if it is removed.
    #[inline]
    fn fate(&self, object: &mut Object, name: &str, rules: u64) -> Result<Option<Fate<'a>>, EditError> {
        let mut fate = Fate::default();
        let mut is_named = false;
        let mut is_similar = false;
        for (position, rule) in self.each(rules) {
            let name = fate.new_name.unwrap_or(name);
            let (segment, is_last) = rule.at.segment(object.depth);
            if is_last && rule.at.is_deep {
                fate.treatment.inner_rules |= 1 << position;
            }
            match (segment, &rule.action) {
                (None, Action::Keep(names)) if !names.contains(name) => return Ok(None),
                (None, _) => continue,
                (Some(Segment::Named { name: expected, .. }), action) if **expected != *name => {
                    is_similar |= self.options.refuses_similar_names && resembles(name, expected);
                    if is_last && matches!(action, Action::Rename(new) if **new == *name) {
                        fate.namesake_of |= 1 << position;
                    }
                    continue;
                }
                (Some(Segment::Named { .. }), _) => is_named = true,
                (Some(Segment::Any), _) => {}
            }
            object.matched |= 1 << position;
            match &rule.action {
                Action::Remove if is_last => return Ok(None),
                Action::Rename(new) if is_last => fate.new_name = Some(new),
                action => fate.treatment.add(position, action, is_last),
            }
        }
        if is_similar && !is_named { Err(EditError::SimilarName) } else { Ok(Some(fate)) }
    }

    #[inline]
    fn member(
        &mut self,
        object: &mut Object,
        spacing: Spacing<'_>,
        label: Label<'_>,
        fate: &Fate<'_>,
        input: &mut Scanner<'_>,
    ) -> Result<(), EditError> {
        let start = self.output.len();
        self.write_spacing(object.start, spacing);
        match fate.new_name {
            Some(name) => write_quoted(name, &mut self.output),
            None => self.write(label.name),
        }
        self.write(label.colon);
        self.treat(input, object.depth + 1, &fate.treatment)?;
        if fate.namesake_of != 0 {
            object.namesakes.push((start..self.output.len(), fate.namesake_of));
        }
        // An object can repeat a short name that a long one replaces.
        if fate.new_name.is_some() { self.check_length() } else { Ok(()) }
    }

    /// Adds the members that `set` has not found. Each begins as an empty object, and passes that rule and the later ones.
    fn add_members(&mut self, object: &mut Object, rules: u64) -> Result<(), EditError> {
        for (position, rule) in self.each(rules) {
            if object.matched & 1 << position == 0
                && let Some(name) = rule.added_name(object.depth)
            {
                self.set_bytes += name.len();
                if let Some(mut fate) = self.fate(object, name, rules & u64::MAX << position)? {
                    fate.new_name.get_or_insert(name);
                    let spacing = Spacing { separator: ",", indent: "" };
                    let label = Label { name: "", has_escapes: false, colon: ":" };
                    self.member(object, spacing, label, &fate, &mut Scanner::new("{}"))?;
                }
            }
        }
        self.check_length()
    }

    /// Removes the members whose name another one has got.
    fn remove_namesakes(&mut self, object: &Object) {
        let mut removed = object.namesakes.iter().filter(|(_, rules)| rules & object.matched != 0).peekable();
        let Some(first) = removed.peek().map(|(range, _)| range.start) else { return };
        let mut end = first;
        while let Some((range, _)) = removed.next() {
            let kept = range.end..removed.peek().map_or(self.output.len(), |(next, _)| next.start);
            self.output.copy_within(kept.clone(), end);
            end += kept.len();
        }
        self.output.truncate(end);
        let members = self.output[object.start..].trim_ascii_start();
        if members.starts_with(b",") {
            self.output.drain(object.start..=end - members.len());
        }
    }

    fn array(&mut self, input: &mut Scanner<'_>, depth: usize, rules: u64) -> Result<(), EditError> {
        input.enter(depth)?;
        self.write("[");
        let start = self.output.len();
        // Each rule counts the items that earlier ones have left.
        let mut counts = [0_u32; RULES_MAX];
        let mut is_first = true;
        loop {
            let spacing = match input.next(b']', std::mem::take(&mut is_first))? {
                Next::Item(spacing) => spacing,
                Next::End(end) => break self.write(end),
            };
            if let Some(treatment) = self.item_treatment(&mut counts, depth, rules) {
                self.write_spacing(start, spacing);
                self.treat(input, depth + 1, &treatment)?;
            } else {
                input.value(depth + 1)?;
            }
        }
        Ok(())
    }

    /// Passes the next item of an array through the rules. Returns `None` if it is removed.
    #[inline]
    fn item_treatment(
        &self,
        counts: &mut [u32; RULES_MAX],
        depth: usize,
        rules: u64,
    ) -> Option<Treatment<'a>> {
        let mut treatment = Treatment::default();
        for (position, rule) in self.each(rules) {
            let count = counts[position];
            counts[position] += 1;
            let (segment, is_last) = rule.at.segment(depth);
            match (segment, &rule.action) {
                _ if is_last && rule.at.is_deep => treatment.inner_rules |= 1 << position,
                (Some(Segment::Named { index, .. }), _) if *index != Some(count) => {}
                (_, Action::Remove) if is_last => return None,
                (_, Action::Rename(_)) if is_last => {}
                (_, action) => treatment.add(position, action, is_last),
            }
        }
        Some(treatment)
    }

    #[inline]
    fn treat(
        &mut self,
        input: &mut Scanner<'_>,
        depth: usize,
        treatment: &Treatment<'_>,
    ) -> Result<(), EditError> {
        let Some(json) = treatment.set else { return self.copy_or_mask(input, depth, treatment) };
        input.value(depth)?;
        let json = json.replace("{id}", self.options.id);
        self.set_bytes += json.len();
        self.copy_or_mask(&mut Scanner::new(&json), depth, treatment)?;
        self.check_length()
    }

    #[inline]
    fn copy_or_mask(
        &mut self,
        input: &mut Scanner<'_>,
        depth: usize,
        treatment: &Treatment<'_>,
    ) -> Result<(), EditError> {
        let Some(mask) = treatment.mask else { return self.value(input, depth, treatment.inner_rules) };
        mask.write(input.value(depth)?, &mut self.output);
        Ok(())
    }

    /// Returns the rules of a set with their positions, in their order.
    #[inline]
    fn each(&self, mut set: u64) -> impl Iterator<Item = (usize, &'a Rule)> + use<'a> {
        let rules = self.rules;
        std::iter::from_fn(move || {
            let position = (set != 0).then(|| set.trailing_zeros() as usize)?;
            set &= set - 1;
            Some((position, rules.get(position)?))
        })
    }

    /// `start` is the position of the first member or item in the output.
    #[inline]
    fn write_spacing(&mut self, start: usize, spacing: Spacing<'_>) {
        if self.output.len() > start {
            self.write(spacing.separator);
        }
        self.write(spacing.indent);
    }

    /// Most pieces are punctuation, for which a call to copy memory takes longer.
    #[inline]
    fn write(&mut self, text: &str) {
        match text.as_bytes() {
            [] => {}
            [byte] => self.output.push(*byte),
            bytes => self.output.extend_from_slice(bytes),
        }
    }

    fn check_length(&self) -> Result<(), EditError> {
        if self.output.len().max(self.set_bytes) > self.options.output_bytes_max {
            Err(EditError::TooLong)
        } else {
            Ok(())
        }
    }
}

impl<'a> Treatment<'a> {
    /// Adds a rule that has matched the value. `is_last` says whether its pointer ends there.
    #[inline]
    fn add(&mut self, position: usize, action: &'a Action, is_last: bool) {
        match action {
            Action::Set(json) if is_last => *self = Self { set: Some(json), mask: None, inner_rules: 0 },
            Action::Mask { keep_last } if is_last => self.mask = Some(Mask::after(self.mask, *keep_last)),
            _ => self.inner_rules |= 1 << position,
        }
    }
}

impl From<ScanError> for EditError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Syntax => Self::Syntax,
            ScanError::TooDeep => Self::TooDeep,
        }
    }
}

const BYTE_ORDER_MARK: &str = "\u{feff}";

#[cfg(test)]
mod tests;
