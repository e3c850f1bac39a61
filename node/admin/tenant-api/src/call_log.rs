//! The call log of a tenant and the locations of its calls, for a caller in a region that may have its portal.

use axum::Json;
use axum::response::{IntoResponse, Response};
use graticule_node_calls::fleet::{self as calls, CallSearch};
use graticule_node_calls_core::{Days, Filter};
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
    let (_, tenant) = state.served_tenant(call.tenant()?)?;
    let page = calls::calls(&state.calls, &tenant, search).await?;
    Ok(state.background.run(move || Json(page).into_response()).await?)
}

pub(super) async fn locations(state: &TenantApiState, call: &Call) -> Result<Response, Refusal> {
    let month = call.options.month.clone().unwrap_or_else(|| month_of(state.world.clock.wall_s()));
    let days =
        Days::of_month(&month).ok_or_else(|| Refusal::parameter("month", "expected a month since 1970"))?;
    let (_, tenant) = state.served_tenant(call.tenant()?)?;
    let locations = calls::locations(&state.calls, &tenant, days).await?;
    Ok(state.background.run(move || Json(locations).into_response()).await?)
}

/// The size of a page without `limit`.
const PAGE_CALLS: usize = 100;
