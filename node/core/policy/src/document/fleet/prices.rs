//! The prices of one model of a provider.

use graticule_node_base::cost::{Cost, Prices, TierFactors};
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::parsed;

/// `target` is `PROVIDER/MODEL`.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node, target: &str) -> Option<Prices> {
    let table = Table::open(diagnostics, node, PriceKeys::KEYS)?;
    let input = table.required("input", |_, node| price(diagnostics, node, "input", target))?.value;
    let price_or =
        |key: &str, default: Cost| table.or(key, default, |_, node| price(diagnostics, node, key, target));
    if table.entry("output").is_none() {
        diagnostics.warn(
            node.location,
            "without `output`, responses cost nothing",
            "add its price, or `output = \"0\"` for embeddings",
        );
    }
    let output = price_or("output", Cost(0));
    let cache_write = price_or("cache_write", input);
    // Where writing costs more than other input, Anthropic's price for an hour is twice that of input.
    let usual_long =
        if cache_write > input { cache_write.max(Cost(input.0.saturating_mul(2))) } else { cache_write };
    Some(Prices {
        input,
        cached_input: price_or("cached_input", input),
        cache_write,
        cache_write_long: price_or("cache_write_long", usual_long),
        audio_input: price_or("audio_input", input),
        image_input: price_or("image_input", input),
        output,
        audio_output: price_or("audio_output", output),
        image_output: price_or("image_output", output),
        web_search: price_or("web_search", Cost(0)),
        audio_minute: PriceKeys::audio_minute(&table),
        tiers: PriceKeys::tiers(&table),
    })
}

/// Reads the price of many tokens or searches. Price lists often have that of one, with which a quota would never end.
fn price(diagnostics: &Diagnostics, node: &Node, key: &str, target: &str) -> Option<Cost> {
    let price = decimal(diagnostics, node)?;
    let (min, unit, count) = match key {
        "web_search" => (SEARCH_PRICE_MIN, "search", 1_000),
        "cached_input" => (CACHED_PRICE_MIN, "token", 1_000_000),
        _ => (TOKEN_PRICE_MIN, "token", 1_000_000),
    };
    if price > Cost(0) && price < min {
        let meant = Cost(price.0 * count);
        diagnostics.hazard(
            node.location,
            format!("`{key}` of `{target}` looks like the price of one {unit}, but is charged for {count}"),
            format!("write \"{meant}\"; if it is really so low, state all prices and quotas in a smaller unit, such as cents"),
        );
    }
    Some(price)
}

fn tiers(diagnostics: &Diagnostics, node: &Node) -> Option<TierFactors> {
    let table = Table::open(diagnostics, node, TierKeys::KEYS)?;
    Some(TierFactors::new(|tier| table.optional(tier.into_str(), decimal).map(|at| at.value)))
}

/// Reads a number, or a string with one.
fn decimal(diagnostics: &Diagnostics, node: &Node) -> Option<Cost> {
    let Some(number) = node.as_number() else { return parsed(diagnostics, node) };
    number
        .to_string()
        .parse::<Cost>()
        .map_err(|error| diagnostics.error(node.location, error.to_string()))
        .ok()
}

keys! {
    /// The keys of prices.
    pub(super) struct PriceKeys;

    /// The price of a million prompt tokens.
    key input = decimal_number().required("\"2.50\"");
    /// The price of tokens read from the provider's cache.
    key cached_input = decimal_number().otherwise("`input`");
    /// The price of tokens written to that cache.
    key cache_write = decimal_number().otherwise("`input`");
    /// The price of writes that are kept for an hour.
    key cache_write_long = decimal_number().otherwise("derived from `cache_write`");
    /// The price of audio tokens in the prompt.
    key audio_input = decimal_number().otherwise("`input`");
    /// The price of image tokens in the prompt.
    key image_input = decimal_number().otherwise("`input`");
    /// The price of a million output tokens.
    key output = decimal_number().optional().implied("0");
    /// The price of audio tokens in the output.
    key audio_output = decimal_number().otherwise("`output`");
    /// The price of image tokens in the output.
    key image_output = decimal_number().otherwise("`output`");
    /// The price of a thousand hosted web searches.
    key web_search = decimal_number().optional().implied("0");
    /// The price of a minute of a recording.
    fn audio_minute: Cost = custom(decimal, decimal_number).or(Cost(0)).implied("0");
    /// Multipliers of all token prices, by service tier.
    fn tiers: TierFactors = custom(tiers, || table(TierKeys::KEYS)).or_default();
}

keys! {
    /// The keys of `tiers`.
    struct TierKeys;

    /// The multiplier for `flex`.
    key flex = decimal_number();
    /// The multiplier for `scale`.
    key scale = decimal_number();
    /// The multiplier for `priority` and `fast`.
    key priority = decimal_number();
    /// The multiplier for `ultrafast`.
    key ultrafast = decimal_number();
}

/// 0.001. In dollars or euros, no model costs so much for one token, or so little for a million.
const TOKEN_PRICE_MIN: Cost = Cost(1_000_000);
/// 0.0001, because reading from a cache can cost less than a tenth of other input.
const CACHED_PRICE_MIN: Cost = Cost(100_000);
/// 0.1, for a thousand searches.
const SEARCH_PRICE_MIN: Cost = Cost(100_000_000);
