//! What a translation has to say about a resource, before anything is published.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::ListenerName;

use crate::gateway_api::Reference;
use crate::model::{Host, Kind, Name, Source};

/// Identifies a resource.
pub type Key = (Kind, Name);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub(crate) source: Source,
    /// The generation of the resource that was translated.
    pub(crate) generation: Option<i64>,
    pub(crate) details: Details,
    /// The tenants that have its rules.
    pub(crate) tenants: BTreeSet<String>,
    /// Why some of its hosts do not get its rules.
    pub(crate) objection: Option<Objection>,
    pub(crate) notes: BTreeSet<Objection>,
    /// The Ingresses whose rules lead to it, if it is a canary.
    pub(crate) mains: BTreeSet<Key>,
    /// The listener whose addresses it gets, if it is an Ingress or a Gateway.
    pub(crate) listener: Option<ListenerName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Details {
    Ingress,
    Class(Verdict),
    Gateway { accepted: Verdict, listeners: Vec<ListenerReport> },
    Route(Vec<ParentReport>),
    Policy { ancestors: Vec<ParentReport>, routes: BTreeSet<Key> },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListenerReport {
    pub(crate) name: String,
    pub(crate) kinds: Vec<Kind>,
    pub(crate) attached_routes: usize,
    pub(crate) secrets: Vec<Name>,
    pub(crate) accepted: Verdict,
    pub(crate) resolved: Verdict,
    pub(crate) programmed: Verdict,
}

/// The conditions of a route or policy for one Gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ParentReport {
    pub(crate) reference: Reference,
    pub(crate) accepted: Verdict,
    pub(crate) resolved: Verdict,
    /// Why some rules are closed, while others are served.
    pub(crate) partly_invalid: Option<Objection>,
}

/// Whether a condition holds.
pub(crate) type Verdict = Result<(), Objection>;

/// The reason and message of a condition or an Event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Objection {
    pub reason: &'static str,
    pub message: String,
}

#[derive(Debug, Default)]
pub(crate) struct Reports(pub(crate) BTreeMap<Key, Report>);

impl Objection {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    pub(crate) fn unsupported(what: &str) -> Self {
        Self::new("UnsupportedValue", format!("{what} is not supported"))
    }
}

impl Report {
    /// Returns what its Events say.
    pub fn notes(&self) -> impl Iterator<Item = &Objection> {
        self.notes.iter()
    }
}

impl Source {
    pub fn key(&self) -> Key {
        (self.kind, self.name.clone())
    }
}

impl Reports {
    pub(crate) fn add(&mut self, source: Source, generation: Option<i64>, details: Details) {
        let (tenants, notes, mains) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        self.0.insert(
            source.key(),
            Report { source, generation, details, tenants, objection: None, notes, mains, listener: None },
        );
    }

    pub(crate) fn serve(&mut self, source: &Source, tenant: &str) {
        if let Some(report) = self.0.get_mut(&source.key()) {
            report.tenants.insert(tenant.to_owned());
        }
    }

    pub(crate) fn place(&mut self, source: &Source, listener: Option<ListenerName>) {
        if let Some(report) = self.0.get_mut(&source.key()) {
            report.listener = listener;
        }
    }

    pub(crate) fn add_main(&mut self, canary: &Source, main: Name) {
        if let Some(report) = self.0.get_mut(&canary.key()) {
            report.mains.insert((Kind::Ingress, main));
        }
    }

    pub(crate) fn refuse(&mut self, source: &Source, objection: Objection) {
        if let Some(report) = self.0.get_mut(&source.key()) {
            report.notes.insert(objection.clone());
            report.objection.get_or_insert(objection);
        }
    }

    /// Warns the resource that has won a conflict about its rival, if the two are in different namespaces.
    pub(crate) fn contest(&mut self, winner: &Source, rival: &Source, host: &Host) {
        if winner.namespace() != rival.namespace() {
            let message = format!("{rival} has a conflicting rule for {host}; ask its team to remove that");
            self.note(winner, Objection::new(CONTESTED, message));
        }
    }

    /// Appends a text to the notes that have this reason.
    pub(crate) fn amend(&mut self, source: &Source, reason: &str, text: &str) {
        let Some(report) = self.0.get_mut(&source.key()) else { return };
        for mut note in std::mem::take(&mut report.notes) {
            if note.reason == reason {
                note.message.push_str(text);
            }
            report.notes.insert(note);
        }
    }

    pub(crate) fn note(&mut self, source: &Source, note: Objection) {
        if let Some(report) = self.0.get_mut(&source.key()) {
            report.notes.insert(note);
        }
    }
}

/// The reason of a note that is about another resource, and costs this one nothing.
pub const CONTESTED: &str = "HostContested";
