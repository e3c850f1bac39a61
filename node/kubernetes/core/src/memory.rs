//! What one translation hands to the next: whose each host is, and which certificates the nodes have.
//!
//! The owners are also in the `metadata` of the tenants, from which a new leader recalls them. The deadlines are not, so
//! they begin anew. All times count from when the replica began to lead.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_policy::policy::ListenerName;
use serde_json::Value;

use crate::model::{Host, Table};

#[derive(Debug, Default)]
pub struct Memory {
    pub(crate) tenures: BTreeMap<Host, Tenure>,
    /// One for each tenant that nodes decrypt.
    pub(crate) uploads: BTreeMap<(Option<ListenerName>, Host), Upload>,
}

/// The namespaces that share a host, and the plan of its tenants. It is the same at all listeners.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) plan: String,
    /// The owner, and then its guests in the order of their arrival. A host with only redirects and challenges has none.
    pub(crate) members: Vec<Member>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) namespace: String,
    /// When it loses its place, if it has no rules for the host.
    pub(crate) deadline: Option<Duration>,
}

/// The certificate that the nodes have for a tenant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Upload {
    pub(crate) supplier: Supplier,
    /// When it is given up, if the supplier no longer offers one.
    pub(crate) deadline: Option<Duration>,
}

/// Whose Secret the certificate of a tenant comes from. Later variants are preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Supplier {
    Nobody,
    Guest,
    Owner,
}

impl Memory {
    /// Adds what a published document of the controller says. Those of 0.4.0 have only the plan.
    pub fn recall(&mut self, document: &Table) {
        let text = |key: &str, pointer: &str| {
            document
                .get(key)
                .and_then(|value| value.pointer(pointer))
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let host = Host::new(text("match", "/0/host"));
        let listener: Option<ListenerName> = text("listener", "").parse().ok();
        if text("mode", "") != "tls" {
            // The document does not say whether there is a certificate, and keeping none does no harm.
            self.uploads
                .insert((listener, host.clone()), Upload { supplier: Supplier::Owner, deadline: None });
        }
        let namespaces = text("metadata", "/namespaces").split_whitespace();
        let members = namespaces.map(|namespace| Member { namespace: namespace.to_owned(), deadline: None });
        self.tenures.insert(host, Tenure { plan: text("plan", "").to_owned(), members: members.collect() });
    }

    /// Returns when a translation of the same resources can have another result.
    pub fn next_deadline(&self) -> Option<Duration> {
        let members = self.tenures.values().flat_map(|tenure| &tenure.members);
        let of_uploads = self.uploads.values().filter_map(|upload| upload.deadline);
        members.filter_map(|member| member.deadline).chain(of_uploads).min()
    }

    pub(crate) fn owner(&self, host: &Host) -> Option<&str> {
        self.tenures.get(host)?.owner()
    }
}

impl Tenure {
    pub(crate) fn owner(&self) -> Option<&str> {
        self.namespaces().next()
    }

    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|member| member.namespace.as_str())
    }

    pub(crate) fn includes(&self, namespace: &str) -> bool {
        self.namespaces().any(|member| member == namespace)
    }

    /// Returns whether the owner has no rules for the host any more, but keeps it until a deadline.
    pub(crate) fn is_held(&self) -> bool {
        self.members.first().is_some_and(|owner| owner.deadline.is_some())
    }

    /// Returns `metadata.namespaces` of its tenants, with as many members as fit.
    pub(crate) fn metadata(&self) -> String {
        let mut bytes = 0;
        let fitting = self.namespaces().take_while(|namespace| {
            bytes += namespace.len() + 1;
            bytes <= METADATA_BYTES_MAX
        });
        fitting.collect::<Vec<_>>().join(" ")
    }
}

const METADATA_BYTES_MAX: usize = 512;
