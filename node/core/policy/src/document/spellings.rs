//! Rewrites values such as `"7d"` and `"256MiB"` to their plain spellings, `"168h"` and `268435456`.
//!
//! Some digests cover values as they are written, and must remain those of earlier releases. So documents are
//! rewritten before they are read, and `"7d"` has the digest of `"168h"`.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::table;
use graticule_node_reader::shape::{Key, Shape};
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{self, Entry, Node, Value};
use graticule_node_reader::value_readers::{parse_duration, parse_size, shown_duration};

/// Parses a document that may have these keys, and rewrites its values.
pub(super) fn parse(text: &Text<'_>, keys: &[Key], diagnostics: &Diagnostics) -> Option<Node> {
    let mut tree = toml_tree::parse(text, diagnostics)?;
    // Looking up declarations is slow, and most documents have nothing to rewrite.
    if has_candidate(&tree) {
        rewrite(&mut tree, &table(keys));
    }
    Some(tree)
}

fn has_candidate(node: &Node) -> bool {
    match &node.value {
        Value::List(items) => items.iter().any(has_candidate),
        Value::Table(entries) => entries.iter().any(is_or_has_candidate),
        _ => false,
    }
}

fn is_or_has_candidate(entry: &Entry) -> bool {
    plain_spelling(entry).is_some() || has_candidate(&entry.node)
}

fn rewrite(node: &mut Node, shape: &Shape) {
    match &mut node.value {
        Value::List(items) => {
            for item in items {
                rewrite(item, shape.item.as_deref().unwrap_or(shape));
            }
        }
        Value::Table(entries) => {
            for entry in entries.iter_mut().filter(|entry| is_or_has_candidate(entry)) {
                rewrite_entry(entry, shape);
            }
        }
        _ => {}
    }
}

fn rewrite_entry(entry: &mut Entry, table: &Shape) {
    match (table.of_key(&entry.key), plain_spelling(entry)) {
        (Some(shape), Some(value)) if permits(&shape, &entry.key, &value) => entry.node.value = value,
        (Some(shape), _) => rewrite(&mut entry.node, &shape),
        // A header or a claim may look like a duration too, but its name is no declared key.
        (None, _) => table.member.iter().for_each(|member| rewrite(&mut entry.node, member)),
    }
}

/// Returns whether a key with this shape means the same by the plain spelling of its value.
fn permits(shape: &Shape, key: &str, plain: &Value) -> bool {
    match plain {
        _ if shape.notes.keeps_spelling => false,
        Value::Integer(_) => shape.is_size,
        _ => shape.durations.is_some() || key == RATE || PRICES.contains(&key),
    }
}

/// Returns the plain spelling of a value that looks like one that is written in another way.
fn plain_spelling(Entry { key, node, .. }: &Entry) -> Option<Value> {
    match &node.value {
        Value::Integer(_) | Value::Float { .. } if PRICES.contains(&key.as_str()) => {
            Some(Value::Text(node.as_number()?.to_string()))
        }
        Value::Text(text) if key == RATE => {
            let (amount, period) =
                text.split_once('/').filter(|(_, period)| has_several_units(period.trim()))?;
            Some(Value::Text(format!("{amount}/{}", shown_duration(parse_duration(period.trim())?))))
        }
        Value::Text(text) if text.ends_with('B') => Some(Value::Integer(Some(parse_size(text)?))),
        Value::Text(text) if PRICES.contains(&key.as_str()) || !text.ends_with(['d', 'h', 'm', 's']) => None,
        Value::Text(text) if text.ends_with('d') || has_several_units(text) => {
            Some(Value::Text(shown_duration(parse_duration(text)?)))
        }
        _ => None,
    }
}

fn has_several_units(duration: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    duration.trim_start_matches(is_digit).contains(is_digit)
}

const RATE: &str = "rate";
const PRICES: &[&str] = &["input", "cached_input", "cache_write", "output"];

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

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

    #[test]
    fn other_spelling_has_the_digest_of_the_plain_one() {
        for (other, plain) in [
            ("cache.ttl_max = '7d'", "cache.ttl_max = \"168h\""),
            ("cache.body_bytes_max = '256MiB'", "cache.body_bytes_max = 268435456"),
            ("compression.body_bytes_min = '1kB'", "compression.body_bytes_min = 1000"),
            ("limits.request_timeout = '1h30m'", "limits.request_timeout = \"90m\""),
            ("budgets.a.rate = '5/1h30m'", "budgets.a.rate = \"5/90m\""),
            (
                "route = [{ path_prefix = '/a', cache.ttl_max = '7d' }]",
                "route = [{ path_prefix = '/a', cache.ttl_max = '168h' }]",
            ),
        ] {
            assert_eq!(digest(other, ""), digest(plain, ""), "{other}");
            assert_ne!(digest(other, ""), digest("", ""), "{other}");
        }
    }

    #[test]
    fn durations_that_released_digests_have_as_written_keep_their_spelling() {
        for keys in ["portal = { host = 'portal.example', calls = 'DAYS' }", "cache.status_ttl.200 = 'DAYS'"]
        {
            assert_ne!(
                digest(&keys.replace("DAYS", "1d"), ""),
                digest(&keys.replace("DAYS", "24h"), ""),
                "{keys}"
            );
        }
    }

    #[test]
    fn price_may_be_a_number() {
        let numbers = "prices.large = { input = 0.15, output = 10 }";
        assert_eq!(digest("", numbers), digest("", "prices.large = { input = '0.15', output = '10' }"));
    }

    #[test]
    fn texts_that_look_like_such_values_stay_as_they_are() {
        let header = |value: &str| format!("headers.request.timeout = '{value}'");
        let rate = Source::new("a.toml", "budgets.a.rate = '5/7d'");
        let diagnostics = Diagnostics::new(&rate.name);
        assert!(!has_candidate(
            &toml_tree::parse(&Text::of(&rate, &diagnostics).unwrap(), &diagnostics).unwrap()
        ));
        assert_ne!(digest(&header("7d"), ""), digest(&header("168h"), ""));
    }
}
