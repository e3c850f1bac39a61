//! The JSON types for the history of documents. Keys and signatures are texts as in configuration files.

use std::collections::BTreeSet;

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::confirmation::UnconfirmedNode;

/// The response to `GET /v1/history`: the history of the fleet's documents, as the called node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// The index of the last entry that the node has applied; 0 if there is no history.
    pub index: u64,
    /// The name of the mesh that documents are signed for.
    pub mesh: String,
    /// How often the history was continued after the loss of its voters.
    #[serde(default)]
    pub recoveries: u64,
    /// The node that decides about changes, if there is a majority of voters.
    pub leader: Option<String>,
    /// The leader that other nodes follow, if the called node cannot reach it. `leader` is `null` then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_leader: Option<String>,
    /// The voters, by name.
    pub voters: Vec<String>,
    /// Whether the leader selects the voters. It is false if an operator has chosen them, or if the called node has
    /// `history.replace_voters = false`.
    #[serde(default)]
    pub automatic_voters: bool,
    /// Whether the called node can vote. A voter that has lost its disk is among `voters`, but cannot. It is `null` at
    /// nodes of release 0.5.0, and with `history.replace_voters = false`.
    #[serde(default)]
    pub has_vote: Option<bool>,
    /// The voters that do not respond to the leader.
    #[serde(default)]
    pub silent_voters: Vec<String>,
    /// The latest changes, the newest first.
    pub changes: Vec<HistoryChange>,
    /// The documents that the called node does not use because of their signatures.
    pub rejected: Vec<RejectedDocument>,
    /// The random number that identifies the history, in hexadecimal digits; empty if the node keeps none.
    #[serde(default)]
    pub id: String,
    /// When the last recovery was signed, in milliseconds since 1970.
    #[serde(default)]
    pub recovered_ms: Option<u64>,
    /// Whether an id that the history does not know may have had a tenant, because a backup lacked changes. Nodes of
    /// release 0.5.0 leave it out.
    #[serde(default)]
    pub may_lack_tenants: Option<bool>,
    /// Whether the leader has confirmed that this is its state, after all changes that it had received.
    #[serde(default)]
    pub confirmed: bool,
    /// The conflicts between nodes, which only an operator can resolve.
    #[serde(default)]
    pub conflicts: Vec<HistoryConflict>,
    /// The nodes that cannot save the history, and keep it in memory.
    #[serde(default)]
    pub failing_disks: Vec<String>,
    /// The nodes that have given up changes for a recovery, until the next change. Their logs name the changes.
    #[serde(default)]
    pub discarded_on: Vec<String>,
    /// The nodes that have announced other documents or changes than the called node has. After a change, all are
    /// listed for a moment.
    #[serde(default)]
    pub differing_nodes: Vec<String>,
}

/// The query of `GET /v1/history`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryQuery {
    /// Whether to wait until the leader has confirmed the state, and to fail if it does not.
    #[serde(default)]
    pub confirmed: bool,
}

/// A difference between the histories of nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryConflict {
    /// `other-history`, `fork`, `lost-changes`, `unverified-recovery` or `voters-behind`.
    pub kind: String,
    /// The nodes that are involved.
    pub nodes: Vec<String>,
    /// The ids of their histories.
    pub histories: Vec<String>,
    /// What has happened, and how to resolve it.
    pub detail: String,
}

/// A change of documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryChange {
    /// The number of the change.
    pub index: u64,
    /// When it was accepted, in milliseconds since 1970.
    pub accepted_ms: u64,
    /// Why it was made, in the author's words.
    pub note: String,
    /// `rolling`, `active`, `rolled-back` or `halted`.
    pub state: String,
    /// The reason if the rollout was halted or rolled back; otherwise the failures of a change that only permits less.
    pub reason: Option<String>,
    /// The number of requests that have used it during the rollout; without any, it is untested.
    pub requests: u64,
    /// The nodes on which it is in force, if these are not all. Empty if a later change has replaced it.
    pub nodes: Vec<String>,
    /// The documents.
    pub documents: Vec<ChangedDocument>,
    /// What it does, as `graticule plan` says it; empty if a node of release 0.2.0 has recorded it.
    #[serde(default)]
    pub summary: Vec<String>,
}

impl HistoryChange {
    /// Returns the names of the signers, separated by commas.
    pub fn signers(&self) -> String {
        let signers: BTreeSet<_> = self.documents.iter().map(|document| document.signer.as_str()).collect();
        signers.into_iter().collect::<Vec<_>>().join(", ")
    }

    /// Returns the first documents with their versions, and the number of the others.
    pub fn documents_shown(&self) -> String {
        let shown = |document: &ChangedDocument| {
            let removed = if document.removed { " removed" } else { "" };
            format!("{} v{}{removed}", document.path, document.version)
        };
        let mut documents: Vec<_> = self.documents.iter().take(DOCUMENTS_SHOWN).map(shown).collect();
        let more = self.documents.len().saturating_sub(DOCUMENTS_SHOWN);
        documents.extend((more > 0).then(|| format!("and {more} more")));
        documents.join(", ")
    }
}

/// A document of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedDocument {
    /// The path, such as `tenants/acme.toml`.
    pub path: String,
    /// The new version.
    pub version: u64,
    /// Whether the change removes the document.
    pub removed: bool,
    /// The name of the signer.
    pub signer: String,
}

/// A document that a node does not use because of its signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedDocument {
    /// The path.
    pub path: String,
    /// The version.
    pub version: u64,
    /// The reason.
    pub reason: String,
}

/// An element of `GET /v1/history/documents`: a document that was published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryDocument {
    /// The path, such as `tenants/acme.toml`.
    pub path: String,
    /// The latest version that was signed. The next one is higher by one.
    pub latest: u64,
    /// The version that is in force; 0 until the first rollout has ended.
    pub version: u64,
    /// Its text; `null` if it removes the document.
    pub text: Option<String>,
    /// The text before that; `null` if there was none.
    pub previous: Option<String>,
    /// The public key of the signer.
    pub key: String,
    /// The versions that are in force on some nodes only. The first one that names a node applies there.
    #[serde(default)]
    pub partial: Vec<PartialVersion>,
    /// The erased lives of a tenant's id, which no document may have again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased_lives: Vec<String>,
    /// The fingerprints of the API keys and passwords that were removed from a tenant or plan, which it cannot get again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_keys: Vec<u64>,
}

/// A version of a document that is being rolled out, or that a halted change has left in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartialVersion {
    /// The change that rolls it out; `null` if that was halted.
    pub rolling: Option<u64>,
    /// The version.
    pub version: u64,
    /// Its text; `null` if it removes the document.
    pub text: Option<String>,
    /// The nodes on which it is in force.
    pub nodes: Vec<String>,
}

/// The query of `GET /v1/history/texts`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TextsQuery {
    /// The path of the document; by default `fleet.toml`.
    pub path: Option<String>,
}

/// The query of `GET /v1/history/use`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UseQuery {
    /// The number of a change of a tenant; by default the latest change.
    pub change: Option<String>,
}

/// The texts that a document has had on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentTexts {
    /// The path, such as `tenants/acme.toml`.
    pub path: String,
    /// The texts, the newest first. Empty if it was never published, or if they were erased.
    pub texts: Vec<DocumentText>,
    /// A time before which all texts without `accepted_ms` were accepted, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undated_before_ms: Option<u64>,
}

/// One text of a document, or its removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentText {
    /// The version.
    pub version: u64,
    /// The text; `null` for a removal.
    pub text: Option<String>,
    /// The name of the signer.
    pub signer: String,
    /// The number of its change; `null` if that was forgotten before the document changed again.
    pub change: Option<u64>,
    /// When that change was accepted, in milliseconds since 1970.
    pub accepted_ms: Option<u64>,
    /// The note of that change. For the tenant API, it names the token.
    pub note: String,
}

/// The body of `POST /v1/history/recover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewRecovery {
    /// A document without text and with the path `recovery`, whose version is the new number of recoveries.
    #[serde(flatten)]
    pub proof: SignedDocument,
    /// The same with a text that identifies the recovery, and orders it among others.
    #[serde(default)]
    pub order: Option<SignedDocument>,
}

/// A signed version of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SignedDocument {
    /// The path, such as `tenants/acme.toml`.
    pub path: String,
    /// The version.
    pub version: u64,
    /// The text; `null` to remove the document.
    pub text: Option<String>,
    /// The public key of the signer.
    pub key: String,
    /// The signature in hexadecimal digits.
    pub signature: String,
}

/// The body of `POST /v1/history/found`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewHistory {
    /// The documents with which the history begins.
    pub documents: Vec<SignedDocument>,
}

/// The query of `POST /v1/history/changes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeQuery {
    /// Whether tenants may move to regions that cannot serve them, and lose a primary that has moved.
    #[serde(default)]
    pub force: bool,
}

/// The body of `POST /v1/history/changes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewChange {
    /// Why it is made.
    #[serde(default)]
    pub note: String,
    /// Whether it takes effect on all nodes at once, without a staged rollout.
    #[serde(default)]
    pub now: bool,
    /// The documents.
    pub revisions: Vec<NewRevision>,
}

/// A new version of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewRevision {
    /// The new version.
    pub document: SignedDocument,
    /// The version after it, with the previous contents, for the case that the rollout fails.
    pub fallback: SignedDocument,
}

/// The response to calls that change the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Committed {
    /// The index of the entry, which identifies a change.
    pub index: u64,
    /// The known nodes that have not confirmed that they use the history up to this entry, also dead ones. Missing with
    /// `no_wait`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_nodes: Option<Vec<UnconfirmedNode>>,
    /// The nodes that were not asked, because they have left in order. One that starts again while it is cut off goes
    /// on as before, so `require_all` fails until they are back or forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
    /// Why the archives of some regions have not confirmed the change, so that a restore may lack it. Missing if all have,
    /// and if the called node has no archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_archive: Option<String>,
    /// Whether some of `unconfirmed_nodes` have the documents, but lack the list of one of the query's `feeds`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_feeds: bool,
}

/// The query of `GET /v1/history/unconfirmed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedQuery {
    /// An entry that the called node waits for before it asks the others about all that it has.
    pub index: Option<u64>,
    /// The feeds whose lists each node must have too, separated by commas.
    pub feeds: Option<String>,
}

/// The query of `POST /v1/history/voters`. Exactly one parameter is needed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VoterQuery {
    /// The node that becomes a voter.
    #[schemars(with = "Option<String>")]
    pub add: Option<NodeName>,
    /// The voter that ceases to be one.
    #[schemars(with = "Option<String>")]
    pub remove: Option<NodeName>,
    /// Whether the leader selects the voters from now on. `add` and `remove` end that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto: bool,
}

/// The query of `POST /v1/history/halt`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HaltQuery {
    /// The number of the change.
    pub change: String,
}

const DOCUMENTS_SHOWN: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    fn document(path: &str, signer: &str) -> ChangedDocument {
        ChangedDocument { path: path.to_owned(), version: 2, removed: false, signer: signer.to_owned() }
    }

    fn change(documents: Vec<ChangedDocument>) -> HistoryChange {
        let note = String::new();
        let state = "active".to_owned();
        HistoryChange {
            summary: Vec::new(),
            index: 1,
            accepted_ms: 0,
            note,
            state,
            reason: None,
            requests: 0,
            nodes: Vec::new(),
            documents,
        }
    }

    #[test]
    fn each_signer_is_named_once() {
        let change = change(vec![document("a", "bob"), document("b", "alice"), document("c", "bob")]);
        assert_eq!(change.signers(), "alice, bob");
    }

    #[test]
    fn documents_after_the_third_are_only_counted() {
        let shown = |paths: &[&str]| {
            change(paths.iter().map(|path| document(path, "bob")).collect()).documents_shown()
        };
        assert_eq!(shown(&["a", "b", "c"]), "a v2, b v2, c v2");
        assert_eq!(shown(&["a", "b", "c", "d"]), "a v2, b v2, c v2, and 1 more");
    }

    #[test]
    fn removed_document_is_marked() {
        let removed = ChangedDocument { removed: true, ..document("a", "bob") };
        assert_eq!(change(vec![removed]).documents_shown(), "a v2 removed");
    }
}
