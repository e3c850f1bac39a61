//! `allow` and `deny` in snippets, of which the first that matches a client decides.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::model::Table;

#[derive(Default)]
pub(super) struct AccessList {
    allowed: BTreeSet<IpNet>,
    denied: BTreeSet<IpNet>,
    /// Set by the first directive with `all`.
    allows_others: Option<bool>,
}

impl AccessList {
    /// Returns `None` for an invalid network, and for one that is denied with exceptions.
    pub(super) fn add(&mut self, is_allowed: bool, clients: &str) -> Option<()> {
        if clients == "all" || self.allows_others.is_some() {
            self.allows_others.get_or_insert(is_allowed);
            return Some(());
        }
        let address = clients.parse::<IpAddr>().ok().map(IpNet::from);
        let network = address.or(clients.parse::<IpNet>().ok())?.trunc();
        if is_allowed {
            self.allowed.insert(network);
        } else if self.allowed.iter().any(|allowed| allowed.contains(&network) || network.contains(allowed)) {
            return None;
        } else {
            self.denied.insert(network);
        }
        Some(())
    }

    pub(super) fn restricts(&self) -> bool {
        self.allows_others == Some(false) || !self.denied.is_empty()
    }

    /// Adds to `networks`. An earlier `allow` there has decided about all clients.
    pub(super) fn apply(&self, policies: &mut Table) {
        if !self.restricts()
            || policies.get("networks").is_some_and(|networks| networks.get("allow").is_some())
        {
            return;
        }
        let networks = policies.entry("networks").or_insert(Value::Null);
        if self.allows_others == Some(false) {
            let allowed: Vec<_> = self.allowed.iter().map(IpNet::to_string).collect();
            // Documents cannot deny all networks, but no client has this address.
            networks["allow"] = if allowed.is_empty() { json!(["0.0.0.0/32"]) } else { allowed.into() };
        }
        let earlier = networks["deny"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let denied: BTreeSet<_> =
            earlier.map(str::to_owned).chain(self.denied.iter().map(IpNet::to_string)).collect();
        if !denied.is_empty() {
            networks["deny"] = denied.into_iter().collect();
        }
    }
}
