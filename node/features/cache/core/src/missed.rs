//! The table of purges that have not reached all nodes.
//!
//! The node that was asked to purge keeps such a purge, and its peers copy it. It stays until the absent nodes have received it,
//! or can no longer have the responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NODES_MAX, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_policy::policy::TenantId;

#[derive(Debug, Default)]
pub struct MissedPurges {
    records: Vec<MissedPurge>,
    /// The ids of the latest ones that this node has caught up on, because several peers have each of them.
    applied: VecDeque<u64>,
    version: u64,
}

/// One purge, with the nodes that have yet to apply it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissedPurge {
    /// Random, and the same on all nodes.
    pub id: u64,
    /// `None` stands for all tenants.
    pub tenant: Option<TenantId>,
    /// The text of a [`Purge`](crate::Purge).
    pub purge: Arc<str>,
    pub nodes: BTreeSet<NodeName>,
    /// When the responses have expired at those nodes anyway, so that the purge is no longer needed.
    pub expires: Moment,
}

impl MissedPurges {
    /// The longest text of a table.
    pub const BYTES_MAX: usize = 8 << 20;

    /// Returns the ids of the records that stand for the purge. Too many purges become one of everything.
    pub fn add(&mut self, mut new: MissedPurge, mut random: impl FnMut() -> u64) -> Vec<u64> {
        if self.get(new.id).is_some() {
            return Vec::new();
        }
        let mut counts = BTreeMap::<&NodeName, usize>::new();
        for record in self.records.iter().filter(|record| record.tenant == new.tenant) {
            for node in record.nodes.intersection(&new.nodes) {
                *counts.entry(node).or_default() += 1;
            }
        }
        let full = counts.into_iter().filter(|(_, count)| *count >= TENANT_PURGES_MAX);
        let full: BTreeSet<_> = full.map(|(node, _)| node.clone()).collect();
        new.nodes.retain(|node| !full.contains(node));
        let all = MissedPurge { id: random(), purge: ALL.into(), nodes: full, ..new.clone() };
        let mut ids = vec![new.id, all.id];
        self.insert(new);
        self.insert(all);
        while self.records.len() > 1 && (self.records.len() > RECORDS_MAX || self.pending() > PENDING_MAX) {
            let id = random();
            self.fold(id);
            ids.push(id);
        }
        ids.retain(|id| self.get(*id).is_some());
        ids
    }

    pub fn get(&self, id: u64) -> Option<&MissedPurge> {
        self.records.iter().find(|record| record.id == id)
    }

    pub fn records(&self) -> &[MissedPurge] {
        &self.records
    }

    /// Returns what `node` has missed, without the names of other nodes.
    pub fn of_node(&self, node: &NodeName) -> Vec<MissedPurge> {
        let own = |record: &MissedPurge| MissedPurge {
            id: record.id,
            tenant: record.tenant.clone(),
            purge: Arc::clone(&record.purge),
            nodes: [node.clone()].into(),
            expires: record.expires,
        };
        self.records.iter().filter(|record| record.nodes.contains(node)).map(own).collect()
    }

    /// Returns all nodes that have missed something.
    pub fn nodes(&self) -> Vec<NodeName> {
        let mut nodes = BTreeSet::new();
        nodes.extend(self.records.iter().flat_map(|record| &record.nodes));
        nodes.into_iter().cloned().collect()
    }

    /// Returns the number of purges, counted once for each node.
    pub fn pending(&self) -> usize {
        self.records.iter().map(|record| record.nodes.len()).sum()
    }

    /// Returns a number that grows with every change of the records.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Notes that `node` has the purges with these ids.
    pub fn settle(&mut self, node: &NodeName, ids: &BTreeSet<u64>) {
        for record in self.records.iter_mut().filter(|record| ids.contains(&record.id)) {
            self.version += u64::from(record.nodes.remove(node));
        }
        self.remove(|record| record.nodes.is_empty());
    }

    pub fn remove(&mut self, is_removed: impl Fn(&MissedPurge) -> bool) {
        let before = self.records.len();
        self.records.retain(|record| !is_removed(record));
        self.version += u64::from(self.records.len() < before);
    }

    /// Notes that this node applies a purge that it has missed. Returns `false` if it already has.
    pub fn begin_to_apply(&mut self, id: u64) -> bool {
        if self.applied.contains(&id) {
            return false;
        }
        if self.applied.len() >= APPLIED_MAX {
            self.applied.pop_front();
        }
        self.applied.push_back(id);
        true
    }

    /// A purge of everything replaces those before it.
    fn insert(&mut self, mut new: MissedPurge) {
        if new.nodes.is_empty() {
            return;
        }
        if &*new.purge == ALL {
            for record in &mut self.records {
                if (new.tenant.is_none() || record.tenant == new.tenant)
                    && !record.nodes.is_disjoint(&new.nodes)
                {
                    new.expires = new.expires.max(record.expires);
                    record.nodes.retain(|node| !new.nodes.contains(node));
                }
            }
            self.remove(|record| record.nodes.is_empty());
        }
        self.records.push(new);
        self.version += 1;
    }

    /// Replaces the records of the tenant that has the most by one, or those of all tenants if none has several.
    fn fold(&mut self, id: u64) {
        let mut counts = BTreeMap::<&TenantId, usize>::new();
        for tenant in self.records.iter().filter_map(|record| record.tenant.as_ref()) {
            *counts.entry(tenant).or_default() += 1;
        }
        let busiest = counts.into_iter().filter(|(_, count)| *count > 1).max_by_key(|(_, count)| *count);
        let tenant = busiest.map(|(tenant, _)| tenant.clone());
        let folded: Vec<_> =
            self.records.extract_if(.., |record| tenant.is_none() || record.tenant == tenant).collect();
        let mut all =
            MissedPurge { id, tenant, purge: ALL.into(), nodes: BTreeSet::new(), expires: Moment::default() };
        for record in folded {
            all.nodes.extend(record.nodes.into_iter().take(NODES_MAX - all.nodes.len()));
            all.expires = all.expires.max(record.expires);
        }
        self.insert(all);
    }
}

impl MissedPurge {
    /// Returns the text of the file and of the answers to peers. Each line has the id, the remaining seconds, the tenant
    /// or `*`, the purge and the nodes.
    pub fn write(records: &[Self], now: Moment) -> String {
        let mut text = format!("{HEADER}\n");
        for Self { id, tenant, purge, nodes, expires } in records {
            let tenant = tenant.as_ref().map_or("*", TenantId::as_str);
            let nodes = nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(",");
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{id:016x} {} {tenant} {purge} {nodes}", expires.since(now).as_secs() + 1);
        }
        text
    }

    /// Returns `None` unless the whole text is valid. Further words of a line are ignored.
    pub fn read(text: &str, now: Moment) -> Option<Vec<Self>> {
        let mut lines = text.lines();
        if lines.next() != Some(HEADER) {
            return None;
        }
        let records: Vec<_> =
            lines.by_ref().take(RECORDS_MAX).map(|line| Self::read_line(line, now)).collect::<Option<_>>()?;
        lines.next().is_none().then_some(records)
    }

    fn read_line(line: &str, now: Moment) -> Option<Self> {
        let mut words = line.split(' ');
        let id = u64::from_str_radix(words.next()?, 16).ok()?;
        let remaining = Duration::from_secs(words.next()?.parse().ok()?).min(REMAINING_MAX);
        let tenant = match words.next()? {
            "*" => None,
            tenant => Some(tenant.parse().ok()?),
        };
        let purge = words.next().filter(|purge| purge.len() <= PURGE_BYTES_MAX)?.into();
        let nodes =
            words.next()?.split(',').take(NODES_MAX).map(|node| node.parse().ok()).collect::<Option<_>>()?;
        Some(Self { id, tenant, purge, nodes, expires: now + remaining })
    }
}

const HEADER: &str = "graticule purges 1";
const ALL: &str = "all";
/// For each node.
const TENANT_PURGES_MAX: usize = 64;
/// So many purges of the greatest length fit into one answer between nodes.
const RECORDS_MAX: usize = 2_048;
const PURGE_BYTES_MAX: usize = 1_700;
const PENDING_MAX: usize = 32_768;
const APPLIED_MAX: usize = 2 * RECORDS_MAX;
/// Longer than any `ttl_max`.
const REMAINING_MAX: Duration = Duration::from_hours(366 * 24);

#[cfg(test)]
mod tests;
