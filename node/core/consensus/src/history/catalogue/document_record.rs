//! The record of one document: which of its versions are in force where, and which may replace them.

use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_routing::placement::PlacementOrder;
use minicbor::{Decode, Encode};

use super::failure::Failure;
use super::kept_text::Texts;
use super::text_index::TextIndex;
use crate::codec;
use crate::history::document_path::DocumentPath;
use crate::history::entry::Revision;
use crate::history::erasures::Erasure;
use crate::history::memo::Memory;
use crate::history::shared_document::SharedDocument;
use crate::history::signature::SignedDocument;
use crate::history::signer_rights::{RecordProblem, RejectedDocument, SignerRights};

/// All versions of a document that matter.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(in crate::history) struct DocumentRecord {
    #[cbor(n(0), with = "codec::text")]
    pub(in crate::history) path: DocumentPath,
    /// The index of the entry that modified this record last.
    #[n(1)]
    pub(super) modified: u64,
    /// The latest version that was signed, which need not have been in force.
    #[n(2)]
    pub(super) latest: u64,
    /// The version that is in force where no rollout applies. It can be a removal.
    #[n(3)]
    pub(in crate::history) active: Option<SharedDocument>,
    /// The version before the active one.
    #[n(4)]
    pub(in crate::history) previous: Option<SharedDocument>,
    /// The version that is being rolled out.
    #[n(5)]
    pub(in crate::history) candidate: Option<Box<Candidate>>,
    /// Versions that halted changes have left in force on some nodes. No node is in two of them.
    #[n(6)]
    kept: Vec<KeptVersion>,
    #[n(10)]
    pub(super) memory: Option<Box<Memory>>,
    /// The failure of the last staged change of a tenant.
    #[n(11)]
    pub(super) failure: Option<Box<Failure>>,
    /// The texts before the active one; `None` until the document changes.
    #[n(7)]
    pub(super) texts: Option<Box<Texts>>,
    /// The last erasure of a tenant with this id.
    #[n(8)]
    pub(super) erasure: Option<Box<Erasure>>,
    #[n(12)]
    pub(super) placement: Option<RecordedPlacement>,
}

/// The last order for a tenant with this id. It shares its memory with the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct RecordedPlacement(
    #[cbor(n(0), encode_with = "codec::text::encode", decode_with = "decode_order")]
    pub(super)  Arc<PlacementOrder>,
);

fn decode_order<C>(
    decoder: &mut minicbor::Decoder<'_>,
    context: &mut C,
) -> Result<Arc<PlacementOrder>, minicbor::decode::Error> {
    codec::text::decode(decoder, context).map(Arc::new)
}

/// A version that a halted change has left in force on some nodes, until a later change replaces it on all.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct KeptVersion {
    #[cbor(n(0), with = "codec::texts")]
    nodes: Vec<NodeName>,
    #[n(1)]
    document: SignedDocument,
}

/// A version that is being rolled out, and the one to return to.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(in crate::history) struct Candidate {
    /// The index of the change.
    #[n(0)]
    pub(in crate::history) change: u64,
    #[n(1)]
    pub(in crate::history) revision: Revision,
}

/// The versions of a document, for operators.
#[derive(Debug, Clone)]
pub struct DocumentVersions<'c> {
    pub path: &'c DocumentPath,
    /// The latest version that was signed.
    pub latest: u64,
    /// The version that is in force where no rollout applies; `None` until the first rollout has ended.
    pub active: Option<&'c SignedDocument>,
    /// The version before the active one.
    pub previous: Option<&'c SignedDocument>,
    /// The versions that are in force on some nodes only. The first one that names a node applies there.
    pub partial: Vec<PartialVersion<'c>>,
}

/// A version that is being rolled out, or that a halted change has left in force.
#[derive(Debug, Clone, Copy)]
pub struct PartialVersion<'c> {
    pub document: &'c SignedDocument,
    /// The nodes on which it is in force.
    pub nodes: &'c [NodeName],
    /// The change that rolls it out, unless that was halted.
    pub rolling: Option<u64>,
}

/// How a rollout ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The new version is in force everywhere.
    Accepted,
    /// The previous contents return everywhere.
    RolledBack,
    /// The new version stays on the nodes that use it.
    Kept,
}

impl DocumentRecord {
    /// Returns the record of a document without any version.
    pub(super) fn unpublished(path: DocumentPath) -> Self {
        let active = None;
        let previous = None;
        let candidate = None;
        Self {
            path,
            modified: 0,
            latest: 0,
            active,
            previous,
            candidate,
            kept: Vec::new(),
            memory: None,
            failure: None,
            texts: None,
            erasure: None,
            placement: None,
        }
    }

    /// Returns the record of a document with which a history begins.
    pub(super) fn first(document: SignedDocument, modified: u64) -> Self {
        let path = document.path.clone();
        let latest = document.version;
        Self { modified, latest, active: Some(document.into()), ..Self::unpublished(path) }
    }

    /// Returns the record after the entry at `index` has published a new version.
    pub(super) fn with(mut self, index: u64, revision: &Revision, immediate: bool) -> Self {
        if !immediate || revision.document.contents.is_none() {
            self.failure = None;
        }
        let latest = revision.fallback.version;
        if immediate {
            let active = Some(revision.document.clone().into());
            return Self { modified: index, latest, previous: self.active, active, kept: Vec::new(), ..self };
        }
        let candidate = Some(Box::new(Candidate { change: index, revision: revision.clone() }));
        Self { modified: index, latest, candidate, ..self }
    }

    /// Returns the record after the entry at `index` has replaced each of its [versions in force](Self::in_force).
    pub(super) fn amended(mut self, index: u64, revisions: &[Revision]) -> Self {
        let [first, .., last] = revisions else { return self };
        self.modified = index;
        self.latest = last.fallback.version;
        self.previous = self.active.replace(first.document.clone().into());
        if revisions.iter().all(|revision| revision.document.contents.is_none()) {
            return Self { candidate: None, kept: Vec::new(), failure: None, ..self };
        }
        for (kept, revision) in self.kept.iter_mut().zip(&revisions[1..]) {
            kept.document = revision.document.clone();
        }
        if let Some(candidate) = &mut self.candidate {
            candidate.revision = last.clone();
        }
        self
    }

    /// Returns the active version, those of halted changes, and the one that is being rolled out, in this order.
    pub(super) fn in_force(&self) -> impl Iterator<Item = Option<&SignedDocument>> {
        let candidate = self.candidate.iter().map(|candidate| &candidate.revision.document);
        let partial = self.kept.iter().map(|kept| &kept.document).chain(candidate);
        std::iter::once(self.active.as_deref()).chain(partial.map(Some))
    }

    /// Returns the record after a rollout has ended at the entry `index`. `nodes` are those that used the
    /// candidate.
    pub(super) fn settled(mut self, index: u64, nodes: &[NodeName], ending: Ending) -> Self {
        let Some(candidate) = self.candidate.take() else { return self };
        let Revision { document, fallback } = candidate.revision;
        self.modified = index;
        for kept in &mut self.kept {
            kept.nodes.retain(|node| ending != Ending::Accepted && !nodes.contains(node));
        }
        self.kept.retain(|kept| !kept.nodes.is_empty());
        match ending {
            Ending::Accepted => self.previous = self.active.replace(document.into()),
            Ending::RolledBack => self.active = Some(fallback.into()),
            Ending::Kept => self.kept.push(KeptVersion { nodes: nodes.to_vec(), document }),
        }
        self
    }

    /// Lets equal paths and texts share their memory.
    pub(super) fn deduplicate(&mut self) {
        if let Some(active) = self.active.as_ref().filter(|active| active.path == self.path) {
            self.path = active.path.clone();
        }
        let Some(texts) = &mut self.texts else { return };
        texts.earlier.shrink_to_fit();
        if let (Some(last), Some(previous)) = (texts.earlier.last_mut(), &self.previous)
            && last.contents == previous.contents
        {
            last.contents.clone_from(&previous.contents);
        }
    }

    /// Returns the index of the earlier texts that this record does not contain.
    pub(super) fn text_index(&self) -> Option<&TextIndex> {
        self.texts.as_ref()?.index.as_deref()
    }

    /// Returns the version that a halted change has left in force on `node`.
    pub(in crate::history) fn kept_on(&self, node: &NodeName) -> Option<&SignedDocument> {
        self.kept.iter().find(|kept| kept.nodes.contains(node)).map(|kept| &kept.document)
    }

    /// Returns all versions. `nodes` returns the nodes on which a change that is being rolled out is in force.
    pub(super) fn overview<'c>(&'c self, nodes: impl Fn(u64) -> &'c [NodeName]) -> DocumentVersions<'c> {
        let rolling = self.candidate.as_deref().into_iter().map(|Candidate { change, revision }| {
            PartialVersion { document: &revision.document, nodes: nodes(*change), rolling: Some(*change) }
        });
        let kept = self.kept.iter().map(|kept| PartialVersion {
            document: &kept.document,
            nodes: &kept.nodes,
            rolling: None,
        });
        DocumentVersions {
            path: &self.path,
            latest: self.latest,
            active: self.active.as_deref(),
            previous: self.previous.as_deref(),
            partial: rolling.chain(kept).collect(),
        }
    }

    /// Returns whether halted changes have left different versions in force.
    pub(in crate::history) fn is_mixed(&self) -> bool {
        !self.kept.is_empty()
    }

    /// Returns whether a version is in force on some nodes only.
    pub(super) fn is_partly_in_force(&self, version: u64) -> bool {
        let candidate = self.candidate.iter().map(|candidate| &candidate.revision.document);
        candidate.chain(self.kept.iter().map(|kept| &kept.document)).any(|signed| signed.version == version)
    }

    /// Returns all signed versions in this record.
    pub(super) fn versions(&self) -> impl Iterator<Item = &SignedDocument> {
        self.current_versions().chain(self.previous.as_deref())
    }

    /// Returns the versions that are in force somewhere, or may be soon.
    pub(super) fn current_versions(&self) -> impl Iterator<Item = &SignedDocument> {
        let candidate = self.candidate.iter().map(|candidate| &candidate.revision);
        let candidate = candidate.flat_map(|revision| [&revision.document, &revision.fallback]);
        self.active.as_deref().into_iter().chain(self.kept.iter().map(|kept| &kept.document)).chain(candidate)
    }

    /// Returns the version that the record puts into force, for a message about `problem`.
    pub(super) fn rejected(&self, problem: RecordProblem) -> RejectedDocument {
        let candidate = self.candidate.as_ref().map(|candidate| &candidate.revision.document);
        let version = candidate.or(self.active.as_deref()).map_or(self.latest, |signed| signed.version);
        RejectedDocument { path: self.path.clone(), version, problem }
    }

    /// Verifies a record that another node has sent. `known` is the record that it replaces.
    ///
    /// The signer of the version before the active one may have lost its rights since. This version is then
    /// forgotten.
    pub(super) fn verify(
        &mut self,
        known: Option<&Self>,
        rights: &SignerRights,
    ) -> Result<(), RecordProblem> {
        self.check_successor_of(known)?;
        let is_known =
            |signed: &SignedDocument| known.is_some_and(|known| known.versions().any(|old| old == signed));
        // A removal can outlive its signer, and has no effect on a node that does not have the document.
        let is_absent =
            known.is_none_or(|known| known.current_versions().all(|signed| signed.contents.is_none()));
        let is_void = |signed: &SignedDocument| is_absent && signed.contents.is_none();
        for signed in self.current_versions().filter(|signed| !is_known(signed) && !is_void(signed)) {
            rights.check(signed)?;
        }
        self.previous.take_if(|previous| !is_known(previous) && rights.check(previous).is_err());
        Ok(())
    }

    /// Checks that the record is consistent, that versions do not fall, and that no version has two contents.
    pub(super) fn check_successor_of(&self, known: Option<&Self>) -> Result<(), RecordProblem> {
        let path = &self.path;
        if self.versions().any(|signed| signed.path != *path || signed.version > self.latest) {
            return Err(RecordProblem::Inconsistent);
        }
        let Some(known) = known else { return Ok(()) };
        let version = |record: &Self| record.active.as_ref().map(|active| active.version);
        if self.latest < known.latest || version(self) < version(known) {
            return Err(RecordProblem::EarlierVersion);
        }
        let differs = |signed: &SignedDocument| {
            known.versions().any(|known| known.version == signed.version && known.contents != signed.contents)
        };
        if self.versions().any(differs) {
            return Err(RecordProblem::OtherContents);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
