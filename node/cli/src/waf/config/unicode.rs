//! The table with which the engine turns characters into bytes before many rules read them.
//!
//! The engine takes the low byte of a character that the table lacks. So the Russian `м` and `о` become `<` and `>`, and
//! ordinary Thai or Chinese becomes SQL.

use std::fmt::Write;

/// Returns the entries that the module has for ASCII, and a neutral byte for all other characters beyond Latin-1.
pub(super) fn mapping(original: &str) -> String {
    let section = original.split_ascii_whitespace().skip_while(|word| *word != CODE_PAGE);
    let own = section.skip_while(|word| !word.contains(':')).take_while(|word| word.contains(':'));
    let mut text = format!("{CODE_PAGE}\n");
    // Later entries replace earlier ones. The engine knows the wide forms of ASCII without a table.
    for code in (0x100..=0xffff).filter(|code| !(0xff01..=0xff5e).contains(code)) {
        let _ = write!(text, "{code:04x}:{NEUTRAL} ");
    }
    for entry in own {
        let _ = write!(text, "{entry} ");
    }
    for quote in GUILLEMETS.chars() {
        let _ = write!(text, "{:04x}:{NEUTRAL} ", u32::from(quote));
    }
    text + "\n"
}

const CODE_PAGE: &str = "20127";
/// No rule looks for this byte, and the one that parses SQL takes it for a letter.
const NEUTRAL: &str = "c0";
/// The module takes these quotation marks for the brackets of HTML.
const GUILLEMETS: &str = "«»‹›";
