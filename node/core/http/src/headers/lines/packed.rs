//! Keeps headers as plain bytes, from which they are restored nearly as fast as they are copied. The format is
//! for the memory of one process.

use super::line::Line;
use super::{ADDED_BYTES, ADDED_LINES, Headers};
use crate::headers::kind::Kind;

impl Headers {
    /// Returns a summary, the places of the lines, the text and the spellings, one after another.
    pub fn pack(&self) -> Vec<u8> {
        let storage = &*self.storage;
        let is_plain = storage.lines.iter().all(|line| line.kind == Kind::Other && !line.is_alias);
        let mut packed = Vec::with_capacity(
            SUMMARY_BYTES + storage.lines.len() * LINE_BYTES + storage.text.len() + storage.spellings.len(),
        );
        packed.extend((storage.lines.len() as u32).to_ne_bytes());
        packed.extend((storage.text.len() as u32).to_ne_bytes());
        packed.extend(storage.names.to_ne_bytes());
        packed.extend([u8::from(storage.may_repeat), u8::from(is_plain)]);
        for line in &storage.lines {
            packed
                .extend([line.start, line.name_bytes, line.value_bytes].map(u32::to_ne_bytes).as_flattened());
            packed.push(line.hash);
        }
        packed.extend_from_slice(&storage.text);
        packed.extend_from_slice(&storage.spellings);
        packed
    }

    /// Restores headers with room for more lines.
    ///
    /// # Panics
    ///
    /// May panic unless `packed` is a result of [`pack`](Self::pack).
    pub fn unpack(packed: &[u8]) -> Self {
        let (summary, rest) = packed.split_at(SUMMARY_BYTES);
        let (lines, rest) = rest.split_at(number(summary, 0) as usize * LINE_BYTES);
        let (text, spellings) = rest.split_at(number(summary, 4) as usize);
        let lines = lines.as_chunks::<LINE_BYTES>().0.iter().map(|line| Line {
            start: number(line, 0),
            name_bytes: number(line, 4),
            value_bytes: number(line, 8),
            hash: line[12],
            kind: Kind::Other,
            is_alias: false,
        });
        let mut headers = Self::with_capacity(lines.len() + ADDED_LINES, text.len() + ADDED_BYTES);
        let storage = &mut *headers.storage;
        storage.text.extend_from_slice(text);
        if !spellings.is_empty() {
            storage.spellings.extend_from_slice(spellings);
        }
        let is_plain = summary[17] != 0;
        if is_plain && !text.is_empty() {
            storage.lines.extend(lines);
            storage.names = u64::from_ne_bytes(std::array::from_fn(|at| summary[8 + at]));
            storage.may_repeat = summary[16] != 0;
            storage.kinds.insert(Kind::Other);
        } else {
            for line in lines {
                storage.add(line.start as usize, line.name_bytes as usize, line.value_bytes as usize);
            }
        }
        headers
    }
}

#[inline]
fn number(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

const SUMMARY_BYTES: usize = 18;
const LINE_BYTES: usize = 13;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unpacked_headers_have_the_same_lines_lookups_and_kinds() {
        for lines in [
            &[][..],
            &[("etag", "\"1\""), ("link", "a"), ("link", "b"), ("empty", "")],
            &[("etag", "\"1\""), ("connection", "close"), ("x_forwarded_for", "::1"), ("a_b", "c")],
        ] {
            let mut headers = Headers::from_iter([("removed", "1")]);
            for (name, value) in lines {
                headers.append(name, value);
            }
            headers.remove("removed");
            headers.set_spellings(b"ETag\n");
            let unpacked = Headers::unpack(&headers.pack());
            assert!(
                unpacked.iter().eq(lines.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())))
            );
            assert!(lines.iter().all(|(name, _)| unpacked.get_only(name) == headers.get_only(name)));
            assert!(unpacked.classified().eq(headers.classified()));
            assert_eq!(unpacked.spellings(), b"ETag\n");
        }
    }
}
