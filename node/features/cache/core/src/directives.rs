//! Reads the directives of `Cache-Control` and `CDN-Cache-Control` (RFC 9213).

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_http::headers::Headers;
use sfv::visitor::{DictionaryVisitor, EntryVisitor, Ignored, InnerListVisitor, ItemVisitor};
use sfv::{BareItemFromInput, KeyRef, Parser};

/// The directives of a response. Those that name fields apply to the whole response.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent directives")]
pub(crate) struct Directives {
    pub(crate) max_age: Option<Duration>,
    pub(crate) s_maxage: Option<Duration>,
    pub(crate) stale_while_revalidate: Option<Duration>,
    pub(crate) stale_if_error: Option<Duration>,
    pub(crate) no_store: bool,
    pub(crate) no_cache: bool,
    pub(crate) private: bool,
    pub(crate) public: bool,
    pub(crate) must_revalidate: bool,
    pub(crate) proxy_revalidate: bool,
    pub(crate) must_understand: bool,
    /// Whether they are from `CDN-Cache-Control`, which also replaces `Expires`.
    pub(crate) is_targeted: bool,
}

impl Directives {
    pub(crate) fn of(response: &Headers) -> Self {
        Self::targeted(response).unwrap_or_else(|| {
            let mut directives = Self::default();
            for member in members(response, "cache-control") {
                let mut parts = member.splitn(2, |byte| *byte == b'=');
                let name = parts.next().unwrap_or_default().trim_ascii().to_ascii_lowercase();
                let value = match parts.next().unwrap_or_default() {
                    [b'"', value @ .., b'"'] | value => value,
                };
                if let Some(duration) = directives.duration(&name) {
                    // An invalid value makes the response stale.
                    duration.get_or_insert(seconds(value).unwrap_or_default());
                } else {
                    directives.set(&name);
                }
                // Some backends separate directives by semicolons or spaces, and must not lose their `private`.
                if !member.contains(&b'"') {
                    member
                        .to_ascii_lowercase()
                        .split(|byte| b"; ".contains(byte))
                        .for_each(|word| directives.set(word));
                }
            }
            directives
        })
    }

    /// Returns `None` if the header is missing, empty or invalid.
    fn targeted(response: &Headers) -> Option<Self> {
        let text = response.get_all("cdn-cache-control").collect::<Vec<_>>().join(&b',');
        let dictionary = Parser::new(&text).parse_dictionary_with_visitor(Dictionary::default()).ok()?;
        let mut directives = Self { is_targeted: true, ..Self::default() };
        for (name, Member(value)) in &dictionary.0 {
            match (directives.duration(name.as_bytes()), value) {
                (Some(duration), Some(BareItemFromInput::Integer(seconds))) => {
                    let seconds = u64::try_from(i64::from(*seconds)).unwrap_or_default();
                    *duration = Some(Duration::from_secs(seconds.min(SECONDS_MAX)));
                }
                (Some(_), _) => return None,
                (None, Some(BareItemFromInput::Boolean(false))) => {}
                (None, _) => directives.set(name.as_bytes()),
            }
        }
        (!dictionary.0.is_empty()).then_some(directives)
    }

    fn duration(&mut self, name: &[u8]) -> Option<&mut Option<Duration>> {
        match name {
            b"max-age" => Some(&mut self.max_age),
            b"s-maxage" => Some(&mut self.s_maxage),
            b"stale-while-revalidate" => Some(&mut self.stale_while_revalidate),
            b"stale-if-error" => Some(&mut self.stale_if_error),
            _ => None,
        }
    }

    fn set(&mut self, name: &[u8]) {
        match name {
            b"no-store" => self.no_store = true,
            b"no-cache" => self.no_cache = true,
            b"private" => self.private = true,
            b"public" => self.public = true,
            b"must-revalidate" => self.must_revalidate = true,
            b"proxy-revalidate" => self.proxy_revalidate = true,
            b"must-understand" => self.must_understand = true,
            _ => {}
        }
    }
}

/// Returns the members of a list, which commas in quoted strings do not separate.
pub fn members<'h>(headers: &'h Headers, name: &'h str) -> impl Iterator<Item = &'h [u8]> {
    let members = headers.get_all(name).flat_map(|line| {
        let mut is_quoted = false;
        let mut is_escaped = false;
        line.split(move |byte| {
            is_quoted ^= *byte == b'"' && !is_escaped;
            is_escaped = is_quoted && !is_escaped && *byte == b'\\';
            *byte == b',' && !is_quoted
        })
    });
    members.map(<[u8]>::trim_ascii)
}

pub(crate) fn seconds(digits: &[u8]) -> Option<Duration> {
    number(digits).map(|seconds| Duration::from_secs(seconds.min(SECONDS_MAX)))
}

/// Reads decimal digits. The result saturates.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let append = |sum: u64, digit: &u8| {
        digit.is_ascii_digit().then(|| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0')))
    };
    digits.iter().try_fold(0, append).filter(|_| !digits.is_empty())
}

/// A structured dictionary without its parameters.
#[derive(Default)]
struct Dictionary<'t>(BTreeMap<&'t str, Member<'t>>);

/// The value of a member; `None` for a list.
#[derive(Default)]
struct Member<'t>(Option<BareItemFromInput<'t>>);

impl<'t> DictionaryVisitor<'t> for Dictionary<'t> {
    type Out = Self;

    fn entry(&mut self, key: &'t KeyRef) -> impl EntryVisitor<'t> {
        self.0.entry(key.as_str()).or_default()
    }

    fn finish(self) -> Self {
        self
    }
}

impl<'t> EntryVisitor<'t> for &mut Member<'t> {
    fn item(self) -> impl ItemVisitor<'t> {
        move |value: BareItemFromInput<'t>| {
            self.0 = Some(value);
            Ignored
        }
    }

    fn inner_list(self) -> impl InnerListVisitor<'t> {
        self.0 = None;
        Ignored
    }
}

/// RFC 9111, section 1.2.2.
const SECONDS_MAX: u64 = 1 << 31;
