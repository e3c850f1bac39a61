//! Removes what the catalogue has of an erased tenant, and remembers the erasure in the record of its document.
//!
//! Earlier releases erase only texts and summaries, and drop the erasure from the records that they pass on. So it is
//! also derived from the notes of changes, and everything else is removed wherever records arrive.

use std::collections::BTreeSet;

use graticule_node_policy::document::written_life;
use graticule_node_policy::policy::Life;

use super::Catalogue;
use super::change_record::{ChangeRecord, ChangeState, ChangedDocument};
use super::document_record::DocumentRecord;
use super::kept_text::TextOrigin;
use super::record::{Record, RecordKey};
use super::text_index::{TextIndex, named_files};
use crate::history::document_path::{DocumentKind, DocumentPath};
use crate::history::erasures::{Erasure, Erasures};

impl Catalogue {
    pub fn erasures(&self) -> &Erasures {
        &self.erasures
    }

    /// Returns whether an erasure of a removed tenant would erase anything that the last one has not.
    pub fn has_erasable_data(&self, path: &DocumentPath) -> bool {
        let Some(record) = self.document(path) else { return false };
        let Some(erasure) = &record.erasure else { return true };
        record.active.as_ref().is_some_and(|active| active.version > erasure.version)
            || self.remaining_files(erasure).count() < erasure.files.len()
    }

    /// Returns the files that only an erased tenant has named, and that are still published.
    pub fn remaining_files<'e>(&self, erasure: &'e Erasure) -> impl Iterator<Item = &'e str> {
        let is_published = |file: &&str| file.parse().is_ok_and(|path| self.active(&path).is_some());
        erasure.files.iter().map(String::as_str).filter(is_published)
    }

    /// Returns whether a tenant in force may have predecessors that the last erasure has not covered.
    pub fn has_erasable_predecessors(&self, path: &DocumentPath) -> bool {
        let Some(record) = self.document(path) else { return false };
        let Some(version) = last_version_of_predecessors(record) else { return false };
        // Each change takes two versions, so no tenant fits into a smaller gap.
        record.erasure.as_ref().is_none_or(|erasure| {
            version > erasure.version.saturating_add(2)
                || self.remaining_files(erasure).count() < erasure.files.len()
        })
    }

    /// Erases what the last change of a record asks for with its note, if anything.
    pub(super) fn erase_as_noted(&mut self, record: &mut DocumentRecord, origin: &TextOrigin) {
        let is_removed_again =
            record.active.iter().chain(&record.previous).all(|signed| signed.contents.is_none());
        if is_removed_again && origin.note.starts_with(Self::ERASURE_NOTE) {
            let version = record.active.as_ref().map_or(0, |active| active.version);
            self.erase_until(record, version, origin);
            record.memory = None;
            record.placement = None;
        } else if origin.note.starts_with(Self::PREDECESSORS_NOTE)
            && let Some(version) = last_version_of_predecessors(record)
        {
            self.erase_until(record, version, origin);
            record.previous.take_if(|previous| previous.version <= version);
            let kept: Vec<_> = lives(record).map(|(_, life)| life.unwrap_or_default()).collect();
            record.placement.take_if(|placement| !kept.contains(&placement.0.life));
        }
    }

    /// Drops the texts of a document up to `version`. For a tenant, records the erasure, and erases the files that only
    /// these texts name.
    fn erase_until(&mut self, record: &mut DocumentRecord, version: u64, origin: &TextOrigin) {
        let mut files = if record.path.is_tenant() { self.own_files(record) } else { BTreeSet::new() };
        let lives = Some(erased_lives(record, version));
        if let Some(texts) = &mut record.texts {
            let later = texts.sizes().filter(|(kept, _)| *kept > version).count();
            texts.trim(later, usize::MAX);
        }
        if !record.path.is_tenant() {
            return;
        }
        record.failure.take_if(|failure| failure.version <= version);
        if let Some(memory) = &mut record.memory {
            memory.erase_names(version);
        }
        self.erase_summaries(&record.path, version);
        spare_files_of(record, &mut files);
        files.retain(|file| !self.erase_earlier_texts(file));
        let files = files.iter().map(ToString::to_string).collect();
        let erasure = erasure(origin.change, origin.accepted_ms, version);
        record.erasure = Some(Box::new(Erasure { files, lives, last_entry: self.index, ..erasure }));
    }

    /// Gives a record that is about to be inserted the last erasure that is known, and notes the lives since then.
    pub(super) fn track_erasure(&mut self, record: &mut DocumentRecord) {
        let Some(id) = record.path.tenant_id() else { return };
        // A recovery can go back to the time before an erasure.
        let known = self.erasures.get(id).filter(|known| known.version <= record.latest).cloned();
        let candidates = [last_change_as_erasure(record), known, record.erasure.as_deref().cloned()];
        let last =
            candidates.into_iter().flatten().max_by_key(|erasure| (erasure.change, erasure.last_entry));
        let Some(last) = last else { return self.erasures.remove(id) };
        let lives =
            lives(record).filter(|(version, _)| *version > last.version).map(|(_, life)| life).collect();
        self.erasures.set(id, last.clone(), lives);
        record.erasure = Some(Box::new(last));
    }

    /// Notes that the current entry has data of an erased tenant.
    pub(super) fn note_late_entry(&mut self, id: &str) {
        let record = id.parse().ok().and_then(|id| self.document(&DocumentPath::tenant(&id)));
        let Some(mut record) = record.cloned() else { return };
        if let Some(erasure) = &mut record.erasure {
            erasure.last_entry = self.index;
        }
        self.put_document(record);
    }

    /// Removes the data of erased tenants from records that another node or release has written. `digest` is that of
    /// the erasures before these arrived.
    pub(super) fn erase_in_copies(&mut self, digest: u64) {
        let noted = self.changes().filter(|change| {
            change.note.starts_with(Self::ERASURE_NOTE) && change.state == ChangeState::Active
        });
        let unknown: Vec<_> = noted.flat_map(|change| self.records_without_erasure(change)).collect();
        for record in unknown {
            self.put_document(record);
        }
        if self.erasures.digest() != digest {
            self.erase_traces();
        } else if !self.erasures.is_empty() {
            let changed = self.unsaved.range(RecordKey::Counts(0)..=RecordKey::Counts(u16::MAX));
            self.erase_counts(changed.cloned().collect());
        }
    }

    /// Removes the counts of all erased tenants, and the words about their changes.
    pub(super) fn erase_traces(&mut self) {
        let counts = self.records.range(RecordKey::Counts(0)..=RecordKey::Counts(u16::MAX));
        self.erase_counts(counts.map(|(key, _)| key.clone()).collect());
        for change in self.changes().filter_map(|change| self.without_words(change)).collect::<Vec<_>>() {
            self.put_change(change);
        }
    }

    fn erase_counts(&mut self, shards: Vec<RecordKey>) {
        for key in shards {
            let Some(Record::Counts { shard, counts, .. }) = self.records.get(&key).map(AsRef::as_ref) else {
                continue;
            };
            let kept = counts.iter().filter(|count| !self.erasures.covers_count(&count.key.name));
            if kept.clone().count() < counts.len() {
                let record =
                    Record::Counts { modified: self.index, shard: *shard, counts: kept.cloned().collect() };
                self.put(record);
            }
        }
    }

    /// Returns a change without the note and the reason that may quote an erased tenant, if it still has these.
    fn without_words(&self, change: &ChangeRecord) -> Option<ChangeRecord> {
        let is_erased = |changed: &ChangedDocument| {
            let erasure = changed.path.tenant_id().and_then(|id| self.erasures.get(id));
            erasure.is_some_and(|erasure| erasure.change > change.index && changed.version <= erasure.version)
        };
        if change.state.is_rolling() || !change.documents.iter().any(is_erased) {
            return None;
        }
        let mut erased = ChangeRecord { failures: None, ..change.clone() };
        if change.documents.iter().all(|changed| is_erased(changed) || changed.path.is_file()) {
            erased.note.clear();
        }
        if let ChangeState::RolledBack { reason } | ChangeState::Halted { reason, .. } = &mut erased.state {
            ERASED_REASON.clone_into(reason);
        }
        (erased != *change).then_some(ChangeRecord { modified: self.index, ..erased })
    }

    /// Returns the records of the tenants that a change has erased without a trace in them, with that erasure.
    fn records_without_erasure<'c>(
        &'c self,
        change: &'c ChangeRecord,
    ) -> impl Iterator<Item = DocumentRecord> {
        change.documents.iter().filter(|changed| changed.is_removed).filter_map(move |changed| {
            let known = self.erasures.get(changed.path.tenant_id()?);
            let record = self.document(&changed.path)?;
            let is_unknown = known.is_none_or(|known| known.change < change.index)
                && text_versions(record).all(|version| version > changed.version);
            is_unknown.then(|| {
                let mut record = record.clone();
                record.erasure = Some(Box::new(erasure(change.index, change.accepted_ms, changed.version)));
                record
            })
        })
    }

    /// Returns the files that the texts of a tenant or its last erasure name, and no text of another document does.
    fn own_files(&self, tenant: &DocumentRecord) -> BTreeSet<DocumentPath> {
        let resident = contents(tenant).map(|(_, text)| text);
        let archived = tenant.text_index().into_iter().flat_map(TextIndex::named_files).map(str::to_owned);
        let named = resident.flat_map(|text| named_files(&tenant.path, text)).chain(archived);
        let named = named.chain(tenant.erasure.iter().flat_map(|erasure| erasure.files.clone()));
        let mut files: BTreeSet<_> =
            named.filter_map(|file| file.parse().ok()).filter(DocumentPath::is_file).collect();
        // Searching is much faster than reading all documents, and errs on the side of keeping a file.
        let others = self.documents().filter(|other| other.path != tenant.path && !other.path.is_file());
        for other in others {
            if files.is_empty() {
                break;
            }
            spare_files_of(other, &mut files);
        }
        // Its uploads are its own, whichever texts are kept, and whoever else mentions them.
        if let DocumentKind::Tenant(id) = tenant.path.kind() {
            files.extend(self.upload_records(&id).into_iter().map(|upload| upload.path.clone()));
        }
        files
    }

    /// Drops all texts of a file that are not in force. Returns whether none remains.
    fn erase_earlier_texts(&mut self, path: &DocumentPath) -> bool {
        let Some(mut record) = self.document(path).cloned() else { return true };
        record.previous = None;
        record.modified = self.index;
        if let Some(texts) = &mut record.texts {
            texts.clear();
            texts.origin.note.clear();
        }
        let is_gone = contents(&record).next().is_none();
        self.put_document(record);
        is_gone
    }
}

fn erasure(change: u64, accepted_ms: u64, version: u64) -> Erasure {
    Erasure { change, accepted_ms, version, last_entry: change, files: Vec::new(), lives: None }
}

/// Returns the version before the texts of the tenant in force begin; `None` unless that names its life, which alone
/// tells its data from that of its predecessors.
fn last_version_of_predecessors(record: &DocumentRecord) -> Option<u64> {
    if !record.path.is_tenant() || record.in_force().count() > 1 {
        return None;
    }
    let own = written_life(&String::from_utf8_lossy(record.active.as_ref()?.contents.as_ref()?))?;
    let others = lives(record).filter(|(_, life)| life.clone().unwrap_or_default() != own);
    let last_other = others.map(|(version, _)| version).max();
    text_versions(record).filter(|version| Some(*version) > last_other).min()?.checked_sub(1)
}

/// Returns the names of the lives that are erased once the texts up to `version` are.
fn erased_lives(record: &DocumentRecord, version: u64) -> Vec<String> {
    let mut names = record.erasure.as_ref().and_then(|erasure| erasure.lives.clone()).unwrap_or_default();
    // The index has only the last version of each life, and nodes differ in which texts they have indexed.
    let mut ended: BTreeSet<_> = lives(record).map(|(_, life)| life).collect();
    for (_, life) in lives(record).filter(|(last, _)| *last > version) {
        ended.remove(&life);
    }
    names.extend(ended.iter().flatten().filter_map(Life::name).map(str::to_owned));
    names.split_off(names.len().saturating_sub(LIVES_MAX))
}

/// Returns versions of a record with the lives that they name. The last version of each life is among them.
fn lives(record: &DocumentRecord) -> impl Iterator<Item = (u64, Option<Life>)> {
    let resident =
        contents(record).map(|(version, text)| (version, written_life(&String::from_utf8_lossy(text))));
    resident.chain(record.text_index().into_iter().flat_map(TextIndex::lives))
}

/// Takes those out of `files` that any text of a record may use.
fn spare_files_of(record: &DocumentRecord, files: &mut BTreeSet<DocumentPath>) {
    for (_, text) in contents(record) {
        let text = String::from_utf8_lossy(text);
        files.retain(|file| !text.contains(file.as_str()));
    }
    files.retain(|file| record.text_index().is_none_or(|index| !index.mentions(file)));
}

/// Returns the last change of a document that has reached all nodes, if it was an erasure.
fn last_change_as_erasure(record: &DocumentRecord) -> Option<Erasure> {
    let origin = &record.texts.as_deref()?.origin;
    let is_erasure =
        origin.note.starts_with(Catalogue::ERASURE_NOTE) && text_versions(record).next().is_none();
    let version = record.active.as_ref()?.version;
    is_erasure.then(|| erasure(origin.change, origin.accepted_ms, version))
}

/// Returns the versions of which a record has a text, in memory or on disk.
fn text_versions(record: &DocumentRecord) -> impl Iterator<Item = u64> {
    let indexed = record.texts.iter().flat_map(|texts| texts.indexed()).filter(|text| text.bytes.is_some());
    contents(record).map(|(version, _)| version).chain(indexed.map(|text| text.version))
}

/// Returns the texts of a record that are in memory, with their versions.
fn contents(record: &DocumentRecord) -> impl Iterator<Item = (u64, &[u8])> {
    let signed = record.versions().map(|signed| (signed.version, signed.contents.as_deref()));
    let earlier = record.texts.iter().flat_map(|texts| &texts.earlier);
    let all = signed.chain(earlier.map(|text| (text.version, text.contents.as_deref())));
    all.filter_map(|(version, text)| Some((version, text?)))
}

/// The most names of erased lives that an id keeps.
const LIVES_MAX: usize = 1_000;
const ERASED_REASON: &str = "the reason was erased with a tenant";

#[cfg(test)]
mod tests;
