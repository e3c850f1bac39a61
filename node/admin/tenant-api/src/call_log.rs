//! The call log of a tenant and the locations of its calls, for a caller in a region that may have its portal.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use graticule_node_calls::fleet::{self as calls, CallSearch};
use graticule_node_calls_core::{Days, Filter};
use graticule_node_editing::Target;
use graticule_node_policy::policy::Tenant;
use graticule_node_usage_core::month_of;

use crate::TenantApiState;
use crate::call::Call;
use crate::refusal::Refusal;

pub(super) async fn list(state: &TenantApiState, call: &Call) -> Result<Response, Refusal> {
    let options = call.options.clone();
    let consumers = options.consumer.map(|consumer| vec![consumer]);
    let search = CallSearch {
        filter: Filter { consumers, api: options.api_name, operation: options.operation },
        status_class: options.status_class,
        request_id: options.request_id,
        cursor: options.cursor,
        limit: options.limit.unwrap_or(PAGE_CALLS),
    };
    let tenant = tenant(state, call)?;
    let page = calls::calls(&state.calls, &tenant, search).await?;
    Ok(state.background.run(move || Json(page).into_response()).await?)
}

pub(super) async fn locations(state: &TenantApiState, call: &Call) -> Result<Response, Refusal> {
    let month = call.options.month.clone().unwrap_or_else(|| month_of(state.world.clock.wall_s()));
    let days =
        Days::of_month(&month).ok_or_else(|| Refusal::parameter("month", "expected a month since 1970"))?;
    let tenant = tenant(state, call)?;
    let locations = calls::locations(&state.calls, &tenant, days).await?;
    Ok(state.background.run(move || Json(locations).into_response()).await?)
}

fn tenant(state: &TenantApiState, call: &Call) -> Result<Arc<Tenant>, Refusal> {
    let id = call.tenant()?;
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let tenant = policy.tenant_by_id(id).and_then(|index| policy.tenant(index));
    tenant.cloned().ok_or_else(|| Refusal::not_found(id, &Target::Tenant))
}

/// The size of a page without `limit`.
const PAGE_CALLS: usize = 100;
