//! The calls about a tenant's portal: making a link that signs a user in, and ending all sessions.

use std::fmt::Display;

use axum::Json;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::Domain;
use graticule_node_api::tenants::{NewPortalLink, PortalLink, PortalRole};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::problems::{ProblemKind, panicked};
use graticule_node_control::regional::is_permitted;
use graticule_node_editing::{Object, Target};
use graticule_node_policy::policy::{Policy, Portal, Tenant};
use graticule_node_portal::origin::Origin;
use graticule_node_portal::secrets::keys_of;
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::seal::Sealed;
use graticule_node_portal_core::session::{Link, LocalPath, Role, User, UserError};
use jsonptr::Token;
use serde_json::{Value, json};

use crate::call::{self, Call, random};
use crate::refusal::Refusal;
use crate::resources::Latest;
use crate::{TenantApiState, writes};

/// Makes a link. Nothing about it is stored or logged.
pub(super) async fn create_link(
    state: &TenantApiState,
    call: &Call,
    body: Body,
) -> Result<Response, Refusal> {
    let id = call.tenant()?;
    let (policy, tenant) = state.served_tenant(id)?;
    let Some(host) = tenant.portal_host.as_deref() else {
        let detail = format!(
            "`{id}` has no portal, or its host is unproven; add `[portal]` to the tenant or its plan"
        );
        return Err(Refusal::new(ProblemKind::NoPortal, detail));
    };
    // Before the body is read, which has the name of a person.
    if !is_permitted(&policy, &tenant, &state.peers.region) {
        return Err(elsewhere(state, &policy, &tenant));
    }
    if tenant.suspended {
        let detail = format!("`{id}` is suspended, which also closes its portal");
        return Err(Refusal::new(ProblemKind::NoPortal, detail));
    }
    let new = read_link(call::body(state, body, b"").await?)?;
    let origin = if Portal::is_local(host) {
        Origin { is_secure: false, port: new.port.or(Some(state.http_port)) }
    } else {
        Origin { is_secure: true, port: new.port }
    };
    let link = link(new)?;
    let keys = keys_of(&state.portal_secrets, &tenant).await;
    let keys = keys.map_err(|error| Refusal::new(ProblemKind::NoPortalSecret, error))?;
    let token = keys.seal(&link, call.now_s, random()?).ok_or_else(panicked)?;
    let url = format!("{}{}?token={token}", origin.with_host(host), Route::SignInLink.path());
    let body = Json(PortalLink { url, expires_in_s: Link::LIFETIME_S });
    Ok((StatusCode::CREATED, [(header::CACHE_CONTROL, "no-store")], body).into_response())
}

/// Raises the tenant's `portal_epoch`, from which the keys of its sessions and links derive.
pub(super) async fn end_sessions(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
) -> Result<Response, Refusal> {
    let id = call.tenant()?;
    let latest = Latest::of(&history.confirmed_state().await?.catalogue, id);
    let document = state.background.run(move || latest.document()).await??;
    let document = document.ok_or_else(|| Refusal::not_found(id, &Target::Tenant))?;
    let old = document.get(EPOCH).and_then(Value::as_u64).unwrap_or_default();
    // With the time, no number is used twice after a document has gone back to an earlier text.
    let patch = Object::from_iter([(EPOCH.to_owned(), old.saturating_add(1).max(call.now_s).into())]);
    writes::remove_by_patch(state, history, call, patch).await
}

/// Returns the hosts of a tenant as the tenant API shows them, or without a history as this node serves them.
pub(crate) async fn domains(state: &TenantApiState, tenant: &Tenant) -> Option<Vec<Domain>> {
    let Some(history) = state.founded_history() else {
        return Some(
            crate::served_domains::collect(&state.domains, Some(tenant.id.to_string())).await.ok()?.domains,
        );
    };
    let latest = Latest::of(&history.state().catalogue, &tenant.id);
    // The history can be ahead of the documents in force, and have the next tenant with this id.
    let (life, latest) = state.background.run(move || (latest.life(), latest)).await.ok()?;
    if life.is_some_and(|life| life != tenant.life) {
        return None;
    }
    super::domains::of_document(state, history, &tenant.id, latest).await
}

fn read_link(body: Object) -> Result<NewPortalLink, Refusal> {
    // Errors of serde do not name their member, so each is first read beside valid ones.
    for (key, value) in &body {
        let mut sample = json!({ "subject": "", "name": "", "role": "developer" });
        sample[key] = value.clone();
        serde_json::from_value::<NewPortalLink>(sample)
            .map_err(|error| bad_body(&format!("/{}", Token::new(key).encoded()), error))?;
    }
    serde_json::from_value(Value::Object(body)).map_err(|error| bad_body("", error))
}

fn link(new: NewPortalLink) -> Result<Link, Refusal> {
    let role = match new.role {
        PortalRole::Developer => Role::Developer,
        PortalRole::Admin => Role::Admin,
    };
    let user = User::new(new.subject, new.name, role, new.teams).map_err(|error| {
        let pointer = match error {
            UserError::Subject => "/subject",
            UserError::Name => "/name",
            UserError::Team | UserError::TooManyTeams => "/teams",
        };
        bad_body(pointer, error)
    })?;
    if new.port == Some(0) {
        return Err(bad_body("/port", "expected 1 to 65535"));
    }
    let next = new.path.as_deref().map_or_else(|| Some(LocalPath::default()), LocalPath::parse);
    let next = next.ok_or_else(|| {
        bad_body(
            "/path",
            format!("expected a path such as `/usage`, of at most {} bytes", LocalPath::BYTES_MAX),
        )
    })?;
    Ok(Link { user, next })
}

fn bad_body(pointer: &str, detail: impl Display) -> Refusal {
    Refusal::at(ProblemKind::BadBody, pointer, detail)
}

fn elsewhere(state: &TenantApiState, policy: &Policy, tenant: &Tenant) -> Refusal {
    let regions = tenant.portal_regions().iter().filter_map(|index| policy.fleet.region(index));
    let regions: Vec<_> = regions.map(|region| region.name.to_string()).collect();
    let advice = if regions.is_empty() {
        "its residency rules have no region in common".to_owned()
    } else {
        format!("call a node in {}", regions.join(" or "))
    };
    let detail = format!(
        "this node is in {}, which may not know the users of `{}`; {advice}",
        state.peers.region, tenant.id
    );
    Refusal::new(ProblemKind::OutsideRegions, detail)
}

const EPOCH: &str = "portal_epoch";
