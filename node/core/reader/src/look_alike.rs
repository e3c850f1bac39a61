//! Detects characters that look like ASCII or are invisible, and suggests replacements.
//!
//! Such characters get into documents with text that was copied from word processors, chats and web
//! pages.

/// A character that was probably typed or pasted by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LookAlike {
    /// The description of the character, with an article.
    name: &'static str,
    /// The ASCII character to write instead; `None` to remove the character.
    replacement: Option<char>,
}

/// Returns a help text about the first look-alike in `text`; `None` if there is none.
pub fn in_text(text: &str) -> Option<String> {
    let (found, look_alike) = text.chars().find_map(|letter| Some((letter, look_alike(letter)?)))?;
    let remedy = match look_alike.replacement {
        Some(' ') => "write an ordinary space".to_owned(),
        Some(replacement) => format!("write `{replacement}`"),
        None => "remove it".to_owned(),
    };
    Some(format!("there is {} (U+{:04X}): {remedy}", look_alike.name, u32::from(found)))
}

/// Like [`in_text`], for a line of TOML with a syntax error. Skips comments and terminated strings,
/// where look-alikes are legal.
pub(super) fn in_line(line: &str) -> Option<String> {
    let mut rest = line;
    while let Some(at) =
        rest.find(|letter| matches!(letter, '"' | '\'' | '#') || look_alike(letter).is_some())
    {
        let (_, from) = rest.split_at(at);
        let mut letters = from.chars();
        rest = match letters.next() {
            Some('#') => return None,
            Some(quote @ ('"' | '\'')) => {
                letters.as_str().split_once(quote).map_or(letters.as_str(), |(_, after)| after)
            }
            _ => return in_text(from),
        };
    }
    None
}

fn look_alike(letter: char) -> Option<LookAlike> {
    let (name, replacement) = match letter {
        '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' => ("a typographic quote", Some('"')),
        '\u{2018}'..='\u{201b}' | '\u{2032}' => ("a typographic quote", Some('\'')),
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", Some(' ')),
        '\u{2000}'..='\u{2006}' | '\u{2008}'..='\u{200a}' | '\u{3000}' => ("a typographic space", Some(' ')),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", Some('-')),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", None),
        // Full-width forms are in the same order as the ASCII characters from `!` on.
        '\u{ff01}'..='\u{ff5e}' => {
            ("a full-width character", char::from_u32(u32::from(letter) - 0xff01 + u32::from('!')))
        }
        _ => return None,
    };
    Some(LookAlike { name, replacement })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_names_the_character_and_its_replacement() {
        assert_eq!(in_text("\u{201c}a").unwrap(), "there is a typographic quote (U+201C): write `\"`");
        assert_eq!(
            in_text("a\u{a0}").unwrap(),
            "there is a non-breaking space (U+00A0): write an ordinary space"
        );
        assert_eq!(in_text("a\u{200b}").unwrap(), "there is an invisible character (U+200B): remove it");
        assert_eq!(in_text("\u{ff1d}").unwrap(), "there is a full-width character (U+FF1D): write `=`");
        assert_eq!(in_text("b\u{fc}cher - \"1\""), None);
    }

    #[test]
    fn terminated_strings_and_comments_are_skipped() {
        for line in ["a = \"\u{201c}x\u{201d}\" 1", "a = '\u{2013}' 1", "a = 1 1 # \u{2013}", "a = 1 1"] {
            assert_eq!(in_line(line), None, "{line}");
        }
        for line in ["a = \u{201c}x\u{201d}", "a = \"x\u{201d}", "\"a\" =\u{a0}1", "\u{2018}a\u{2019} = 1"] {
            assert!(in_line(line).is_some(), "{line}");
        }
    }
}
