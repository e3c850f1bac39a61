//! Reads the text of a tenant's document.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use graticule_node_api::{TenantText, TenantTextQuery};
use graticule_node_base::encoding::utf8_if_text;
use graticule_node_control::problems::{ProblemKind, tenant_index};
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::Disk;

use super::encoding::in_background;
use super::problems::AdminError;
use super::query::Query;
use super::{AdminState, responses};

/// Where this node reads its documents. Those of a history are files of `disk`, too.
#[derive(Debug)]
pub struct DocumentDirectory {
    pub path: PathBuf,
    pub disk: Arc<dyn Disk>,
}

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<TenantTextQuery>,
) -> Result<Response, AdminError> {
    in_background(state, move |state| read(state, &query.tenant).map(Json)).await
}

fn read(state: &AdminState, id: &str) -> Result<TenantText, AdminError> {
    let snapshot = state.shared.snapshot();
    let plan = snapshot.policy.tenant(tenant_index(&snapshot, id)?).and_then(|tenant| tenant.plan.as_ref());
    let directory = &state.documents;
    let text = directory.tenant(id).ok_or_else(|| {
        let detail =
            format!("no readable file of this node has `id = \"{id}\"` any more; see `graticule status`");
        ProblemKind::UnreadableDocument.with(detail)
    })?;
    Ok(TenantText {
        text,
        plan: plan.and_then(|plan| directory.text(&directory.path.join(format!("plans/{plan}.toml")))),
        refused: responses::reloads(state).iter().flat_map(|reload| &reload.kept).any(|kept| kept == id),
    })
}

impl DocumentDirectory {
    /// Returns the document with this id, whose file need not be named after it.
    fn tenant(&self, id: &str) -> Option<String> {
        let tenants = self.path.join("tenants");
        let with_id = |path: PathBuf| self.text(&path).filter(|text| id_of(text) == Some(id));
        with_id(tenants.join(format!("{id}.toml"))).or_else(|| {
            let files = self.disk.list(&tenants).ok()?.into_iter();
            files
                .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
                .find_map(with_id)
        })
    }

    fn text(&self, path: &Path) -> Option<String> {
        let (bytes, _) = self.disk.read_signed(path, Source::BYTES_MAX).ok()?;
        // A document is also shown if its encoding is invalid.
        Some(String::from_utf8_lossy(&utf8_if_text(&bytes)).into_owned())
    }
}

/// Finds the id without parsing, so that a document with a syntax error can be shown.
fn id_of(text: &str) -> Option<&str> {
    const PADDING: [char; 4] = [' ', '\t', '"', '\''];
    let mut pairs = text.lines().filter_map(|line| line.split('#').next()?.split_once('='));
    pairs.find(|(key, _)| key.trim_matches(PADDING) == "id").map(|(_, value)| value.trim_matches(PADDING))
}

#[cfg(test)]
mod tests {
    use graticule_node_runtime::world::World;

    use super::*;

    #[test]
    fn document_is_found_by_its_id_whatever_its_file_is_called() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("tenants")).unwrap();
        let acme = "# id = \"old\"\r\nid='acme' # ours\r\n[broken";
        for (file, text) in
            [("acme.bak", "id = \"acme\""), ("acme.toml", "\u{feff}id = \"beta\""), ("shop.toml", acme)]
        {
            std::fs::write(home.path().join("tenants").join(file), text).unwrap();
        }
        let directory = DocumentDirectory { path: home.path().to_owned(), disk: World::system().disk };
        assert_eq!(directory.tenant("acme").as_deref(), Some(acme));
        assert_eq!(directory.tenant("beta").as_deref(), Some("id = \"beta\""));
        assert_eq!(directory.tenant("old"), None);
    }
}
