//! Admits the callers of the tenant API, and passes their calls on to it.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::routing::{MethodFilter, on};
use graticule_node_api::tenants::TenantRoute;
use graticule_node_tenant_api::{refuse, respond};

use super::AdminState;

/// Returns the routes, which authorize their callers themselves.
pub(super) fn router() -> Router<Arc<AdminState>> {
    TenantRoute::ALL.into_iter().fold(Router::new(), |router, route| {
        let Ok(method) = MethodFilter::try_from(route.method()) else { return router };
        let handler = move |State(state): State<Arc<AdminState>>, request: Request| async move {
            let (head, body) = request.into_parts();
            match state.access.admit_to_tenants(&head, state.clock.now()) {
                Ok((caller, _admission)) => {
                    respond(route, Arc::clone(&state.tenants), caller, head, body).await
                }
                Err(problem) => refuse(problem),
            }
        };
        router.route(route.path(), on(method, handler))
    })
}
