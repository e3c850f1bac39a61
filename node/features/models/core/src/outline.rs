//! Finds the token usage in a JSON response that is too long to be buffered.
//!
//! While the body passes to the client, this keeps a copy in which all arrays are empty. That *outline* is small enough to be
//! parsed at the end, and still has the member `usage`.

/// A JSON text without the elements of its arrays. How the text is split makes no difference.
#[derive(Default)]
pub struct Outline {
    text: Vec<u8>,
    /// How many arrays are open.
    depth: usize,
    place: Place,
}

#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    BetweenStrings,
    InString,
    AfterBackslash,
}

impl Outline {
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let found = match self.place {
                Place::BetweenStrings => memchr::memchr3(b'"', b'[', b']', bytes),
                Place::InString => memchr::memchr2(b'"', b'\\', bytes),
                Place::AfterBackslash => Some(0),
            };
            let (piece, rest) = bytes.split_at(found.map_or(bytes.len(), |at| at + 1));
            bytes = rest;
            if self.depth == 0 {
                self.keep(piece);
            }
            match (self.place, found.map(|at| piece[at])) {
                (_, None) => {}
                (Place::InString, Some(b'"')) => self.place = Place::BetweenStrings,
                (Place::InString, _) => self.place = Place::AfterBackslash,
                (Place::AfterBackslash, _) | (_, Some(b'"')) => self.place = Place::InString,
                (_, Some(b'[')) => self.depth += 1,
                _ => {
                    if self.depth == 1 {
                        self.keep(b"]");
                    }
                    self.depth = self.depth.saturating_sub(1);
                }
            }
        }
    }

    /// Returns the outline so far. One that has exceeded its limit is cut off, and so is no JSON.
    pub fn as_bytes(&self) -> &[u8] {
        &self.text
    }

    fn keep(&mut self, piece: &[u8]) {
        self.text.extend_from_slice(&piece[..piece.len().min(BYTES_MAX - self.text.len())]);
    }
}

const BYTES_MAX: usize = 32 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_are_emptied_wherever_the_text_is_split() {
        let text = br#"{"a[":"\\","data":[{"b":[1,[2]],"c":"]\"]"},{"usage":1}],"usage":{"n":7,"d":[]}}"#;
        for length in 1..=text.len() {
            let mut outline = Outline::default();
            text.chunks(length).for_each(|chunk| outline.push(chunk));
            assert_eq!(outline.as_bytes(), br#"{"a[":"\\","data":[],"usage":{"n":7,"d":[]}}"#);
        }
    }

    #[test]
    fn text_outside_of_arrays_has_a_limit() {
        let mut outline = Outline::default();
        outline.push(&b"\"a\"[]]".repeat(BYTES_MAX));
        assert_eq!(outline.as_bytes().len(), BYTES_MAX);
    }
}
