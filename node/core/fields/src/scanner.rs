//! Checks JSON text (RFC 8259), and returns its pieces as they are written.
//!
//! It converts nothing, so numbers of any length and unpaired surrogates pass, which parsers refuse or change.

/// The maximum number of objects and arrays around a value.
pub const DEPTH_MAX: usize = 128;

pub(crate) struct Scanner<'t> {
    text: &'t str,
    position: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanError {
    Syntax,
    TooDeep,
}

/// What follows in an object or array.
pub(crate) enum Next<'t> {
    Item(Spacing<'t>),
    /// The closing bracket, with the white space before it.
    End(&'t str),
}

/// The text before a member or item.
#[derive(Clone, Copy)]
pub(crate) struct Spacing<'t> {
    /// The comma, with the white space before it; empty for the first.
    pub(crate) separator: &'t str,
    pub(crate) indent: &'t str,
}

/// The text of a member before its value.
#[derive(Clone, Copy)]
pub(crate) struct Label<'t> {
    /// With its quotes and escapes.
    pub(crate) name: &'t str,
    pub(crate) has_escapes: bool,
    /// With the white space around it.
    pub(crate) colon: &'t str,
}

impl<'t> Scanner<'t> {
    pub(crate) fn new(text: &'t str) -> Self {
        Self { text, position: 0 }
    }

    #[inline]
    pub(crate) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    pub(crate) fn position(&self) -> usize {
        self.position
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.peek().is_none()
    }

    pub(crate) fn whitespace(&mut self) -> &'t str {
        let start = self.position;
        self.skip_whitespace();
        self.since(start)
    }

    /// Passes the opening bracket of an object or array that is inside `depth` others.
    pub(crate) fn enter(&mut self, depth: usize) -> Result<(), ScanError> {
        self.position += 1;
        if depth < DEPTH_MAX { Ok(()) } else { Err(ScanError::TooDeep) }
    }

    #[inline]
    pub(crate) fn next(&mut self, closing: u8, is_first: bool) -> Result<Next<'t>, ScanError> {
        let start = self.position;
        self.skip_whitespace();
        if self.eat(closing) {
            Ok(Next::End(self.since(start)))
        } else if is_first {
            Ok(Next::Item(Spacing { separator: "", indent: self.since(start) }))
        } else {
            self.expect(b',')?;
            Ok(Next::Item(Spacing { separator: self.since(start), indent: self.whitespace() }))
        }
    }

    #[inline]
    pub(crate) fn label(&mut self) -> Result<Label<'t>, ScanError> {
        let start = self.position;
        let has_escapes = self.skip_string()?;
        let name = self.since(start);
        self.skip_colon()?;
        Ok(Label { name, has_escapes, colon: self.since(start + name.len()) })
    }

    /// Returns a whole value that is inside `depth` objects and arrays.
    #[inline]
    pub(crate) fn value(&mut self, depth: usize) -> Result<&'t str, ScanError> {
        let start = self.position;
        if matches!(self.peek(), Some(b'{' | b'[')) {
            self.skip_container(depth)?;
        } else {
            self.skip_scalar()?;
        }
        Ok(self.since(start))
    }

    fn skip_container(&mut self, depth: usize) -> Result<(), ScanError> {
        let mut open = 0;
        // One bit for each open bracket, the innermost last.
        let mut objects = 0_u128;
        loop {
            if let Some(opening @ (b'{' | b'[')) = self.peek() {
                self.enter(depth + open)?;
                self.skip_whitespace();
                let is_object = opening == b'{';
                if !self.eat(if is_object { b'}' } else { b']' }) {
                    open += 1;
                    objects = objects << 1 | u128::from(is_object);
                    if is_object {
                        self.skip_label()?;
                    }
                    continue;
                }
            } else {
                self.skip_scalar()?;
            }
            loop {
                if open == 0 {
                    return Ok(());
                }
                let is_object = objects & 1 == 1;
                self.skip_whitespace();
                if self.eat(b',') {
                    self.skip_whitespace();
                    if is_object {
                        self.skip_label()?;
                    }
                    break;
                }
                self.expect(if is_object { b'}' } else { b']' })?;
                open -= 1;
                objects >>= 1;
            }
        }
    }

    #[inline]
    fn skip_scalar(&mut self) -> Result<(), ScanError> {
        let word = match self.peek() {
            Some(b'"') => return self.skip_string().map(drop),
            Some(b't') => "true",
            Some(b'f') => "false",
            Some(b'n') => "null",
            _ => return self.skip_number(),
        };
        if !self.rest().starts_with(word.as_bytes()) {
            return Err(ScanError::Syntax);
        }
        self.position += word.len();
        Ok(())
    }

    fn skip_number(&mut self) -> Result<(), ScanError> {
        self.eat(b'-');
        if !self.eat(b'0') {
            self.skip_digits()?;
        }
        if self.eat(b'.') {
            self.skip_digits()?;
        }
        if self.eat(b'e') || self.eat(b'E') {
            if !self.eat(b'+') {
                self.eat(b'-');
            }
            self.skip_digits()?;
        }
        Ok(())
    }

    #[inline]
    fn skip_digits(&mut self) -> Result<(), ScanError> {
        let digits = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.position += digits;
        if digits > 0 { Ok(()) } else { Err(ScanError::Syntax) }
    }

    /// Returns whether the string has escapes.
    #[inline]
    fn skip_string(&mut self) -> Result<bool, ScanError> {
        self.expect(b'"')?;
        let mut has_escapes = false;
        loop {
            self.position += plain_bytes(self.rest());
            self.position += match self.rest() {
                [b'"', ..] => break,
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
                [b'\\', b'u', rest @ ..]
                    if rest.get(..4).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) =>
                {
                    6
                }
                _ => return Err(ScanError::Syntax),
            };
            has_escapes = true;
        }
        self.position += 1;
        Ok(has_escapes)
    }

    #[inline]
    fn skip_label(&mut self) -> Result<(), ScanError> {
        self.skip_string()?;
        self.skip_colon()
    }

    #[inline]
    fn skip_colon(&mut self) -> Result<(), ScanError> {
        self.skip_whitespace();
        self.expect(b':')?;
        self.skip_whitespace();
        Ok(())
    }

    #[inline]
    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.position += 1;
        }
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Result<(), ScanError> {
        if self.eat(byte) { Ok(()) } else { Err(ScanError::Syntax) }
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let is_there = self.peek() == Some(byte);
        self.position += usize::from(is_there);
        is_there
    }

    #[inline]
    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.position..]
    }

    /// Pieces begin and end beside ASCII characters.
    #[inline]
    pub(crate) fn since(&self, start: usize) -> &'t str {
        &self.text[start..self.position]
    }
}

/// Returns the number of bytes before the first quote, backslash or control character. It tests eight at a time.
#[inline]
fn plain_bytes(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit of the result is that of the first byte below `limit`.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, b' ') | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + rest.iter().take_while(|byte| !matches!(byte, 0..b' ' | b'"' | b'\\')).count()
}
