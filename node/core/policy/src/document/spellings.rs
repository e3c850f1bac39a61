//! Rewrites values such as `"7d"` and `"256MiB"` to the spellings that every release reads.
//!
//! Some digests cover values as they are written, and must remain those of earlier releases. So documents are
//! rewritten before they are read, and `"7d"` has the digest of `"168h"`.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{self, Entry, Node, Value};
use graticule_node_reader::value_readers::{parse_duration, parse_size, shown_duration};

use super::formats::{DocumentFormat, kind_of};

/// A value that nodes before [`DocumentFormat::SPELLINGS`] reject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaterSpelling {
    /// Its key, with the tables that contain it.
    pub key: String,
    /// The same value as they read it, in TOML syntax.
    pub earlier: String,
}

impl LaterSpelling {
    /// Returns the first such value of a document.
    pub fn find(source: &Source) -> Option<Self> {
        let diagnostics = Diagnostics::new(&source.name);
        let mut tree = toml_tree::parse(&Text::of(source, &diagnostics)?, &diagnostics)?;
        rewrite(kind_of(&tree), &mut tree)
    }
}

/// Parses a document of any kind, and rewrites its values.
pub(super) fn parse(text: &Text<'_>, diagnostics: &Diagnostics) -> Option<Node> {
    let mut tree = toml_tree::parse(text, diagnostics)?;
    // Looking up the kinds of tables is slow, and most documents have nothing to rewrite.
    if has_candidate(&tree) {
        rewrite(kind_of(&tree), &mut tree);
    }
    Some(tree)
}

fn has_candidate(node: &Node) -> bool {
    match &node.value {
        Value::List(items) => items.iter().any(has_candidate),
        Value::Table(entries) => {
            entries.iter().any(|entry| earlier(entry).is_some() || has_candidate(&entry.node))
        }
        _ => false,
    }
}

/// Rewrites all values in a table of this kind, and returns the first one.
fn rewrite(table: &str, node: &mut Node) -> Option<LaterSpelling> {
    let mut first = None;
    match &mut node.value {
        Value::List(items) => {
            for item in items {
                first = first.or(rewrite(table, item));
            }
        }
        Value::Table(entries) => {
            for entry in entries {
                first = first.or(rewrite_entry(table, entry));
            }
        }
        _ => {}
    }
    first
}

fn rewrite_entry(table: &str, entry: &mut Entry) -> Option<LaterSpelling> {
    // A header or a claim may be called `timeout` too, but is no plain value of its table.
    let inner = DocumentFormat::CURRENT.table_of(table, &entry.key)?;
    if !inner.is_empty() {
        let found = rewrite(inner, &mut entry.node)?;
        return Some(LaterSpelling { key: format!("{}.{}", entry.key, found.key), ..found });
    }
    entry.node.value = earlier(entry)?;
    let earlier = match entry.node.as_text() {
        Some(text) => format!("\"{text}\""),
        None => entry.node.as_integer()?.to_string(),
    };
    Some(LaterSpelling { key: entry.key.clone(), earlier })
}

/// Returns the earlier spelling of a value that has a later one.
fn earlier(Entry { key, node, .. }: &Entry) -> Option<Value> {
    match &node.value {
        Value::Text(text)
            if DURATIONS.contains(&key.as_str()) && (text.ends_with('d') || has_several_units(text)) =>
        {
            Some(Value::Text(shown_duration(parse_duration(text)?)))
        }
        Value::Text(text) if key.ends_with("_bytes_max") || key.ends_with("_bytes_min") => {
            Some(Value::Integer(Some(parse_size(text)?)))
        }
        Value::Text(text) if key == "rate" => {
            let (amount, period) =
                text.split_once('/').filter(|(_, period)| has_several_units(period.trim()))?;
            Some(Value::Text(format!("{amount}/{}", shown_duration(parse_duration(period.trim())?))))
        }
        Value::Integer(_) | Value::Float(_) if PRICES.contains(&key.as_str()) => {
            Some(Value::Text(node.as_number()?.to_string()))
        }
        _ => None,
    }
}

fn has_several_units(duration: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    duration.trim_start_matches(is_digit).contains(is_digit)
}

/// The keys whose values are durations.
const DURATIONS: &[&str] = &[
    "backoff",
    "base",
    "connect_timeout",
    "default_ttl",
    "idle_timeout",
    "interval",
    "max",
    "max_age",
    "request_timeout",
    "response_timeout",
    "retry_after",
    "slow_start",
    "stale_if_error",
    "stale_while_revalidate",
    "timeout",
    "ttl_max",
    "unconfirmed_max",
    "upgrade_timeout",
    "wait_for_backends",
    "wait_for_fetch",
];

const PRICES: &[&str] = &["input", "cached_input", "cache_write", "output"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::load;
    use crate::document::testing::{fleet_source, shown, tenant};
    use crate::policy::Digest;

    const PROVIDER: &str =
        "\n[providers.eu]\napi = 'openai'\nurl = 'https://eu.example/v1'\ncountries = ['any']\n";

    /// Returns the digest of a fleet whose tenant has these `keys`, and whose provider has these `prices`.
    fn digest(keys: &str, prices: &str) -> Digest {
        let mut fleet = fleet_source();
        fleet.text = format!("{}{PROVIDER}{prices}", String::from_utf8_lossy(&fleet.text)).into();
        let mut source = tenant("a", "allow = [\"any\"]");
        source.text = format!("{keys}\n{}", String::from_utf8_lossy(&source.text)).into();
        load(&fleet, &[source]).unwrap_or_else(|found| panic!("{}", shown(&found))).policy.digest
    }

    fn find(text: &str) -> Option<String> {
        let found = LaterSpelling::find(&Source::new("a.toml", text))?;
        Some(format!("{} = {}", found.key, found.earlier))
    }

    #[test]
    fn later_spelling_is_found_and_has_the_digest_of_the_earlier_one() {
        for (later, earlier) in [
            ("cache.ttl_max = '7d'", "cache.ttl_max = \"168h\""),
            ("cache.body_bytes_max = '256MiB'", "cache.body_bytes_max = 268435456"),
            ("compression.body_bytes_min = '1kB'", "compression.body_bytes_min = 1000"),
            ("limits.request_timeout = '1h30m'", "limits.request_timeout = \"90m\""),
            ("budgets.a.rate = '5/1h30m'", "budgets.a.rate = \"5/90m\""),
        ] {
            assert_eq!((find(later).as_deref(), find(earlier)), (Some(earlier), None));
            assert_eq!(digest(later, ""), digest(earlier, ""), "{later}");
            assert_ne!(digest(later, ""), digest("", ""), "{later}");
        }
        let in_list = find("route = [{ path_prefix = '/a' }, { waf.timeout = '1s500ms' }]");
        assert_eq!(in_list.as_deref(), Some("route.waf.timeout = \"1500ms\""));
    }

    #[test]
    fn price_may_be_a_number() {
        let numbers = "prices.large = { input = 0.15, output = 10 }";
        assert_eq!(digest("", numbers), digest("", "prices.large = { input = '0.15', output = '10' }"));
        let found = find(&format!("mesh = 'a'{PROVIDER}{numbers}"));
        assert_eq!(found.as_deref(), Some("providers.eu.prices.large.input = \"0.15\""));
    }

    #[test]
    fn texts_that_look_like_such_values_stay_as_they_are() {
        let header = |value: &str| format!("headers.request.timeout = '{value}'");
        assert_eq!((find(&header("7d")), find("budgets.a.rate = '5/7d'")), (None, None));
        assert_ne!(digest(&header("7d"), ""), digest(&header("168h"), ""));
    }
}
