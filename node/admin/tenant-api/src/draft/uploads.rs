//! Adds the API description that a call uploads to its change, as a signed file, and drafts the removal of unused ones.
//!
//! A document may name only the descriptions that were uploaded for its own tenant.

use std::collections::BTreeSet;

use graticule_gossip_core::MeshName;
use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::{
    Catalogue, Change, Contents, DocumentPath, Revision, SignedDocument,
};
use graticule_node_control::history::HistoryState;
use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{METADATA, Object, PATH_PREFIX};
use graticule_node_policy::policy::TenantId;
use serde_json::Value;

use super::{NOTE_PREFIX, Proposal, Signer, immediate_change};
use crate::refusal::Refusal;

impl Signer {
    /// Returns the change that removes the unused uploads of one tenant or of all, as far as this key may.
    pub(crate) fn remove_unused_uploads(
        &self,
        history: &HistoryState,
        mesh: &MeshName,
        tenant: Option<&TenantId>,
    ) -> Option<Change> {
        let rights = history.rights.as_ref()?;
        let removals = history.catalogue.unused_uploads(tenant).into_iter().filter_map(|path| {
            let removal = self.revise_file(&history.catalogue, mesh, &path, [None, None]).ok()?;
            rights.check_new(&removal.document).is_ok().then_some(removal)
        });
        let revisions: Vec<_> = removals.take(REMOVALS_MAX).collect();
        if revisions.is_empty() {
            return None;
        }
        let mut change = immediate_change(format!("{NOTE_PREFIX}unused descriptions"), revisions);
        self.examine(&history.catalogue, mesh, &mut change).ok().map(|()| change)
    }

    /// Signs the next version of a file, and the one to return to.
    fn revise_file(
        &self,
        catalogue: &Catalogue,
        mesh: &MeshName,
        path: &DocumentPath,
        [new, old]: [Option<Contents>; 2],
    ) -> Result<Revision, Refusal> {
        let sign = |later: u64, contents| {
            let version = catalogue.latest_version(path).saturating_add(later);
            let signed = self.key.sign(mesh, path.clone(), version, contents);
            signed.map_err(|error| Refusal::new(ProblemKind::CannotSign, error))
        };
        Ok(Revision { document: sign(1, new)?, fallback: sign(2, old)? })
    }
}

impl Proposal<'_> {
    /// Returns the revision of the description that the call uploads, unless the tenant has it already. Checks that
    /// `new` names no other upload than `old` does, so neither one of another tenant, nor of an earlier one with its id.
    pub(super) fn uploaded_file(
        &self,
        tenant: &TenantId,
        old: Option<&Object>,
        new: Option<&Object>,
    ) -> Result<Option<Revision>, Refusal> {
        let catalogue = &*self.history.catalogue;
        let upload = self.call.upload.as_deref();
        let [before, after] = [old, new].map(named_uploads);
        if let Some(path) =
            after.difference(&before).find(|path| upload.is_none_or(|upload| upload.path != **path))
        {
            return Err(Refusal::invalid(vec![FieldError {
                pointer: String::new(),
                detail: format!(
                    "`{path}` is the path of an uploaded description, and not of one that `{tenant}` has"
                ),
                help: Some(format!("upload it with `PUT /v1/tenants/{tenant}/apis/NAME`")),
            }]));
        }
        let Some(upload) = upload else { return Ok(None) };
        let published = catalogue.latest_upload(&upload.path).and_then(|signed| signed.contents.as_ref());
        if before.contains(&upload.path) && published == Some(&upload.contents) {
            return Ok(None);
        }
        let revision = self.replace_file(&upload.path, upload.contents.clone())?;
        if published.is_some() && catalogue.is_named_by_others(&upload.path) {
            let detail =
                format!("an operator has named `{}` in another document; choose another name", upload.path);
            return Err(Refusal::new(ProblemKind::DescriptionShared, detail));
        }
        let others = catalogue.uploads(tenant).into_iter().filter(|other| other.path != upload.path);
        let bytes: usize =
            others.filter(|other| after.contains(&other.path)).map(SignedDocument::bytes).sum();
        if bytes + upload.contents.len() > TENANT_BYTES_MAX {
            let limit = TENANT_BYTES_MAX >> 20;
            let detail =
                format!("the descriptions of a tenant have at most {limit} MiB together; remove one first");
            return Err(Refusal::new(ProblemKind::TooManyDescriptions, detail));
        }
        Ok(Some(revision))
    }

    /// Returns the warnings about the uploaded description, which becomes that of `api`.
    pub(super) fn check_upload(
        &self,
        old: Option<&Object>,
        api: Option<&Object>,
    ) -> Result<Vec<FieldError>, Refusal> {
        let Some((upload, api)) = self.call.upload.as_deref().zip(api) else { return Ok(Vec::new()) };
        let text = |key: &str| api.get(key).and_then(Value::as_str);
        let replaced = if named_uploads(old).contains(&upload.path) {
            self.history.catalogue.latest_upload(&upload.path)
        } else {
            None
        };
        upload.check(
            text(PATH_PREFIX).unwrap_or_default(),
            text("validate").is_some_and(|mode| mode != "off"),
            replaced.and_then(|signed| signed.contents.as_ref()),
        )
    }

    /// Adds `uploaded` to a change, and the other uploads of `new` that a halted change has left on some nodes only.
    pub(super) fn add_files(
        &self,
        change: &mut Change,
        uploaded: Option<Revision>,
        new: Option<&Object>,
    ) -> Result<(), Refusal> {
        let catalogue = &*self.history.catalogue;
        change.revisions.extend(uploaded);
        for path in named_uploads(new) {
            if catalogue.versions_in_force(&path).len() > 1
                && change.documents().all(|known| known.path != path)
                && let Some(contents) =
                    catalogue.latest_upload(&path).and_then(|signed| signed.contents.clone())
            {
                change.revisions.push(self.replace_file(&path, contents)?);
            }
        }
        Ok(())
    }

    fn replace_file(&self, path: &DocumentPath, contents: Contents) -> Result<Revision, Refusal> {
        let catalogue = &*self.history.catalogue;
        let active = catalogue.active(path).and_then(|signed| signed.contents.clone());
        let revision = self.signer.revise_file(catalogue, self.mesh(), path, [Some(contents), active])?;
        self.check_signer(&revision)?;
        Ok(revision)
    }
}

/// Returns the paths of uploads among the values of a document, whichever key has them.
fn named_uploads(document: Option<&Object>) -> BTreeSet<DocumentPath> {
    let mut found = BTreeSet::new();
    let mut values: Vec<&Value> =
        document.into_iter().flatten().filter(|(key, _)| *key != METADATA).map(|(_, value)| value).collect();
    while let Some(value) = values.pop() {
        match value {
            Value::String(text) => {
                let path = text.strip_prefix("file:").unwrap_or(text).parse::<DocumentPath>();
                found.extend(path.ok().filter(|path| path.uploader().is_some()));
            }
            Value::Array(items) => values.extend(items),
            Value::Object(table) => values.extend(table.values()),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    found
}

const TENANT_BYTES_MAX: usize = 64 << 20;
/// The maximum number of files in one change. Each removal causes a further look.
const REMOVALS_MAX: usize = 1_000;
