//! Observes which documents the nodes of a fleet with a history use, and checks that they agree.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::{Policy, Tenant};
use tokio::sync::Mutex;
use tokio::time::sleep_until;

use super::RunContext;
use super::truth::DocumentChange;
use crate::judge::{Fate, Sample};
use crate::plan::FIRST_VERSION;
use crate::scenario::{DiskFate, Fault, Load, Rules, Scenario};

/// The documents of a fleet with a history.
#[derive(Default)]
pub(super) struct UsedDocuments {
    /// What each node used at the last look.
    by_node: RefCell<BTreeMap<String, Arc<Policy>>>,
    /// All signed versions, by tenant and version.
    versions: RefCell<BTreeMap<(String, u64), SignedVersion>>,
    /// Held by the operator who publishes documents. The next one waits until this rollout has ended.
    pub(super) operator: Mutex<()>,
    /// The number of publications whose rollout has not ended.
    pub(super) rolling: Cell<u32>,
    /// The tenants whose last change was halted without returning to the previous version.
    pub(super) halted: RefCell<BTreeSet<String>>,
}

/// A signed version of a tenant's document.
#[derive(Clone)]
pub(super) struct SignedVersion {
    pub(super) rules: Rules,
    /// Whether its backends exist.
    pub(super) works: bool,
    /// Whether it is rolled out in stages.
    pub(super) is_staged: bool,
    /// The first node that used it, and what this node has read.
    contents: Option<(String, String)>,
    /// The requests of clients at each edge that used it, and the failed ones among them.
    requests: BTreeMap<String, (u32, u32)>,
    /// When so many had failed that the fleet had to notice.
    noticeable: Option<Duration>,
}

impl UsedDocuments {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let documents = Self::default();
        for (tenant, rules) in &scenario.rules {
            documents.sign(tenant, FIRST_VERSION, SignedVersion::new(rules.clone(), true, false));
        }
        documents
    }

    /// Adds a version before a node can use it.
    pub(super) fn sign(&self, tenant: &str, version: u64, signed: SignedVersion) {
        self.versions.borrow_mut().entry((tenant.to_owned(), version)).or_insert(signed);
    }

    pub(super) fn version(&self, tenant: &str, version: u64) -> Option<SignedVersion> {
        self.versions.borrow().get(&(tenant.to_owned(), version)).cloned()
    }
}

impl SignedVersion {
    pub(super) fn new(rules: Rules, works: bool, is_staged: bool) -> Self {
        Self { rules, works, is_staged, contents: None, requests: BTreeMap::new(), noticeable: None }
    }

    /// Records what a node has read as this version. Returns the first node that used it if that one has
    /// read something else.
    fn conflicting_node(&mut self, node: &str, contents: &str) -> Option<&str> {
        let (first, text) = self.contents.get_or_insert_with(|| (node.to_owned(), contents.to_owned()));
        (text != contents).then_some(first.as_str())
    }

    /// Counts a request at an edge that uses this version.
    fn count(&mut self, sample: &Sample, now: Duration) {
        let (requests, failures) = self.requests.entry(sample.last_edge.clone()).or_default();
        *requests += 1;
        *failures += u32::from(is_failure_of_document(&sample.fate));
        if *failures >= FAILURES_MIN && *failures * FAILURE_SHARE >= *requests {
            self.noticeable.get_or_insert(now);
        }
    }
}

/// Checks the documents that nodes have begun to use since the last call.
pub(super) fn observe(context: &RunContext) {
    if context.scenario.fleet.history_voters == 0 {
        return;
    }
    for node in context.scenario.fleet.node_names() {
        let Some(policy) = context.driver.documents(&node) else { continue };
        let before = context.documents.by_node.borrow_mut().insert(node.clone(), Arc::clone(&policy));
        if before.as_ref().is_some_and(|before| Arc::ptr_eq(before, &policy)) {
            continue;
        }
        for tenant in &policy.tenants {
            let before = before.as_ref().and_then(|before| version_of(before, tenant.id.as_str()));
            Activation { node: &node, before, document: tenant }.check(context);
        }
    }
}

fn version_of(policy: &Policy, tenant: &str) -> Option<u64> {
    let tenant = policy.tenants.iter().find(|known| known.id.as_str() == tenant);
    tenant.map(|tenant| tenant.version.0)
}

/// The document of a tenant that a node uses after another version, or after a start.
struct Activation<'a> {
    node: &'a str,
    /// The previous version; `None` after a start.
    before: Option<u64>,
    document: &'a Tenant,
}

impl Activation<'_> {
    fn check(&self, context: &RunContext) {
        let Self { node, before, document } = *self;
        let tenant = document.id.as_str();
        let version = document.version.0;
        if before == Some(version) {
            return;
        }
        context.count_check();
        if before.is_some_and(|before| version < before) {
            let what = format!("{node} returned from version {before:?} of {tenant} to {version}");
            context.violation("versions-never-fall", Some(node), what);
        }
        let mut versions = context.documents.versions.borrow_mut();
        let Some(signed) = versions.get_mut(&(tenant.to_owned(), version)) else {
            let what = format!("{node} uses version {version} of {tenant}, which was never signed");
            return context.violation("one-text-per-version", Some(node), what);
        };
        self.check_contents(context, signed);
        self.record(context, signed);
    }

    fn check_contents(&self, context: &RunContext, signed: &mut SignedVersion) {
        let Self { node, document, .. } = *self;
        let Some(first) = signed.conflicting_node(node, &format!("{document:?}")) else { return };
        let tenant = document.id.as_str();
        let version = document.version.0;
        let what = format!("{node} and {first} have different documents as version {version} of {tenant}");
        context.violation("one-text-per-version", Some(node), what);
    }

    /// Adds the change to the trace and the ground truth, which begins with the first version.
    fn record(&self, context: &RunContext, signed: &SignedVersion) {
        let node = self.node;
        let tenant = self.document.id.as_str();
        let version = self.document.version.0;
        if self.before.is_none() && version == FIRST_VERSION {
            return;
        }
        context.recorder.note("document", node, format!("uses version {version} of {tenant}"));
        let change = DocumentChange { node, tenant, version, rules: &signed.rules, at: context.now() };
        context.truth.borrow_mut().document_changed(&change, signed.works);
    }
}

/// Forgets what a node used, because its disk is lost.
pub(super) fn forget(context: &RunContext, node: &str) {
    context.documents.by_node.borrow_mut().remove(node);
}

/// Counts the requests of clients at edges that use a document without backends.
pub(super) fn count_failure(context: &RunContext, sample: &Sample, load: &Load) {
    let by_node = context.documents.by_node.borrow();
    let Some(version) = by_node.get(&sample.last_edge).and_then(|policy| version_of(policy, &load.tenant))
    else {
        return;
    };
    let mut versions = context.documents.versions.borrow_mut();
    if let Some(signed) = versions.get_mut(&(load.tenant.clone(), version)).filter(|signed| !signed.works) {
        signed.count(sample, context.now());
    }
}

/// Returns whether a request has failed in a way that a document can cause.
fn is_failure_of_document(fate: &Fate) -> bool {
    match fate {
        Fate::Answered { status, .. } => *status >= 500,
        Fate::Refused { status, reason } => *status >= 500 && !EXCUSED.contains(&&**reason),
        Fate::NoAnswer => false,
    }
}

/// Checks that no node uses a document that does not work, once its failures must have been noticed. Under
/// other faults, the leader may not learn of them in time.
pub(super) fn check_withdrawal(context: &RunContext) {
    let now = context.now();
    let quiet = context.truth.borrow().last_changes() == (None, None);
    let mut versions = context.documents.versions.borrow_mut();
    let late = versions.iter_mut().filter(|(_, signed)| {
        signed.is_staged && signed.noticeable.is_some_and(|noticeable| now > noticeable + WITHDRAWN_WITHIN)
    });
    for ((tenant, version), signed) in late {
        // Reports it once.
        signed.noticeable = None;
        signed.is_staged = false;
        let by_node = context.documents.by_node.borrow();
        let users = by_node.iter().filter(|(_, policy)| version_of(policy, tenant) == Some(*version));
        let users: Vec<_> = users.map(|(node, _)| node.as_str()).collect();
        if quiet && !users.is_empty() {
            let what = format!(
                "version {version} of {tenant} has no backends, and {WITHDRAWN_WITHIN:?} after requests failed it is still in use on {}",
                users.join(", ")
            );
            context.violation("broken-documents-are-withdrawn", None, what);
        }
    }
}

/// Returns whether most voters keep their disks. Otherwise, only an operator can continue the history.
fn keeps_majority(scenario: &Scenario) -> bool {
    let loses_disk = |voter: &String| {
        let mut faults = scenario.faults.iter().map(|timed| &timed.fault);
        faults.any(
            |fault| matches!(fault, Fault::Crash { nodes, disk: DiskFate::Lost } if nodes.contains(voter)),
        )
    };
    2 * scenario.fleet.voters().filter(loses_disk).count() < scenario.fleet.voters().count()
}

/// Checks once that all rollouts have ended and all healthy nodes use the same documents, or never if the
/// scenario ends earlier.
pub(super) async fn check(context: Rc<RunContext>) {
    let scenario = &context.scenario;
    if scenario.fleet.history_voters == 0 {
        return;
    }
    sleep_until(context.zero + scenario.documents_settled()).await;
    if context.truth.borrow().is_any_link_affected() {
        return;
    }
    context.count_check();
    if context.documents.rolling.get() > 0 && keeps_majority(scenario) {
        context.violation("rollouts-end", None, "a published document is still being rolled out".to_owned());
    }
    check_equality(&context);
}

/// Checks that all healthy nodes use the same documents, except those of halted changes.
fn check_equality(context: &RunContext) {
    let halted = context.documents.halted.borrow();
    let mut first = None;
    for node in context.scenario.fleet.node_names() {
        let is_well = context.truth.borrow().is_node_healthy(&node);
        let Some(policy) = context.driver.documents(&node).filter(|_| is_well) else { continue };
        let tenants = policy.tenants.iter().filter(|tenant| !halted.contains(tenant.id.as_str()));
        let versions: Vec<_> = tenants.map(|tenant| (tenant.id.to_string(), tenant.version.0)).collect();
        let documents = (versions, halted.is_empty().then_some(policy.digest));
        let Some((other, expected)) = &first else {
            first = Some((node, documents));
            continue;
        };
        if *expected != documents {
            let what = format!("{node} uses {documents:?}, and {other} uses {expected:?}");
            context.violation("documents-converge", Some(&node), what);
        }
    }
}

/// Reasons of refusals that no document causes.
const EXCUSED: [&str; 3] = ["policy-skew", "draining", "overloaded"];
/// The number of failed requests at one node that the fleet must notice, if they are at least one of
/// [`FAILURE_SHARE`].
const FAILURES_MIN: u32 = 5;
const FAILURE_SHARE: u32 = 10;
/// How soon after that no node uses the document any more.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
