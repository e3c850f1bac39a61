//! Reads a `multipart/form-data` body as it arrives. It lets the contents of files pass, and holds everything else until
//! an engine has inspected it.
//!
//! Engines get the parts in one plain spelling. What backends could divide into other parts than this reader is refused.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use graticule_node_base::waf_outcome::WafResult;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{FieldKind, Waf, WafField};
use memchr::memmem::{self, Finder};

mod head;
#[cfg(test)]
mod tests;

use head::{MediaType, PartHead, without_apostrophes};

/// One body. Positions count from its beginning.
#[derive(Debug)]
pub struct Upload {
    /// Finds the boundary with its two dashes.
    boundary: Finder<'static>,
    charset: Option<String>,
    skipped: BTreeSet<WafField>,
    /// What has arrived and was not released.
    held: BytesMut,
    released_bytes: usize,
    /// Where the search of the current state goes on.
    cursor: usize,
    state: State,
    uninspected: VecDeque<Part>,
    parts_left: usize,
    head_bytes_left: usize,
    value_bytes_left: usize,
}

/// Some parts as an engine gets them.
#[derive(Debug)]
pub struct Batch {
    pub(crate) body: Bytes,
    pub(crate) fields: Vec<WafField>,
    pub(crate) charset: Option<String>,
}

/// `start` is the position of the line break before a boundary, from which on nothing is released.
#[derive(Debug)]
enum State {
    Opening,
    Head {
        start: usize,
        head_at: usize,
    },
    Field {
        start: usize,
        contents_at: usize,
        head: PartHead,
    },
    /// The contents of a file or a skipped field.
    Passing {
        contents_at: usize,
    },
    Closed {
        start: usize,
    },
    Ended,
}

#[derive(Debug)]
struct Part {
    start: usize,
    head: PartHead,
    value: Vec<u8>,
}

impl Upload {
    pub fn new(headers: &Headers, waf: &Waf) -> Result<Self, WafResult> {
        let media_type =
            headers.get_only("content-type").and_then(MediaType::read).ok_or(WafResult::Unreadable)?;
        let is_in_body = |field: &&WafField| matches!(field.kind, FieldKind::Form | FieldKind::File);
        Ok(Self {
            boundary: Finder::new(&format!("--{}", media_type.boundary)).into_owned(),
            charset: media_type.charset,
            skipped: waf.skip_fields.iter().filter(is_in_body).cloned().collect(),
            held: BytesMut::new(),
            released_bytes: 0,
            cursor: 0,
            state: State::Opening,
            uninspected: VecDeque::new(),
            parts_left: PARTS_MAX,
            head_bytes_left: ALL_HEAD_BYTES_MAX,
            value_bytes_left: waf.inspected_bytes_max() as usize,
        })
    }

    /// Reads the next bytes of the body. They are held even if this fails.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), WafResult> {
        self.held.extend_from_slice(bytes);
        while self.advance()? {}
        Ok(())
    }

    /// Fails unless the body has ended with its last boundary.
    pub fn finish(&mut self) -> Result<(), WafResult> {
        let State::Closed { .. } = self.state else { return Err(WafResult::Unreadable) };
        self.state = State::Ended;
        Ok(())
    }

    pub fn has_uninspected(&self) -> bool {
        !self.uninspected.is_empty()
    }

    /// Returns the next parts to inspect. Nothing may be [released](Self::release) until they have passed.
    pub fn take_batch(&mut self) -> Result<Option<Batch>, WafResult> {
        let mut body = Vec::new();
        let mut fields = Vec::new();
        let mut parts = 0;
        while parts < BATCH_PARTS_MAX
            && body.len() < BATCH_BYTES_MIN
            && let Some(Part { head, value, .. }) = self.uninspected.pop_front()
        {
            parts += 1;
            if head.is_file() {
                fields.extend(WafField::new(FieldKind::File, &head.shown_name()));
            } else {
                fields.extend(WafField::new(FieldKind::Form, &head.shown_name()));
                write_part(&mut body, &head.written(None), &value)?;
            }
            let is_skipped = self.is_skipped(FieldKind::File, &head);
            for file_name in &head.file_names {
                let file_name: &[u8] = if is_skipped { b"file" } else { file_name };
                let plain = without_apostrophes(file_name);
                write_part(&mut body, &head.written(Some(plain.as_deref().unwrap_or(file_name))), &[])?;
                if plain.is_some() {
                    // The rules for fields know an apostrophe from an injection.
                    write_part(&mut body, &head.written_name(), file_name)?;
                }
            }
        }
        Ok((parts > 0).then(|| Batch::closed(body, fields, self.charset.clone())))
    }

    /// Returns the bytes that a backend may get now. The last boundary is held until the body has [ended](Self::finish).
    pub fn release(&mut self) -> Bytes {
        let limit = match self.state {
            State::Opening => 0,
            State::Head { start, .. } | State::Field { start, .. } | State::Closed { start } => start,
            State::Passing { .. } => self.cursor - LINE_BREAK.len(),
            State::Ended => self.end(),
        };
        let limit = self.uninspected.front().map_or(limit, |part| part.start);
        let released = self.held.split_to(limit.saturating_sub(self.released_bytes));
        self.released_bytes += released.len();
        released.freeze()
    }

    pub fn held_bytes(&self) -> usize {
        self.held.len()
    }

    /// Gives up, and returns all that is held.
    pub fn into_held(self) -> Bytes {
        self.held.freeze()
    }

    /// Moves on to the next state, and returns whether the bytes at hand were enough for that.
    fn advance(&mut self) -> Result<bool, WafResult> {
        match self.state {
            State::Opening => {
                let at = if self.held.starts_with(LINE_BREAK) { LINE_BREAK.len() } else { 0 };
                if self.held.len() < at + self.boundary.needle().len() + 2 {
                    return Ok(false);
                }
                if !self.held[at..].starts_with(self.boundary.needle()) {
                    return Err(WafResult::Unreadable);
                }
                self.pass_boundary(0, at).map(|()| true)
            }
            State::Head { start, head_at } => self.read_head(start, head_at),
            State::Field { contents_at, .. } | State::Passing { contents_at } => {
                self.read_contents(contents_at)
            }
            State::Closed { .. } | State::Ended => {
                let epilogue = self.held_from(self.cursor);
                let is_blank = epilogue.len() <= EPILOGUE_BYTES_MAX && epilogue.trim_ascii().is_empty();
                if is_blank { Ok(false) } else { Err(WafResult::Unreadable) }
            }
        }
    }

    fn pass_boundary(&mut self, start: usize, at: usize) -> Result<(), WafResult> {
        let after = at + self.boundary.needle().len();
        self.cursor = after + 2;
        self.state = match self.held_from(after) {
            [b'\r', b'\n', ..] => State::Head { start, head_at: self.cursor },
            [b'-', b'-', ..] => State::Closed { start },
            _ => return Err(WafResult::Unreadable),
        };
        Ok(())
    }

    fn read_head(&mut self, start: usize, head_at: usize) -> Result<bool, WafResult> {
        // .NET writes an empty form as one part without anything.
        if start == 0 && self.held_from(head_at).starts_with(LINE_BREAK) {
            let closing = [LINE_BREAK, self.boundary.needle(), b"--"].concat();
            let Some(found) = self.held_from(head_at).get(..closing.len()) else { return Ok(false) };
            if found != closing {
                return Err(WafResult::Unreadable);
            }
            return self.pass_boundary(start, head_at + LINE_BREAK.len()).map(|()| true);
        }
        let Some(end) = memmem::find(self.held_from(self.cursor), EMPTY_LINE).map(|at| self.cursor + at)
        else {
            self.cursor = self.cursor.max(self.end() - EMPTY_LINE.len());
            return if self.cursor - head_at > HEAD_BYTES_MAX {
                Err(WafResult::Unreadable)
            } else {
                Ok(false)
            };
        };
        let text = &self.held_from(head_at)[..end - head_at];
        if text.len() > HEAD_BYTES_MAX.min(self.head_bytes_left)
            || self.parts_left == 0
            || self.boundary.find(text).is_some()
        {
            return Err(WafResult::Unreadable);
        }
        let head = PartHead::read(text).ok_or(WafResult::Unreadable)?;
        self.head_bytes_left -= end - head_at;
        self.parts_left -= 1;
        let contents_at = end + EMPTY_LINE.len();
        self.cursor = contents_at;
        self.state = if head.is_file() || self.is_skipped(FieldKind::Form, &head) {
            self.uninspected.push_back(Part { start, head, value: Vec::new() });
            State::Passing { contents_at }
        } else {
            State::Field { start, contents_at, head }
        };
        Ok(true)
    }

    fn read_contents(&mut self, contents_at: usize) -> Result<bool, WafResult> {
        let found = self.find_boundary(contents_at)?;
        let value_bytes = (self.cursor - contents_at).saturating_sub(LINE_BREAK.len());
        if matches!(self.state, State::Field { .. }) && value_bytes > self.value_bytes_left {
            return Err(WafResult::TooLarge);
        }
        let Some(at) = found else { return Ok(false) };
        if let State::Field { start, head, .. } = std::mem::replace(&mut self.state, State::Ended) {
            self.value_bytes_left -= value_bytes;
            let value = self.held_from(contents_at)[..value_bytes].to_vec();
            self.uninspected.push_back(Part { start, head, value });
        }
        self.pass_boundary(at - LINE_BREAK.len(), at).map(|()| true)
    }

    /// Moves the cursor to the boundary that ends the contents, or as far as there cannot be one.
    fn find_boundary(&mut self, contents_at: usize) -> Result<Option<usize>, WafResult> {
        let length = self.boundary.needle().len();
        while let Some(found) = self.boundary.find(self.held_from(self.cursor)) {
            self.cursor += found;
            let Some(after) = self.held_from(self.cursor + length).get(..2) else { return Ok(None) };
            let before = &self.held_from(self.cursor - LINE_BREAK.len())[..LINE_BREAK.len()];
            if before == LINE_BREAK && self.cursor >= contents_at + LINE_BREAK.len() {
                return Ok(Some(self.cursor));
            }
            // Some backends accept other line breaks, or none, and would find fields in what passes here as a file.
            if matches!(before, [_, b'\r' | b'\n'])
                || matches!(after, [b'\r' | b'\n' | b' ' | b'\t', _] | b"--")
            {
                return Err(WafResult::Unreadable);
            }
            self.cursor += 1;
        }
        self.cursor = self.cursor.max(self.end().saturating_sub(length));
        Ok(None)
    }

    fn is_skipped(&self, kind: FieldKind, head: &PartHead) -> bool {
        self.skipped.iter().any(|field| field.kind == kind && field.name.as_bytes() == head.name)
    }

    fn held_from(&self, position: usize) -> &[u8] {
        &self.held[position - self.released_bytes..]
    }

    fn end(&self) -> usize {
        self.released_bytes + self.held.len()
    }
}

impl Batch {
    /// Returns a text as the value of one field.
    pub fn of_text(text: &[u8]) -> Result<Self, WafResult> {
        let mut body = Vec::new();
        write_part(&mut body, &PartHead::default().written(None), text)?;
        Ok(Self::closed(body, Vec::new(), None))
    }

    pub fn fields(&self) -> &[WafField] {
        &self.fields
    }

    fn closed(mut body: Vec<u8>, fields: Vec<WafField>, charset: Option<String>) -> Self {
        body.extend_from_slice(format!("--{BOUNDARY}--\r\n").as_bytes());
        Self { body: body.into(), fields, charset }
    }
}

fn write_part(body: &mut Vec<u8>, head: &[u8], value: &[u8]) -> Result<(), WafResult> {
    if memmem::find(value, BOUNDARY.as_bytes()).is_some() {
        return Err(WafResult::Unreadable);
    }
    body.extend_from_slice(format!("--{BOUNDARY}\r\n").as_bytes());
    body.extend_from_slice(head);
    body.extend_from_slice(LINE_BREAK);
    for line in value.split_inclusive(|byte| *byte == b'\n') {
        let text = line.strip_suffix(LINE_BREAK).or_else(|| line.strip_suffix(b"\n")).unwrap_or(line);
        body.extend_from_slice(text);
        if text.len() < line.len() {
            // The engine drops the line breaks of fields, which would join their words.
            body.extend_from_slice(b" \r\n");
        }
    }
    body.extend_from_slice(LINE_BREAK);
    Ok(())
}

/// The boundary of the bodies that engines get.
pub(crate) const BOUNDARY: &str = "graticule5f0c9e27b1d64a83";
const LINE_BREAK: &[u8] = b"\r\n";
const EMPTY_LINE: &[u8] = b"\r\n\r\n";
const PARTS_MAX: usize = 10_000;
const HEAD_BYTES_MAX: usize = 4_000;
const ALL_HEAD_BYTES_MAX: usize = 2 << 20;
const EPILOGUE_BYTES_MAX: usize = 64;
/// An engine refuses 1,000 arguments, including those of the query.
const BATCH_PARTS_MAX: usize = 500;
/// A batch ends with the first part that goes beyond this.
const BATCH_BYTES_MIN: usize = 128 << 10;
