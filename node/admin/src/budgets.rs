//! Collects the state of budgets from all nodes.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::{BudgetQuery, List, Problem};
use graticule_node_control::problems::tenant_index;
use graticule_node_telemetry_core::access_log::EntryFilter;
use tokio::time::timeout;

use super::AdminState;
use super::lists::{Audience, FleetList, ListKey};

/// Returns the list of budgets once every reachable node has been queried.
pub(super) async fn collect(
    state: &Arc<AdminState>,
    query: BudgetQuery,
    token: Option<&str>,
) -> Result<Arc<FleetList>, Problem> {
    if let Some(tenant) = &query.tenant {
        tenant_index(&state.shared.snapshot(), tenant)?;
    }
    let filter = EntryFilter { tenant: query.tenant, ..EntryFilter::default() };
    let list = state.fleet_lists.open(
        state,
        ListKey { list: List::Budgets, filter, audience: Audience::Own },
        token,
    );
    // Nodes that have not responded by then are left out.
    let _ = timeout(COLLECTION_TIMEOUT, list.rounds().changed()).await;
    Ok(list)
}

const COLLECTION_TIMEOUT: Duration = Duration::from_secs(4);
