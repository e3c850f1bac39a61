//! The reports of evidence of a tenant, which remain available from its removal to its erasure.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_consensus::history::{Catalogue, DocumentPath};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::tokens::bearer;
use graticule_node_evidence::reports::{RemovedTenant, report_for_tenant_api};
use graticule_node_policy::document::written_life;
use graticule_node_policy::policy::TenantId;

use crate::TenantApiState;
use crate::call::Call;
use crate::refusal::Refusal;
use crate::resources::Latest;

pub(super) async fn respond(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
    headers: &HeaderMap,
) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let removed = removed(&history.state().catalogue, tenant);
    let month = call.options.month.as_deref();
    let report = report_for_tenant_api(&state.evidence, tenant, removed, month, bearer(headers)).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], report).into_response())
}

/// Returns the last tenant with this id if it is removed and not erased. The caller was authorized by the same text.
fn removed(catalogue: &Catalogue, tenant: &TenantId) -> Option<RemovedTenant> {
    // The texts lack a successor that is still being rolled out.
    if Latest::of(catalogue, tenant).contents.is_some() {
        return None;
    }
    let texts = catalogue.texts(&DocumentPath::tenant(tenant));
    let last = texts.iter().rposition(|text| text.contents.is_some())?;
    let removal = texts.get(last + 1)?;
    Some(RemovedTenant {
        life: written_life(&texts[last].contents.as_ref()?.to_text()).unwrap_or_default(),
        removed_s: removal.origin.as_ref().map(|origin| origin.accepted_ms / 1_000),
    })
}
