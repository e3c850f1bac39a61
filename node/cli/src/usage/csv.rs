//! Rows of CSV (RFC 4180) in which no text is a formula for a spreadsheet.

/// Returns a row with its line end. Empty texts are empty fields.
///
/// A text that a spreadsheet could evaluate gets a leading apostrophe; quotes alone do not prevent that. So does a
/// text that begins with an apostrophe, so that removing one leading apostrophe always restores the text.
pub(super) fn row(texts: &[&str]) -> String {
    let fields: Vec<_> = texts.iter().copied().map(field).collect();
    fields.join(",") + LINE_END
}

fn field(text: &str) -> String {
    // Some spreadsheets skip white space before a formula.
    let is_marked = text.starts_with(|first: char| first.is_whitespace() || MARKED.contains(&first));
    let mark = if is_marked { "'" } else { "" };
    if text.contains([',', '"', '\r', '\n']) {
        format!("\"{mark}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{mark}{text}")
    }
}

/// Splits a row without its line end into fields as they are written, with their quotes and apostrophes.
pub(super) fn fields(row: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    row.split(move |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    })
}

pub(super) const LINE_END: &str = "\r\n";
/// The apostrophe, the characters that begin a formula, and their full-width forms.
const MARKED: [char; 9] = ['\'', '=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_could_be_a_formula_gets_an_apostrophe() {
        for text in ["=1+1", "+1", "-2-3", "-a1", "@a1", "\t=1", " =1", "\u{ff1d}1", "'a"] {
            assert_eq!(row(&[text, text]), format!("'{text},'{text}\r\n"));
        }
        assert_eq!(row(&["\r=1", "=sum(1,2)"]), "\"'\r=1\",\"'=sum(1,2)\"\r\n");
    }

    #[test]
    fn other_text_is_quoted_only_where_necessary() {
        assert_eq!(row(&["mobile-app", "", "12"]), "mobile-app,,12\r\n");
        assert_eq!(row(&["a,=1", "a\",=1", "a\n=1"]), "\"a,=1\",\"a\"\",=1\",\"a\n=1\"\r\n");
    }

    #[test]
    fn every_text_can_be_restored() {
        let restore = |field: &str| {
            let quoted = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            let text = quoted.unwrap_or(field).replace("\"\"", "\"");
            assert!(!text.starts_with(['=', '+', '-', '@', '\t', '\r']), "{text}");
            text.strip_prefix('\'').unwrap_or(&text).to_owned()
        };
        let parts = ["", "a", "'", "\"", ",", "=", "-", "\t", "\r", "\n"];
        for first in parts {
            for second in parts {
                let text = [first, second].concat();
                let texts = [text.as_str(), second, first];
                let written = row(&texts);
                let restored: Vec<_> = fields(written.strip_suffix(LINE_END).unwrap()).map(restore).collect();
                assert_eq!(restored, texts);
            }
        }
    }
}
