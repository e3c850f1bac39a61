//! Rows of CSV (RFC 4180) in which no text is a formula for a spreadsheet.

use graticule_node_base::csv::guard_formulas;

/// Returns a row with its line end. Empty texts are empty fields.
pub(super) fn row(texts: &[&str]) -> String {
    let fields: Vec<_> = texts.iter().copied().map(field).collect();
    fields.join(",") + LINE_END
}

fn field(text: &str) -> String {
    // With this mark, removing one leading apostrophe always restores the beginning of a text.
    let is_marked = text.starts_with(|first: char| first.is_whitespace() || matches!(first, '\'' | '"'));
    let text = guard_formulas(&[if is_marked { "'" } else { "" }, text].concat());
    if text.contains([',', '"', '\r', '\n']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_could_be_a_formula_gets_an_apostrophe() {
        for text in ["=1+1", "+1", "-2-3", "-a1", "@a1", "\t=1", " =1", "\u{ff1d}1", "'a"] {
            assert_eq!(row(&[text, text]), format!("'{text},'{text}\r\n"));
        }
        assert_eq!(row(&["a;=1", "a;b"]), "a;'=1,a;b\r\n");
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
