//! `labels`: the names that the requests of a content rule have in metrics and in the access log.

use std::sync::Arc;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;

/// The labels of one request. Those that are not set are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels {
    namespace: Box<str>,
    ingress: Box<str>,
    route: Box<str>,
    service: Box<str>,
}

/// The key `labels`.
#[derive(Debug)]
pub struct RuleLabels {
    general: Arc<Labels>,
    by_pool: Vec<(Box<str>, Arc<Labels>)>,
}

impl Labels {
    /// Returns each name with its value, which needs no escapes.
    pub fn pairs(&self) -> [(&'static str, &str); 4] {
        [
            ("namespace", &*self.namespace),
            ("ingress", &*self.ingress),
            ("route", &*self.route),
            ("service", &*self.service),
        ]
    }
}

impl RuleLabels {
    pub(crate) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let table = Table::open(diagnostics, node, LabelKeys::KEYS)?;
        let general = Labels {
            namespace: LabelKeys::namespace(&table),
            ingress: LabelKeys::ingress(&table),
            route: LabelKeys::route(&table),
            service: LabelKeys::service(&table),
        };
        let services = table.entry("services").and_then(|entry| entries(diagnostics, &entry.node));
        let mut by_pool = Vec::new();
        for entry in at_most(diagnostics, services.unwrap_or_default(), POOLS_MAX, "pools") {
            let labels = Labels { service: value(diagnostics, &entry.node)?, ..general.clone() };
            by_pool.push((Box::from(entry.key.as_str()), Arc::new(labels)));
        }
        Some(Self { general: Arc::new(general), by_pool })
    }

    /// Returns the labels of a request that this node has sent to a pool, or to none.
    pub fn of_pool(&self, pool: Option<&str>) -> &Arc<Labels> {
        self.by_pool
            .iter()
            .find(|(name, _)| Some(&**name) == pool)
            .map_or(&self.general, |(_, labels)| labels)
    }
}

fn value(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if written.len() <= VALUE_BYTES_MAX && written.bytes().all(is_legal) {
        return Some(written.into());
    }
    diagnostics
        .error(node.location, format!("expected up to {VALUE_BYTES_MAX} letters, digits, `-`, `_` and `.`"));
    None
}

keys! {
    /// The keys of `labels`.
    pub(crate) struct LabelKeys;

    /// The namespace of the Ingress or route.
    fn namespace: Box<str> = string(value).or_default();
    /// The name of the Ingress.
    fn ingress: Box<str> = string(value).or_default();
    /// The name of the route.
    fn route: Box<str> = string(value).or_default();
    /// The name of the Service.
    fn service: Box<str> = string(value).or_default();
    /// Replaces `service` for some pools of a `split`.
    key services = map(POOLS_MAX, text());
}

const POOLS_MAX: usize = 16;
/// The longest name of a Kubernetes resource.
const VALUE_BYTES_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use crate::document::testing::gate;

    #[test]
    fn pool_can_have_its_own_service() {
        let gate = gate(
            "content = [{ pool = 'default', labels = { ingress = 'web', service = 'a', services.default = 'b' } }]",
        );
        let labels = gate.rules[0].labels.as_ref().unwrap();
        for (pool, service) in [(None, "a"), (Some("other"), "a"), (Some("default"), "b")] {
            assert_eq!(labels.of_pool(pool).pairs().map(|(_, value)| value), ["", "web", "", service]);
        }
    }
}
