//! Splits the configuration language of nginx into directives.

/// A name with its arguments, and the directives of its block.
pub(super) struct Directive {
    words: Vec<String>,
    pub(super) block: Vec<Directive>,
}

impl Directive {
    /// Returns the name and the arguments. The code in a block of Lua counts as an argument.
    pub(super) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }
}

/// Returns `None` if the text is malformed, or exceeds a limit.
pub(super) fn parse(mut text: &str) -> Option<Vec<Directive>> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let directives = block(&mut text, 0)?;
    text.is_empty().then_some(directives)
}

/// Reads up to a `}` or the end.
fn block(rest: &mut &str, depth: usize) -> Option<Vec<Directive>> {
    let mut directives = Vec::new();
    let mut words = Vec::<String>::new();
    loop {
        *rest = rest.trim_ascii_start();
        match rest.chars().next() {
            None | Some('}') => return words.is_empty().then_some(directives),
            Some('#') => *rest = rest.split_once('\n').unwrap_or_default().1,
            Some(end @ (';' | '{')) => {
                *rest = rest.strip_prefix(end)?;
                let mut inner = Vec::new();
                match (words.first()?.as_str(), end) {
                    (_, ';') => {}
                    ("if" | "location", _) if depth < DEPTH_MAX => {
                        inner = block(rest, depth + 1)?;
                        *rest = rest.strip_prefix('}')?;
                    }
                    ("access_by_lua_block", _) => {
                        let (code, after) = rest.split_once('}')?;
                        words.push(code.to_owned());
                        *rest = after;
                    }
                    _ => return None,
                }
                directives.push(Directive { words: std::mem::take(&mut words), block: inner });
            }
            Some(_) => words.push(word(rest)?),
        }
    }
}

fn word(rest: &mut &str) -> Option<String> {
    let text = *rest;
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
    let mut letters = text.char_indices().skip(usize::from(quote.is_some()));
    let mut word = String::new();
    loop {
        let (at, letter) = letters.next()?;
        let is_separator =
            letter.is_ascii_whitespace() || letter == ';' || letter == '{' && !word.ends_with('$');
        if quote.map_or(is_separator, |quote| letter == quote) {
            *rest = &text[at + usize::from(quote.is_some())..];
            return Some(word);
        }
        if letter == '\\' {
            match letters.next()?.1 {
                escaped @ ('"' | '\'' | '\\') => word.push(escaped),
                'n' => word.push('\n'),
                'r' => word.push('\r'),
                't' => word.push('\t'),
                other => word.extend(['\\', other]),
            }
        } else {
            word.push(letter);
        }
    }
}

const TEXT_BYTES_MAX: usize = 16 << 10;
const DEPTH_MAX: usize = 1;
