//! Finds the blocks of a PEM file. Accepts what editors, shells and web forms make of such files: other
//! encodings, lost line ends, indentation, and text around the blocks.

use graticule_node_base::encoding::ascii_of;
use rustls::pki_types::pem::{PemObject, SectionKind};

/// `-----BEGIN <label>-----`, base64, `-----END <label>-----`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Block<'t> {
    /// The label, such as `CERTIFICATE`.
    pub(super) label: &'t str,
    body: &'t str,
    /// The number of its first line, counted from 1.
    pub(super) line: usize,
}

/// The result of parsing a text.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Parsed<'t> {
    /// The blocks in the order of the text.
    pub(super) blocks: Vec<Block<'t>>,
    /// The number of the first `END` line without a matching `BEGIN` line.
    pub(super) stray_end: Option<usize>,
}

/// The error for a block without an end, with the number of its first line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unterminated(pub(super) usize);

/// Returns the text of a file. Restores the dashes that word processors replace, and the line ends that environment
/// variables contain as `\n`.
pub(crate) fn text(contents: &[u8]) -> String {
    let is_dash = |letter| matches!(letter, '\u{2010}'..='\u{2015}' | '\u{2212}');
    ascii_of(contents).replace(is_dash, "-").replace("\\r", "").replace("\\n", "\n")
}

/// Parses all blocks of a text.
pub(super) fn parse(text: &str) -> Result<Parsed<'_>, Unterminated> {
    let mut parsed = Parsed::default();
    let mut rest = text;
    let mut line = 1;
    while let Some((before, block)) = rest.split_once(BEGIN) {
        parsed.note_stray_end(before, line);
        line += lines(before);
        let (label, body) = block.split_at(block.find(['-', '\r', '\n']).ok_or(Unterminated(line))?);
        let (body, behind) = body.split_once(END).ok_or(Unterminated(line))?;
        let label = label.trim();
        // The last line must repeat the label. If another block begins inside this one, this one has no
        // end.
        let behind = behind.strip_prefix(label).filter(|behind| behind.starts_with('-'));
        rest = behind.filter(|_| !body.contains(BEGIN)).ok_or(Unterminated(line))?;
        parsed.blocks.push(Block { label, body: body.trim_matches('-'), line });
        line += lines(body);
    }
    parsed.note_stray_end(rest, line);
    Ok(parsed)
}

impl Parsed<'_> {
    fn note_stray_end(&mut self, between: &str, line: usize) {
        if let Some((before, _)) = between.split_once(END) {
            self.stray_end.get_or_insert(line + lines(before));
        }
    }
}

impl Block<'_> {
    /// Returns whether the headers before the base64 data declare the block as encrypted.
    pub(super) fn is_encrypted(&self) -> bool {
        self.body.contains("Proc-Type")
    }

    /// Returns the decoded data, or `None` if it is not valid base64.
    pub(super) fn der(&self) -> Option<Vec<u8>> {
        let base64: String = self.body.split_whitespace().collect();
        // The library decodes blocks with this label in constant time, which private keys require.
        let clean = format!("-----BEGIN PRIVATE KEY-----\n{base64}\n-----END PRIVATE KEY-----\n");
        <(SectionKind, Vec<u8>)>::from_pem_slice(clean.as_bytes()).ok().map(|(_, der)| der)
    }
}

fn lines(text: &str) -> usize {
    text.matches('\n').count()
}

/// Only one of the five dashes is required, because the others may have been lost.
const BEGIN: &str = "-BEGIN ";
const END: &str = "-END ";

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN ONE-----\nAAEC\n-----END ONE-----\n";
    const TWO: &str = "-----BEGIN TWO KEY-----\nAwQF\nBgcI\n-----END TWO KEY-----\n";

    fn blocks(contents: &[u8]) -> Vec<(String, Vec<u8>)> {
        let text = text(contents);
        let parsed = parse(&text).unwrap();
        assert_eq!(parsed.stray_end, None);
        parsed.blocks.iter().map(|block| (block.label.to_owned(), block.der().unwrap())).collect()
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn damaged_and_reencoded_files_have_the_same_blocks() {
        let both = [ONE, TWO].concat();
        let expected = [("ONE".to_owned(), vec![0, 1, 2]), ("TWO KEY".to_owned(), vec![3, 4, 5, 6, 7, 8])];
        let indented = format!("    {}\n", both.trim_end().replace('\n', " \n    "));
        let little = |text| utf16(text, u16::to_le_bytes);
        for (name, contents) in [
            ("well-formed", both.clone().into_bytes()),
            ("no line end between the blocks", [ONE.trim_end(), TWO.trim_end()].concat().into_bytes()),
            ("CRLF", both.replace('\n', "\r\n").into_bytes()),
            ("CR", both.replace('\n', "\r").into_bytes()),
            ("one line", both.replace('\n', " ").into_bytes()),
            ("no line ends at all", both.replace('\n', "").into_bytes()),
            ("line ends escaped as in JSON", both.replace('\n', "\\n").into_bytes()),
            ("indented", indented.into_bytes()),
            ("byte order marks", format!("\u{feff}{ONE}\u{feff}{TWO}").into_bytes()),
            ("UTF-16, little endian", little(&both)),
            ("UTF-16, big endian", utf16(&both, u16::to_be_bytes)),
            ("UTF-16 without byte order mark", little(&both)[2..].to_vec()),
            ("UTF-16, concatenated", [little(ONE), little(TWO)].concat()),
            ("UTF-8 and UTF-16, concatenated", [ONE.as_bytes(), &little(TWO)].concat()),
            ("surrounding text", format!("subject=M\u{fc}nchen\n{ONE}# - - -\n{TWO}--\nend").into_bytes()),
            ("surrounding text in Latin-1", [b"subject=M\xfcnchen\n", both.as_bytes()].concat()),
            ("dashes of a word processor", both.replace("-----", "\u{2014}\u{2014}-").into_bytes()),
            ("missing dash", both.replacen("-----", "----", 1).into_bytes()),
        ] {
            assert_eq!(blocks(&contents), expected, "{name}");
        }
        assert_eq!(blocks(b"hello"), []);
    }

    #[test]
    fn unterminated_block_is_reported_with_its_line() {
        for (text, line) in [
            ("\n-----BEGIN ONE", 2),
            ("\n\n-----BEGIN ONE-----\nAAEC\n", 3),
            ("-----BEGIN ONE-----\nAAEC\n-----END ON", 1),
            ("-----BEGIN ONE-----\nAAEC\n-----END TWO-----\n", 1),
        ] {
            assert_eq!(parse(text), Err(Unterminated(line)), "{text}");
        }
        assert_eq!(parse(&format!("{ONE}-----BEGIN ONE-----\nAAEC\n{TWO}")), Err(Unterminated(4)));
    }

    #[test]
    fn end_line_without_begin_line_is_reported() {
        for (text, line) in [
            (format!("AAEC\n-----END ONE-----\n{TWO}"), 2),
            (format!("{ONE}AAEC\n-----END ONE-----\n{TWO}"), 5),
            (format!("{ONE}{TWO}AAEC\n-----END ONE-----\n"), 9),
        ] {
            assert_eq!(parse(&text).unwrap().stray_end, Some(line), "{text}");
        }
    }

    #[test]
    fn invalid_base64_cannot_be_decoded() {
        let text = "-----BEGIN ONE-----\n!!\n-----END ONE-----\n";
        assert_eq!(parse(text).unwrap().blocks[0].der(), None);
    }
}
