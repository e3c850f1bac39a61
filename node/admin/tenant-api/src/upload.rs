//! The description of an API that a call uploads.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, Bytes};
use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::{Contents, DocumentPath};
use graticule_node_control::problems::ProblemKind;
use graticule_node_openapi::{Description, breaking_changes};
use graticule_node_openapi_import::{ImportError, Imported, SOURCE_BYTES_MAX, import_text};
use graticule_node_policy::policy::{Digest, TenantId};
use graticule_node_reader::source::Source;
use graticule_node_validation::{SchemaError, Validator};
use http_body::Body as _;
use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::refusal::Refusal;

/// A valid description, in the form in which it is published.
#[derive(Debug)]
pub(super) struct Upload {
    pub(super) path: DocumentPath,
    pub(super) contents: Contents,
    description: Description,
    warnings: Vec<String>,
    /// The rules that validation cannot check, or why it cannot use the description at all.
    unchecked: OnceLock<Result<Vec<SchemaError>, SchemaError>>,
}

/// Limits the long descriptions in memory. All of one tenant use the same lane, so it cannot occupy the others.
#[derive(Debug)]
pub(super) struct UploadLanes {
    lanes: [Mutex<()>; LANES],
    /// A permit for each byte of the bodies in all lanes.
    bytes: Semaphore,
}

/// The permission to hold one long description in memory.
pub(super) struct UploadPermit<'l> {
    _lane: MutexGuard<'l, ()>,
    _bytes: SemaphorePermit<'l>,
}

impl Upload {
    pub(super) const BODY_BYTES_MAX: usize = SOURCE_BYTES_MAX;

    /// Parses and validates an API description in JSON or YAML. This takes long for a large one.
    pub(super) fn read(path: DocumentPath, body: Bytes) -> Result<Self, Refusal> {
        if body.is_empty() {
            let detail = "the body is empty; send the description also to change only a parameter";
            return Err(invalid(finding("", detail.to_owned())));
        }
        let Imported { description, warnings, .. } =
            import_text("body", body).map_err(|error| import_refusal(&error))?;
        let contents = Contents(Bytes::from_owner(Arc::<[u8]>::from(Arc::clone(description.text()))));
        Ok(Self { path, contents, description, warnings, unchecked: OnceLock::new() })
    }

    /// Returns a digest that ignores the order of members, so that nodes of all releases recognise a repeated call.
    /// This takes long.
    pub(super) fn digest(&self) -> Digest {
        Digest::of(self.description.document().root().to_string())
    }

    /// Returns the prefix of a route for which the caller has chosen none.
    pub(super) fn default_prefix(&self) -> &str {
        Some(self.description.server_path()).filter(|path| !path.is_empty()).unwrap_or("/")
    }

    /// Returns the warnings for its use on a route, in place of the description `replaced`. This takes long.
    pub(super) fn check(
        &self,
        prefix: &str,
        validates: bool,
        replaced: Option<&Contents>,
    ) -> Result<Vec<FieldError>, Refusal> {
        let old = replaced.filter(|old| **old != self.contents).and_then(|old| Description::read(old).ok());
        let breaking =
            old.iter().flat_map(|old| breaking_changes(old, &self.description, prefix.trim_end_matches('/')));
        let breaking = breaking.map(|change| format!("breaking: {change}"));
        let mut warnings: Vec<_> =
            breaking.chain(self.warnings.iter().cloned()).map(|detail| finding("", detail)).collect();
        if validates {
            match self.unchecked.get_or_init(|| Validator::review(&self.description)) {
                Ok(unchecked) => warnings.extend(
                    unchecked
                        .iter()
                        .map(|rule| finding(&rule.pointer, format!("not checked: {}", rule.problem))),
                ),
                Err(error) => return Err(invalid(finding(&error.pointer, error.to_string()))),
            }
        }
        let more = warnings.len().saturating_sub(WARNINGS_MAX);
        warnings.truncate(WARNINGS_MAX);
        warnings.extend((more > 0).then(|| finding("", format!("and {more} more"))));
        Ok(warnings)
    }
}

impl Default for UploadLanes {
    fn default() -> Self {
        Self { lanes: Default::default(), bytes: Semaphore::new(ALL_BODIES_BYTES_MAX) }
    }
}

impl UploadLanes {
    /// Waits until a tenant may send a body of this length, and returns the permit for it. A short body needs no
    /// permit. A long one needs its tenant's lane, a lock that admits one upload at a time, and a share of the memory
    /// for uploads.
    pub(super) async fn enter(
        &self,
        tenant: &TenantId,
        body_bytes: Option<u64>,
    ) -> Result<Option<UploadPermit<'_>>, Refusal> {
        if body_bytes.is_some_and(|bytes| bytes <= Source::BYTES_MAX as u64) {
            return Ok(None);
        }
        let mut hasher = DefaultHasher::new();
        tenant.hash(&mut hasher);
        let bytes_max = Upload::BODY_BYTES_MAX as u64;
        let entering = async {
            let lane = self.lanes[hasher.finish() as usize % LANES].lock().await;
            let bytes = self.bytes.acquire_many(body_bytes.unwrap_or(bytes_max).min(bytes_max) as u32).await;
            bytes.map(|bytes| UploadPermit { _lane: lane, _bytes: bytes })
        };
        // The semaphore is never closed.
        if let Ok(Ok(permit)) = timeout(LANE_WAIT_MAX, entering).await {
            return Ok(Some(permit));
        }
        let detail = "other long descriptions are being uploaded; repeat the call";
        Err(Refusal::new(ProblemKind::TooManyUploads, detail))
    }
}

/// Returns the length that a body has announced.
pub(super) fn announced_bytes(body: &Body) -> Option<u64> {
    body.size_hint().exact()
}

fn import_refusal(error: &ImportError) -> Refusal {
    if error.is_too_large() {
        return Refusal::new(ProblemKind::LargeBody, error);
    }
    invalid(finding(&error.pointer, error.to_string()))
}

fn invalid(error: FieldError) -> Refusal {
    Refusal::new(ProblemKind::InvalidDescription, "").with_errors(vec![error])
}

fn finding(pointer: &str, detail: String) -> FieldError {
    FieldError { pointer: pointer.to_owned(), detail, help: None }
}

const LANES: usize = 8;
/// One tenant always leaves room for the longest body of another.
const ALL_BODIES_BYTES_MAX: usize = 2 * Upload::BODY_BYTES_MAX;
const LANE_WAIT_MAX: Duration = Duration::from_mins(2);
const WARNINGS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn bodies_of_all_tenants_share_one_limit() {
        let lanes = UploadLanes::default();
        for (body_bytes, expected) in
            [(None, 2), (Some(u64::MAX), 2), (Some(40 << 20), 3), (Some(2 << 20), LANES)]
        {
            let mut permits = Vec::new();
            for at in 0..100 {
                let tenant = format!("t{at}").parse().unwrap();
                permits.extend(
                    tokio::task::coop::unconstrained(lanes.enter(&tenant, body_bytes)).now_or_never(),
                );
            }
            assert_eq!(permits.len(), expected, "{body_bytes:?}");
        }
    }
}
