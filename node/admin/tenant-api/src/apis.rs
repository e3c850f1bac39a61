//! Responds to the calls about the APIs of a tenant.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::ApiList;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{Action, DEFAULT_PREFIX, Target, apis, entity_tag};

use crate::call::{Call, EXPECTED_NAME};
use crate::refusal::Refusal;
use crate::resources::{self, Latest};
use crate::upload::{Upload, announced_bytes};
use crate::{TenantApiState, long_bodies, writes};

/// Publishes the description in the body together with its route.
pub(super) async fn put(
    state: &TenantApiState,
    history: &HistoryHandle,
    mut call: Call,
    body: Body,
) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let Target::Api(name) = &call.target else { return Err(Refusal::parameter("api", EXPECTED_NAME)) };
    let path = DocumentPath::upload(tenant, name).ok_or_else(|| {
        Refusal::parameter(
            "id",
            format!("a tenant with the id `{tenant}` has no directory for files of its own"),
        )
    })?;
    let _lane = match &state.publisher {
        Some(publisher) => publisher.upload_lanes.enter(tenant, announced_bytes(&body)).await?,
        None => return Err(writes::no_signing_key()),
    };
    let body = long_bodies::read(body, Upload::BODY_BYTES_MAX).await?;
    let upload = state.background.run(move || Upload::read(path, body)).await??;
    let mut api = call.options.api.clone();
    api.insert("file".to_owned(), upload.path.as_str().into());
    api.insert(DEFAULT_PREFIX.to_owned(), upload.default_prefix().into());
    call.upload = Some(Arc::new(upload));
    writes::change(state, history, call, Action::Put(api)).await
}

pub(super) fn list(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let latest = Latest::of(&history.catalogue, tenant);
    let document = latest.document()?.ok_or_else(|| Refusal::not_found(tenant, &Target::Tenant))?;
    let mut items: Vec<_> = apis(&document).map(|(name, api)| resources::api(name, &api, None)).collect();
    items.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(([(header::ETAG, entity_tag(latest.version))], Json(ApiList { items })).into_response())
}

/// Returns one API with its description.
pub(super) fn get(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let Target::Api(name) = &call.target else { return Err(Refusal::parameter("api", EXPECTED_NAME)) };
    let catalogue = &history.catalogue;
    let latest = Latest::of(catalogue, tenant);
    let document = latest.document()?.ok_or_else(|| Refusal::not_found(tenant, &Target::Tenant))?;
    let found = call.target.find(&document).ok_or_else(|| Refusal::not_found(tenant, &call.target))?;
    let api = resources::api(name, &found, None);
    // With a signer without limits, callers can name any file. Only an operator's choice entitles them to read it.
    let description = api.file.parse::<DocumentPath>().ok().and_then(|path| {
        if path.uploader().as_ref() == Some(tenant) {
            catalogue.latest_upload(&path)
        } else if latest.is_managed() {
            None
        } else {
            catalogue.active(&path)
        }
    });
    let mut body = serde_json::to_vec(&api).unwrap_or_default();
    if let Some(text) = description.and_then(|signed| signed.contents.as_deref()) {
        body.pop();
        body.extend_from_slice(br#","description":"#);
        body.extend_from_slice(text);
        body.push(b'}');
    }
    let headers =
        [(header::ETAG, entity_tag(latest.version)), (header::CONTENT_TYPE, "application/json".to_owned())];
    Ok((headers, body).into_response())
}
