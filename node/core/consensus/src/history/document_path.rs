//! The paths of documents and of the files that they refer to.

use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use graticule_node_policy::policy::{OpenApi, PlanName, TenantId};

/// The path of a document, as in a directory of documents: `fleet.toml`, `tenants/ID.toml`,
/// `plans/NAME.toml`, or another file that documents refer to.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[debug("{_0}")]
pub struct DocumentPath(Arc<str>);

/// What a path leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DocumentKind {
    Fleet,
    /// The document of this tenant.
    Tenant(TenantId),
    Plan(PlanName),
    /// A file that documents refer to, such as certificates.
    File,
}

/// The error for a text that is not the path of a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is not the path of a document: {problem}")]
pub struct DocumentPathError {
    written: String,
    problem: &'static str,
}

impl DocumentPath {
    /// Returns the path of the fleet document.
    pub fn fleet() -> Self {
        Self(Arc::from(FLEET))
    }

    /// Returns the path that recoveries of the history are signed with. Signers for certain tenants may not
    /// sign it, because it is in no directory.
    pub fn recovery() -> Self {
        Self(Arc::from("recovery"))
    }

    /// Returns the path of a tenant's document.
    pub fn tenant(id: &TenantId) -> Self {
        Self(format!("{TENANTS}{id}{EXTENSION}").into())
    }

    pub fn plan(name: &PlanName) -> Self {
        Self(format!("{PLANS}{name}{EXTENSION}").into())
    }

    /// Returns the path of a description that is uploaded through the tenant API. Fails for a tenant whose id is the
    /// name of a directory of documents.
    pub fn upload(tenant: &TenantId, name: &str) -> Option<Self> {
        let path: Self = format!("{tenant}/{UPLOADS}/{name}.json").parse().ok()?;
        path.uploader().is_some().then_some(path)
    }

    /// Returns the tenant whose upload has this path.
    pub fn uploader(&self) -> Option<TenantId> {
        let (tenant, rest) = self.0.split_once('/')?;
        let is_upload = rest.strip_prefix(UPLOADS)?.starts_with('/') && !self.0.starts_with(PLANS);
        if is_upload { tenant.parse().ok() } else { None }
    }

    /// Returns a range of paths that includes all uploads of a tenant.
    pub(super) fn uploads(tenant: &TenantId) -> Range<Self> {
        Self(format!("{tenant}/{UPLOADS}/").into())..Self(format!("{tenant}/{UPLOADS}0").into())
    }

    /// Returns a range of paths that includes those of all plans.
    pub(super) fn plans() -> Range<Self> {
        Self(PLANS.into())..Self(format!("{PLANS}~").into())
    }

    /// Returns the range of the paths of all tenants.
    pub(super) fn tenants() -> Range<Self> {
        Self(TENANTS.into())..Self(format!("{TENANTS}~").into())
    }

    /// Returns the path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the path as text, without a copy.
    pub fn to_shared(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }

    /// Returns what the path leads to.
    pub fn kind(&self) -> DocumentKind {
        match tenant_of(&self.0) {
            _ if &*self.0 == FLEET => DocumentKind::Fleet,
            Some(Ok(id)) => DocumentKind::Tenant(id),
            _ => plan_of(&self.0).map_or(DocumentKind::File, DocumentKind::Plan),
        }
    }

    /// Returns whether the path leads to the document of a tenant.
    pub fn is_tenant(&self) -> bool {
        // The directory contains nothing else.
        self.0.starts_with(TENANTS)
    }

    /// Returns the id of the tenant whose document has this path.
    pub fn tenant_id(&self) -> Option<&str> {
        self.0.strip_prefix(TENANTS)?.strip_suffix(EXTENSION)
    }

    /// Returns whether the path leads to a plan.
    pub fn is_plan(&self) -> bool {
        plan_of(&self.0).is_some()
    }

    /// Returns whether the path leads to a file that documents refer to.
    pub(super) fn is_file(&self) -> bool {
        !self.is_tenant() && self.kind() == DocumentKind::File
    }
}

fn plan_of(path: &str) -> Option<PlanName> {
    path.strip_prefix(PLANS)?.strip_suffix(EXTENSION)?.parse().ok()
}

/// Returns the tenant whose document has this path. Returns an error if no tenant can have the id, and
/// `None` if the path is not in the directory of tenants.
fn tenant_of(path: &str) -> Option<Result<TenantId, &'static str>> {
    let file = path.strip_prefix(TENANTS)?;
    let id = file.strip_suffix(EXTENSION).and_then(|id| id.parse().ok());
    Some(id.ok_or("`tenants/` contains only documents named after their tenant"))
}

impl FromStr for DocumentPath {
    type Err = DocumentPathError;

    fn from_str(text: &str) -> Result<Self, DocumentPathError> {
        let is_name = |name: &str| !matches!(name, "" | "." | "..");
        let problem = if text.len() > PATH_BYTES_MAX {
            Some("it has more than 255 bytes")
        } else if text.contains(['\\', '\0']) || text.chars().any(char::is_control) {
            Some("it contains a backslash or a control character")
        } else if !text.split('/').all(is_name) {
            Some("expected a relative path without `.` and `..`")
        } else {
            tenant_of(text).and_then(Result::err)
        };
        match problem {
            None => Ok(Self(Arc::from(text))),
            Some(problem) => Err(DocumentPathError { written: text.chars().take(80).collect(), problem }),
        }
    }
}

const FLEET: &str = "fleet.toml";
const TENANTS: &str = "tenants/";
const PLANS: &str = "plans/";
const UPLOADS: &str = OpenApi::UPLOADS;
const EXTENSION: &str = ".toml";
const PATH_BYTES_MAX: usize = 255;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_follows_from_the_path() {
        let kind = |path: &str| path.parse::<DocumentPath>().unwrap().kind();
        assert_eq!(kind("fleet.toml"), DocumentKind::Fleet);
        assert_eq!(kind("tenants/a.b.toml"), DocumentKind::Tenant("a.b".parse().unwrap()));
        assert_eq!(kind("ca/tenants/acme.toml"), DocumentKind::File);
        let acme: TenantId = "acme".parse().unwrap();
        assert_eq!(DocumentPath::tenant(&acme).kind(), DocumentKind::Tenant(acme));
        assert_eq!(DocumentPath::fleet().kind(), DocumentKind::Fleet);
    }

    #[test]
    fn paths_stay_within_the_directory_of_documents() {
        let long = "a".repeat(256);
        let odd =
            ["", "/etc/passwd", "../ca.pem", "a/../b", "a//b", "./a", "a/", "a\\b", "a\nb", "tenants/ca.pem"];
        for path in
            odd.into_iter().chain([long.as_str(), "tenants/A.toml", "tenants/a/b.toml", "tenants/.toml"])
        {
            assert!(path.parse::<DocumentPath>().is_err(), "{path:?}");
        }
    }
}
