//! The prices of one model of a provider.

use graticule_node_base::cost::{Cost, Prices, TierFactors};
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::parsed;

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Prices> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let input = table.required("input", decimal)?.value;
    if table.entry("output").is_none() {
        diagnostics.warn(
            node.location,
            "without `output`, responses cost nothing",
            "add its price, or `output = \"0\"` for embeddings",
        );
    }
    let output = table.or("output", Cost(0), decimal);
    let cache_write = table.or("cache_write", input, decimal);
    // Where writing costs more than other input, Anthropic's price for an hour is twice that of input.
    let usual_long =
        if cache_write > input { cache_write.max(Cost(input.0.saturating_mul(2))) } else { cache_write };
    Some(Prices {
        input,
        cached_input: table.or("cached_input", input, decimal),
        cache_write,
        cache_write_long: table.or("cache_write_long", usual_long, decimal),
        audio_input: table.or("audio_input", input, decimal),
        image_input: table.or("image_input", input, decimal),
        output,
        audio_output: table.or("audio_output", output, decimal),
        image_output: table.or("image_output", output, decimal),
        web_search: table.or("web_search", Cost(0), decimal),
        audio_minute: table.or("audio_minute", Cost(0), decimal),
        tiers: table.or("tiers", TierFactors::default(), tiers),
    })
}

fn tiers(diagnostics: &Diagnostics, node: &Node) -> Option<TierFactors> {
    let table = Table::open(diagnostics, node, TIER_KEYS)?;
    Some(TierFactors::new(|tier| table.optional(tier.name(), decimal).map(|at| at.value)))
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

const KEYS: &[Key] = &[
    key("input", "\"2.50\""),
    keys("cached_input cache_write cache_write_long audio_input image_input"),
    keys("output audio_output image_output web_search audio_minute tiers"),
];
const TIER_KEYS: &[Key] = &[keys("flex scale priority ultrafast")];
