//! What a node knows about the archived files of one store, and which of them it must fetch, write or delete.

use std::collections::BTreeMap;

use graticule_node_policy::policy::Digest;

use super::{FileId, MirroredFiles};

#[derive(Debug, Default)]
pub(super) struct Index {
    files: BTreeMap<FileId, FileState>,
    is_listed: bool,
    /// The digest of the documents at the last plan.
    documents: Option<Digest>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FileState {
    /// The digest of the archived file, if it has only one version or this node has merged them.
    pub(super) archived: Option<u64>,
    pub(super) stage: Stage,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Unread,
    /// The node could not use it, but may be able to with other documents.
    Declined,
    Held,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Merge,
    Delete,
}

impl Index {
    pub(super) const ACTIONS_MAX: usize = 4_096;

    pub(super) fn is_unread(&self, id: &FileId) -> bool {
        self.files.get(id).map_or(!self.is_listed, |file| file.stage == Stage::Unread)
    }

    pub(super) fn has(&self, id: &FileId, digest: u64) -> bool {
        self.files.get(id).is_some_and(|file| file.archived == Some(digest))
    }

    /// Takes the digests of all versions in the archive.
    pub(super) fn handle_listing(&mut self, listing: impl Iterator<Item = (FileId, u64)>) {
        let before = std::mem::take(&mut self.files);
        for (id, digest) in listing {
            let only = FileState { archived: Some(digest), stage: Stage::Unread };
            self.files.entry(id).and_modify(|file| file.archived = None).or_insert(only);
        }
        for (id, _) in before.into_iter().filter(|(_, file)| file.stage == Stage::Held) {
            self.files.entry(id).or_default().stage = Stage::Held;
        }
        self.is_listed = true;
    }

    /// Returns what to do next: this node's changes first, and then what it lacks. Files that the archive does not
    /// accept are left out, because they would crowd out the others in every round.
    pub(super) fn plan(
        &mut self,
        files: &dyn MirroredFiles,
        documents: Digest,
        mirrors_deletions: bool,
        is_accepted: impl Fn(&FileId) -> bool,
    ) -> Vec<(FileId, Action)> {
        let has_new_documents = self.documents.replace(documents) != Some(documents);
        let held = BTreeMap::from_iter(files.digests());
        for id in held.keys() {
            self.files.entry(id.clone()).or_default().stage = Stage::Held;
        }
        let mut actions = Vec::new();
        let mut fetches = Vec::new();
        self.files.retain(|id, file| {
            if has_new_documents && file.stage == Stage::Declined {
                file.stage = Stage::Unread;
            }
            match (held.get(id), file.stage) {
                (Some(digest), _) if file.archived != Some(*digest) && is_accepted(id) => {
                    // A write that fails may still have changed the archive.
                    file.archived = None;
                    actions.push((id.clone(), Action::Merge));
                }
                (None, Stage::Held) if mirrors_deletions => {
                    file.archived = None;
                    actions.push((id.clone(), Action::Delete));
                }
                (None, Stage::Held) => return false,
                (None, Stage::Unread) if fetches.len() < Self::ACTIONS_MAX && files.wants(id) => {
                    fetches.push((id.clone(), Action::Merge));
                }
                _ => {}
            }
            true
        });
        actions.extend(fetches);
        actions.truncate(Self::ACTIONS_MAX);
        actions
    }

    /// Takes the state of a file after an action; `None` if the archive no longer has the file.
    pub(super) fn handle_outcome(&mut self, id: FileId, outcome: Option<FileState>) {
        if let Some(FileState { archived, stage }) = outcome {
            let file = self.files.entry(id).or_default();
            file.archived = archived;
            // The next plan must notice a file that was dropped meanwhile.
            if file.stage != Stage::Held {
                file.stage = stage;
            }
        } else {
            self.files.remove(&id);
        }
    }
}
