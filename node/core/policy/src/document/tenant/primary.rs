//! Reads `[primary]`: the region that gets a tenant's writes.

use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::value_readers::parsed;

use super::content::RuleTable;
use super::pool::UNNAMED;
use crate::digest::Canonical;
use crate::policy::{PoolName, PrimaryRequests};

/// `[primary]` as it is written.
#[derive(Debug)]
pub(in crate::document) struct PrimaryDocument {
    pub(in crate::document) region: Located<RegionName>,
    pub(in crate::document) pool: Option<PoolName>,
    /// The shared pools that the tenant can move to.
    pub(in crate::document) cells: Vec<Located<PoolName>>,
    pub(in crate::document) requests: PrimaryRequests,
    pub(in crate::document) read_after_write: Duration,
}

/// `pools` are the named pools. If the document `is_part`, its plan or tenant may have the pool or the table, and its
/// plan the region.
pub(super) fn read(
    document: &Table<'_>,
    pools: &[&PoolName],
    rules: &[RuleTable<'_>],
    is_part: bool,
) -> Option<Box<PrimaryDocument>> {
    let diagnostics = document.diagnostics();
    let Some(entry) = document.entry("primary") else {
        if !is_part
            && let Some(entry) = rules.iter().find_map(|rule| rule.table.entry("primary"))
            && !entry.location.is_inherited()
        {
            let message = "`primary` has no effect, because the tenant has no primary region";
            diagnostics.warn(entry.location, message, "add `[primary]` with a `region`");
        }
        return None;
    };
    let table = Table::open(diagnostics, &entry.node, PrimaryKeys::KEYS)?;
    let cells = PrimaryKeys::cells(&table);
    let mut pools = pools.to_vec();
    for cell in &cells {
        if pools.contains(&&cell.value) {
            let message = format!("the tenant has another pool called `{}`", cell.value);
            diagnostics.error_with(cell.location, message, "name it once, here or in `named_pools`");
        }
        pools.push(&cell.value);
    }
    let pool = PrimaryKeys::pool(&table).filter(|pool| pool.value.as_str() != UNNAMED);
    if !is_part
        && let Some(pool) = &pool
        && !pools.contains(&&pool.value)
    {
        let names = [UNNAMED].into_iter().chain(pools.iter().map(|name| name.as_str()));
        diagnostics.unknown(pool.location, "pool", pool.value.as_str(), names);
    }
    let requests = PrimaryKeys::requests(&table);
    let read_after_write = PrimaryKeys::read_after_write(&table);
    if is_part && document.entry("plan").is_some() && table.entry("region").is_none() {
        return None;
    }
    let region = table.required("region", parsed)?;
    Some(Box::new(PrimaryDocument {
        region,
        pool: pool.map(|pool| pool.value),
        cells,
        requests,
        read_after_write,
    }))
}

impl PrimaryDocument {
    pub(in crate::document) fn pool_name(&self) -> &str {
        self.pool.as_ref().map_or(UNNAMED, PoolName::as_str)
    }

    pub(super) fn canonical(&self) -> Canonical {
        Canonical::default()
            .text(self.region.value.as_str())
            .text(self.pool_name())
            .list(self.cells.iter().map(|cell| Canonical::default().text(cell.value.as_str())))
            .text(self.requests.into_str())
            .number(self.read_after_write.as_millis() as u64)
    }
}

keys! {
    /// The keys of `[primary]`.
    pub(super) struct PrimaryKeys;

    /// The initial primary region. Required unless the plan has it.
    key region = text().optional().example("\"eu-central\"");
    /// The initial cell: one of `named_pools` or `cells`.
    fn pool: Option<Located<PoolName>> = parsed().located().implied("default");
    /// The shared pools that the tenant can move to.
    fn cells: Vec<Located<PoolName>> = list(64, parsed()).or_default();
    /// The requests that go to the primary.
    fn requests: PrimaryRequests = one_of(REQUESTS).or(PrimaryRequests::Writes);
    /// How long a client reads from the primary after a write.
    fn read_after_write: Duration = duration(Duration::ZERO..=hours(1)).or(seconds(5)).keep_spelling();
}

const REQUESTS: &[(&str, PrimaryRequests)] =
    &[("writes", PrimaryRequests::Writes), ("all", PrimaryRequests::All)];

#[cfg(test)]
mod tests {
    use crate::document::testing::{Example, assert_accepted, assert_rejected};

    #[test]
    fn rule_needs_no_pool_and_cell_needs_no_rule() {
        assert_accepted("primary.region = 'de'\ncontent = [{ path = '/graphql', primary = false }]");
        assert_accepted("primary.region = 'de'\nnamed_pools.cell2.de.backends = ['10.0.0.2:80']");
    }

    #[test]
    fn invalid_values_are_named() {
        assert_rejected("primary.requests = 'all'", "region");
        assert_rejected("primary.region = 'mars'", "mars");
        assert_rejected("primary = { region = 'de', pool = 'cell2' }", "cell2");
        assert_rejected("primary = { region = 'de', cells = ['b'] }", "unknown shared pool");
        assert_rejected("primary = { region = 'de', requests = 'reads' }", "reads");
        assert_rejected("primary = { region = 'de', read_after_write = '2h' }", "a duration");
    }

    #[test]
    fn primary_that_cannot_work_gets_a_warning() {
        let route = "route = [{ path_prefix = '/us', residency.allow = ['country:US'] }]";
        let cell = "primary.pool = 'b'\nnamed_pools.b.us.backends = ['10.0.0.2:80']";
        for (keys, warning) in [
            ("content = [{ path = '/a', primary = true }]".to_owned(), "has no effect"),
            (format!("primary.region = 'de'\n{route}"), "is not permitted for some paths or clients"),
            (format!("primary.region = 'de'\n{cell}"), "has no pool"),
        ] {
            assert!(Example::new(&keys).messages().contains(warning), "{keys}");
        }
    }
}
