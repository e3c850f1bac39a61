//! Finds the texts that return a tenant to an earlier version, without taking back payments or revocations.

use std::collections::BTreeSet;

use graticule_node_api::history::DocumentText;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_editing::{
    Reach, bind_top_ups, from_toml, is_managed, is_suspended, keep_in_rollback, to_toml, unmanaged,
};
use graticule_node_policy::document::{Plans, with_life, written_life};
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_reader::source::Source;
use serde_json::Value;

use super::revocations::has_suspension;
use super::{ACTIVE, Difference, PublishedDocuments, named_files};
use crate::Failure;
use crate::output::listed;
use crate::same_tenant::{has_same_keys, life_of};

#[derive(Debug, Default)]
pub(crate) struct Rollback {
    pub(crate) differences: Vec<Difference>,
    /// What does not return to its earlier state, in words.
    pub(crate) kept: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl PublishedDocuments {
    /// Undoes the last change of a tenant's document or its files.
    pub(crate) fn rollback(&self, tenant: &TenantId) -> Result<Rollback, Failure> {
        let path = DocumentPath::tenant(tenant);
        let changed = if self.is_halted(&path) { Vec::new() } else { self.last_changed(&path) };
        let mut rollback = Rollback::default();
        for file in changed.iter().filter(|file| **file != path) {
            let Some(previous) = self.previous(file) else { continue };
            if self.revives_credentials(&path, file, previous) {
                rollback.kept.push(format!("the credentials in {file}"));
            } else {
                rollback.differences.push(Difference { path: file.clone(), text: Some(previous.to_owned()) });
            }
        }
        if rollback.differences.is_empty() && rollback.kept.is_empty() || changed.contains(&path) {
            // A halted change is in force on some nodes only, so the others have the text before it.
            let earlier = if self.is_halted(&path) { self.text(&path) } else { self.previous(&path) };
            let earlier = earlier.ok_or_else(|| self.no_such_version(tenant, "earlier version"))?;
            let last = self.latest_text(&path).filter(|last| life_of(last) == life_of(earlier));
            self.add_document(&mut rollback, tenant, earlier, last.unwrap_or(earlier), Reach::LastChange);
        }
        let what = if rollback.kept.is_empty() {
            "has not changed its text"
        } else {
            "has only withdrawn keys or changed what else a rollback keeps"
        };
        self.with_effect(rollback, tenant, &format!("the last change of {path} {what}"))
    }

    /// Returns a tenant's document to a version among its kept `texts`, which begin with the newest.
    pub(crate) fn rollback_to(
        &self,
        tenant: &TenantId,
        version: u64,
        texts: &[DocumentText],
    ) -> Result<Rollback, Failure> {
        let path = DocumentPath::tenant(tenant);
        let earlier = texts.iter().find(|kept| kept.version == version).and_then(|kept| kept.text.as_deref());
        let earlier =
            earlier.ok_or_else(|| self.no_such_version(tenant, &format!("text of version {version}")))?;
        let is_same_life = |text: &&str| life_of(text) == life_of(earlier);
        let latest = self.latest_text(&path);
        if !latest.iter().all(is_same_life) {
            return Err(Failure::Failed(format!(
                "version {version} belongs to an earlier tenant with the id `{tenant}`; choose a later one, or remove the \
                 present tenant first"
            )));
        }
        let last = latest.or_else(|| texts.iter().filter_map(|kept| kept.text.as_deref()).find(is_same_life));
        let mut rollback = Rollback::default();
        self.add_document(&mut rollback, tenant, earlier, last.unwrap_or(earlier), Reach::Version);
        let files = named_files(&path, earlier);
        rollback.kept.extend(files.iter().map(|file| format!("the last text of {file}")));
        self.with_effect(
            rollback,
            tenant,
            &format!("a rollback of {path} to version {version} changes nothing"),
        )
    }

    /// Adds the `earlier` text with what it keeps of the `last` one, and its files that were removed since.
    fn add_document(
        &self,
        rollback: &mut Rollback,
        tenant: &TenantId,
        earlier: &str,
        last: &str,
        reach: Reach,
    ) {
        let path = DocumentPath::tenant(tenant);
        let mut text = earlier.to_owned();
        let [written, last_keys] = [earlier, last].map(from_toml);
        if let (Ok(written), Ok(last_keys)) = (written, last_keys) {
            let mut document = written.clone();
            rollback.kept.extend(keep_in_rollback(&mut document, &last_keys, reach));
            // It can have come after the change that the operator means, for example from a billing service.
            let stays_suspended = is_managed(last.as_bytes()) && has_suspension(last);
            if stays_suspended && !is_suspended(&document) {
                document.insert("suspended".to_owned(), true.into());
                rollback.kept.push(format!("the suspension, which `graticule tenant resume {tenant}` ends"));
            }
            let plans = self.paths().filter(|path| path.is_plan());
            let plans =
                Plans::read(plans.filter_map(|path| Some(Source::new(path.as_str(), self.text(path)?))));
            let read = |text: &str| plans.check_tenant(&Source::new(path.as_str(), text), None).0;
            if let Some((before, after)) = read(last).zip(read(earlier)) {
                rollback.warnings.extend(bind_top_ups(&mut document, &before, &after));
            }
            if document != written {
                // Publishing replaces the version.
                let marked = to_toml(tenant.as_str(), 1, &document);
                let stays_managed = stays_suspended || is_managed(earlier.as_bytes());
                text = if stays_managed { marked } else { unmanaged(&marked).to_owned() };
            }
        }
        // A text without a life would continue the tenant in force, or begin a new one.
        let needs_life = self.life_of(&path, &text).is_some();
        if let Some(life) = written_life(earlier).or(needs_life.then_some(Life::UNNAMED)) {
            text = with_life(&text, &life);
        }
        if !rollback.kept.is_empty() && self.text(&path) == Some(last) && has_same_keys(&text, last) {
            last.clone_into(&mut text);
        }
        let files =
            named_files(&path, &text).into_iter().filter_map(|file| file.parse::<DocumentPath>().ok());
        for file in files.collect::<BTreeSet<_>>() {
            if let (None, Some(previous)) = (self.text(&file), self.previous(&file)) {
                rollback.differences.push(Difference { path: file, text: Some(previous.to_owned()) });
            }
        }
        rollback.differences.push(Difference { path, text: Some(text) });
    }

    /// Returns the text that was asked for last, even if its change was halted.
    fn latest_text(&self, path: &DocumentPath) -> Option<&str> {
        let partial = self.partial(path).iter().max_by_key(|partial| partial.version);
        partial.and_then(|partial| partial.text.as_deref()).or(self.text(path))
    }

    /// Returns whether a file lists keys or users of a tenant, and lacks some of its `previous` text.
    fn revives_credentials(&self, tenant: &DocumentPath, file: &DocumentPath, previous: &str) -> bool {
        let document = self.text(tenant).and_then(|text| from_toml(text).ok()).unwrap_or_default();
        let consumers = document.get("consumers").and_then(Value::as_object).into_iter().flatten();
        let lists = consumers.flat_map(|(_, consumer)| [&consumer["keys"], &consumer["users"]]);
        let name = Value::from(format!("file:{file}"));
        let present: BTreeSet<_> = self.text(file).unwrap_or_default().lines().collect();
        lists.filter_map(Value::as_array).any(|list| list.contains(&name))
            && previous.lines().any(|line| !present.contains(line))
    }

    /// Returns those of a tenant's document and files that the latest change of any of them contains.
    fn last_changed(&self, path: &DocumentPath) -> Vec<DocumentPath> {
        let mut own = self.named_files(path);
        own.push(path.to_string());
        let active = self.history.changes.iter().filter(|change| change.state == ACTIVE);
        let mut changed = active.map(|change| {
            let documents = change.documents.iter().filter(|document| own.contains(&document.path));
            documents.filter_map(|document| document.path.parse().ok()).collect::<Vec<_>>()
        });
        changed.find(|paths| !paths.is_empty()).unwrap_or_default()
    }

    /// Fails with `problem` unless the rollback changes a text.
    fn with_effect(&self, rollback: Rollback, tenant: &TenantId, problem: &str) -> Result<Rollback, Failure> {
        if rollback.differences.iter().any(|new| self.differs(&new.path, new.text.as_deref())) {
            return Ok(rollback);
        }
        let kept = if rollback.kept.is_empty() {
            String::new()
        } else {
            format!(" (kept: {})", listed(&rollback.kept))
        };
        Err(Failure::Failed(format!("{problem}{kept}; {}", advice(tenant))))
    }

    fn no_such_version(&self, tenant: &TenantId, wanted: &str) -> Failure {
        let path = DocumentPath::tenant(tenant);
        Failure::Failed(match self.by_path.get(&path) {
            None => format!("{path} was never published"),
            Some(known) if known.erased_lives.is_empty() => {
                format!("{path} has no {wanted}; {}", advice(tenant))
            }
            Some(_) => {
                format!("{path} has no {wanted}, and what was erased never returns; {}", advice(tenant))
            }
        })
    }
}

fn advice(tenant: &TenantId) -> String {
    format!("`graticule history show {tenant} --versions` lists the versions for --to")
}
