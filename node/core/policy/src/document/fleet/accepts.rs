//! `accepts` of a provider or one of its models: what requests to it may contain.

use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;

use crate::policy::Accepts;

/// Keys that `owner` leaves out keep their `inherited` values.
pub(super) fn read(owner: &Table<'_>, inherited: Accepts) -> Accepts {
    let written = owner
        .entry("accepts")
        .and_then(|entry| Table::open(owner.diagnostics(), &entry.node, AcceptsKeys::KEYS));
    let Some(table) = written else { return inherited };
    let output_tokens_max = AcceptsKeys::output_tokens_max(&table);
    Accepts {
        output_tokens_max: output_tokens_max.or(inherited.output_tokens_max),
        attachment_urls: AcceptsKeys::attachment_urls(&table).unwrap_or(inherited.attachment_urls),
        cache_breakpoints: AcceptsKeys::cache_breakpoints(&table).unwrap_or(inherited.cache_breakpoints),
        cache_label: AcceptsKeys::cache_label(&table).unwrap_or(inherited.cache_label),
    }
}

keys! {
    /// The keys of `accepts`.
    pub(super) struct AcceptsKeys;

    /// The model's largest output limit.
    fn output_tokens_max: Option<u32> = integer(1..=u32::MAX).otherwise("learnt from its errors");
    /// Whether it fetches images and files from URLs.
    fn attachment_urls: Option<bool> =
        boolean().otherwise("true, except for Claude on Vertex AI and Bedrock");
    /// Whether a translation to Messages adds `cache_control`.
    fn cache_breakpoints: Option<bool> = boolean().otherwise("the provider's, or true");
    /// Whether prompts begin with a label that keeps tenants apart in the prompt cache.
    fn cache_label: Option<bool> = boolean().otherwise("the provider's, or true").since(8);
}
