//! The regular expressions of conditions. Each is compiled to a complete DFA when its document is read, so a search takes
//! one step for each byte, and needs neither memory nor a lock.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{self, AssertionKind, Ast, ErrorKind, Flag};
use regex_syntax::hir::Hir;
use regex_syntax::hir::translate::TranslatorBuilder;

mod capturing;
mod transition_table;

pub use capturing::CapturingRegex;
pub(crate) use transition_table::Matches;
use transition_table::TransitionTable;

/// A regular expression over bytes. Two are equal if their texts are.
#[derive(derive_more::Debug, Clone)]
#[debug("Regex({:?})", self.as_str())]
pub struct Regex(Arc<Compiled>);

struct Compiled {
    source: Box<str>,
    table: TransitionTable,
    leading_segments: Box<str>,
    /// What it takes of its tenant's [`BYTES_MAX`].
    charged_bytes: usize,
}

/// Compiles the expressions of one tenant within their common limits.
pub(crate) struct RegexReader<'p> {
    /// Those of the plan, which all its tenants share.
    of_plan: &'p [Regex],
    compiled: RefCell<Vec<Regex>>,
    has_exceeded_limit: Cell<bool>,
}

/// Rejects the parts of the library's syntax that documents cannot use.
struct SyntaxCheck;

#[derive(Debug, thiserror::Error)]
pub enum RegexError {
    #[error("expected a regular expression of visible ASCII characters")]
    NotAscii,
    #[error("invalid regular expression: {}", describe(.0))]
    Syntax(Box<regex_syntax::Error>),
    #[error("regular expressions match bytes, not Unicode")]
    Unicode,
    #[error("`\\<` and `\\>` differ between dialects of regular expressions")]
    EscapedAngle,
    #[error("more than {} regular expressions", EXPRESSIONS_MAX)]
    TooMany,
    #[error("with this one, the tenant's regular expressions are too complex")]
    TooComplex,
}

impl Regex {
    pub fn as_str(&self) -> &str {
        &self.0.source
    }

    /// Returns whether it matches anywhere in `haystack`.
    #[inline(never)]
    pub fn is_match(&self, haystack: &[u8]) -> bool {
        self.0.table.is_match(haystack)
    }

    /// Returns its share of its tenant's limit, which also bounds the work of finding an example.
    pub(crate) fn charged_bytes(&self) -> usize {
        self.0.charged_bytes
    }

    pub(crate) fn matches_after(&self, prefix: &str) -> Matches {
        self.0.table.matches_after(prefix.as_bytes())
    }

    /// Returns whole segments with which all matching paths begin, in lower case: `/a` for `^/a/b+`.
    pub(crate) fn leading_segments(&self) -> &str {
        &self.0.leading_segments
    }

    /// Returns a shortest match that continues `start` with letters, digits and `punctuation`.
    pub(crate) fn example(&self, start: &str, punctuation: &[u8]) -> Option<String> {
        let alphabet = (b'a'..=b'z').chain(b'0'..=b'9').chain(b'A'..=b'Z').chain(punctuation.iter().copied());
        self.0.table.shortest_match(start, &alphabet.collect::<Vec<_>>())
    }

    pub(crate) fn compile(source: &str, bytes_max: usize) -> Result<Self, RegexError> {
        let nfa = nfa(source, WhichCaptures::None)?;
        // Computing one transition can visit all states of the NFA, so the weight bounds the time to compile.
        let weight = 1 + nfa.states().iter().map(steps).sum::<usize>() / STEPS_PER_WEIGHT;
        // A full cache fails instead of being cleared, which would renumber the states.
        let config = DFA::config().cache_capacity(SCRATCH_BYTES_MAX).minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|_| RegexError::TooComplex)?;
        let table = TransitionTable::of(&dfa, bytes_max / weight).ok_or(RegexError::TooComplex)?;
        let charged_bytes = table.bytes() * weight;
        let leading_segments = table.leading_segments().into();
        Ok(Self(Arc::new(Compiled { source: source.into(), table, leading_segments, charged_bytes })))
    }
}

impl PartialEq for Regex {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Regex {}

/// Shows it on one line.
impl fmt::Display for Regex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str().replace('\n', "\\n").replace('\r', "\\r"))
    }
}

impl<'p> RegexReader<'p> {
    pub(crate) fn new(of_plan: &'p [Regex]) -> Self {
        Self { of_plan, compiled: RefCell::default(), has_exceeded_limit: Cell::new(false) }
    }

    pub(crate) fn read(&self, diagnostics: &Diagnostics, node: &Node) -> Option<Regex> {
        self.compile(diagnostics, node.location, &text(diagnostics, node)?)
    }

    /// Compiles an expression, or reports why not. The document is invalid once a limit is exceeded, so no more time is
    /// spent on it.
    pub(crate) fn compile(
        &self,
        diagnostics: &Diagnostics,
        location: Location,
        source: &str,
    ) -> Option<Regex> {
        if self.has_exceeded_limit.get() {
            return None;
        }
        let report = |error: RegexError| {
            self.has_exceeded_limit.set(matches!(error, RegexError::TooMany | RegexError::TooComplex));
            diagnostics.error_with(location, error.to_string(), error.help());
        };
        self.admit(source).map_err(report).ok()
    }

    pub(crate) fn into_compiled(self) -> Box<[Regex]> {
        self.compiled.into_inner().into()
    }

    fn admit(&self, source: &str) -> Result<Regex, RegexError> {
        let mut compiled = self.compiled.borrow_mut();
        if compiled.len() >= EXPRESSIONS_MAX {
            return Err(RegexError::TooMany);
        }
        let bytes_left = BYTES_MAX - compiled.iter().map(|regex| regex.0.charged_bytes).sum::<usize>();
        let regex = match self.of_plan.iter().find(|regex| regex.as_str() == source) {
            Some(shared) => shared.clone(),
            None => Regex::compile(source, bytes_left)?,
        };
        if regex.0.charged_bytes > bytes_left {
            return Err(RegexError::TooComplex);
        }
        compiled.push(regex.clone());
        Ok(regex)
    }
}

impl ast::Visitor for SyntaxCheck {
    type Output = ();
    type Err = RegexError;

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), RegexError> {
        let flags = match ast {
            Ast::Assertion(assertion)
                if matches!(
                    assertion.kind,
                    AssertionKind::WordBoundaryStartAngle | AssertionKind::WordBoundaryEndAngle
                ) =>
            {
                return Err(RegexError::EscapedAngle);
            }
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        // To ignore letter case in one Unicode class, the library can visit a million characters, which no limit counts.
        if flags.and_then(|flags| flags.flag_state(Flag::Unicode)) == Some(true) {
            return Err(RegexError::Unicode);
        }
        Ok(())
    }

    fn finish(self) -> Result<(), RegexError> {
        Ok(())
    }
}

impl RegexError {
    fn help(&self) -> &'static str {
        match self {
            Self::NotAscii => {
                "write other bytes as in `%C3%A4` for a path, and as in `\\xC3\\xA4` for a header"
            }
            Self::Syntax(error) => match &**error {
                regex_syntax::Error::Parse(error) if *error.kind() == ErrorKind::UnsupportedLookAround => {
                    "to exclude requests, match them in an earlier rule"
                }
                _ => "write `.*` for any text, and `\\` before punctuation that stands for itself",
            },
            Self::Unicode => "remove the flag `u`",
            Self::EscapedAngle => {
                "write `<` and `>` for these characters, or `\\b` for the boundary of a word"
            }
            Self::TooMany => "join several with `|`",
            Self::TooComplex => "begin them with `^`, and write `+` in place of counts such as `{1,64}`",
        }
    }
}

fn nfa(source: &str, captures: WhichCaptures) -> Result<NFA, RegexError> {
    let is_visible = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if source.is_empty() || !source.bytes().all(is_visible) {
        return Err(RegexError::NotAscii);
    }
    let tree = parse(source)?;
    let config =
        thompson::Config::new().utf8(false).which_captures(captures).nfa_size_limit(Some(NFA_BYTES_MAX));
    // Only its size can fail.
    thompson::Compiler::new().configure(config).build_from_hir(&tree).map_err(|_| RegexError::TooComplex)
}

fn parse(source: &str) -> Result<Hir, RegexError> {
    let mut parser = ParserBuilder::new().nest_limit(DEPTH_MAX).build();
    let ast = parser.parse(source).map_err(|error| RegexError::Syntax(Box::new(error.into())))?;
    ast::visit(&ast, SyntaxCheck)?;
    let mut translator = TranslatorBuilder::new().unicode(false).utf8(false).build();
    translator.translate(source, &ast).map_err(|error| RegexError::Syntax(Box::new(error.into())))
}

/// Estimates the work of visiting a state of an NFA. Comparing a byte with a range is quicker than following an alternative.
fn steps(state: &State) -> usize {
    match state {
        State::Union { alternates } => alternates.len(),
        State::Sparse(sparse) => 1 + sparse.transitions.len() / 8,
        _ => 1,
    }
}

/// The library's own message has several lines.
fn describe(error: &regex_syntax::Error) -> String {
    let (kind, span) = match error {
        regex_syntax::Error::Parse(error) => (error.kind().to_string(), error.span()),
        regex_syntax::Error::Translate(error) => (error.kind().to_string(), error.span()),
        _ => return error.to_string(),
    };
    format!("{kind}, at character {}", span.start.offset + 1)
}

const EXPRESSIONS_MAX: usize = 64;
/// The memory of all expressions of one tenant.
const BYTES_MAX: usize = 1 << 20;
/// The temporary memory of a compilation.
const SCRATCH_BYTES_MAX: usize = 3 << 20;
const NFA_BYTES_MAX: usize = 512 << 10;
const STEPS_PER_WEIGHT: usize = 1_024;
const DEPTH_MAX: u32 = 64;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    fn regex(source: &str) -> Regex {
        Regex::compile(source, BYTES_MAX).unwrap()
    }

    #[test]
    fn search_is_unanchored_and_reads_any_bytes() {
        assert!(regex(r"(?i)\bbot\b").is_match(b"\xff A BOT/1"));
        assert!(regex("^a.b$").is_match(b"a\xffb"));
        assert!(!regex("^bot").is_match(b"a bot"));
    }

    #[test]
    fn nested_repetition_does_not_backtrack() {
        assert!(!regex("^(a+)+b").is_match("a".repeat(64 << 10).as_bytes()));
    }

    #[test]
    fn alternatives_are_charged_even_if_they_add_no_states() {
        let Regex(compiled) = regex(&format!("(a?{})b", "|".repeat(2 * STEPS_PER_WEIGHT)));
        assert_eq!(compiled.charged_bytes, 3 * compiled.table.bytes());
    }

    /// An update of the library that raised the charge would make valid documents invalid.
    #[test]
    fn charge_does_not_grow() {
        // Each has 4 states, and columns for 5 or 9 classes of bytes and the end.
        assert!(regex("abc").0.charged_bytes <= 48);
        assert!(regex("(?i)abc").0.charged_bytes <= 80);
    }

    #[test]
    fn example_is_a_shortest_match() {
        assert_eq!(regex(r"^/v[1-9]\d*/.+\.css$").example("/", b"/.").as_deref(), Some("/v1/a.css"));
        assert_eq!(regex("^/a").example("/b", b"/"), None);
    }

    #[test]
    fn tenant_shares_the_expressions_of_its_plan_and_is_charged_for_them() {
        let of_plan = [regex("^(abcdefghijklmnopqrstuvwxyz){30}")];
        let reader = RegexReader::new(&of_plan);
        let [shared] = &of_plan;
        for _ in 0..BYTES_MAX / shared.0.charged_bytes {
            assert!(Arc::ptr_eq(&reader.admit(shared.as_str()).unwrap().0, &shared.0));
        }
        assert!(matches!(reader.admit(shared.as_str()), Err(RegexError::TooComplex)));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn table_agrees_with_the_search_of_the_library(
            source in r"([ab/.][*+?]?|\^|\$|\||\\b){1,6}",
            haystack in "[ab/]{0,6}",
        ) {
            let dfa = DFA::new(&source.replace(r"\b", r"(?-u:\b)")).unwrap();
            let found = dfa.try_search_fwd(&mut dfa.create_cache(), &regex_automata::Input::new(&haystack));
            prop_assert_eq!(regex(&source).is_match(haystack.as_bytes()), found.unwrap().is_some());
        }
    }
}
