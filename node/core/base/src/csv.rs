//! Keeps spreadsheets from evaluating the texts of a CSV file. Quotes alone do not prevent that.

/// Puts an apostrophe before whatever could begin a formula.
///
/// In many locales, spreadsheets split lines at `;` and disregard the quotes of a field, so a cell can also begin there.
pub fn guard_formulas(text: &str) -> String {
    let mut guarded = String::with_capacity(text.len());
    let mut is_at_start = true;
    for found in text.chars() {
        if is_at_start && matches!(found, '=' | '+' | '-' | '@' | '＝' | '＋' | '－' | '＠') {
            guarded.push('\'');
        }
        guarded.push(found);
        is_at_start = found == ';' || (is_at_start && (found.is_whitespace() || found == '"'));
    }
    guarded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_cell_is_guarded() {
        for (text, expected) in
            [("-1-2", "'-1-2"), (" ＝1", " '＝1"), ("a;\"@b;+1", "a;\"'@b;'+1"), ("a;b=1", "a;b=1")]
        {
            assert_eq!(guard_formulas(text), expected);
        }
    }
}
