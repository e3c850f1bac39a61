//! Handles the admin call that moves a percentage of a region's requests to other regions, at once or gradually.
//!
//! Such a partial cordon is called a dial, and applies to one tenant or to all. At 0 percent it moves no requests.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use graticule_gossip_core::RegionName;
use graticule_node_api::{DialQuery, DrainQuery, Drained, Problem};
use graticule_node_control::problems::{ProblemKind, bad_query, tenant_index};
use graticule_node_control::tokens::bearer;
use graticule_node_mesh::cordons::{CordonTarget, Cordons, DialTarget, Dials, Ramp};
use graticule_node_policy::policy::{Life, Tenant};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::spill::Cause;

use crate::AdminState;
use crate::problems::AdminError;
use crate::query::Query;

pub(crate) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(DialQuery { region, tenant, percent, over_s }): Query<DialQuery>,
) -> Result<Json<Vec<Drained>>, AdminError> {
    if percent > 100 || over_s > RAMP_S_MAX {
        return Err(bad_query(format!("expected at most 100 percent, over at most {RAMP_S_MAX} s")).into());
    }
    let id = tenant.as_deref().map(str::parse).transpose().map_err(|error| bad_query(format!("{error}")))?;
    let target = DialTarget { region: region.clone(), tenant: id };
    let cordons = state.cordons.current();
    let before = cordons.dials().ramp(&target);
    // A dial can be turned back even if its region or tenant is gone.
    let life = match check_target(&state, &target, percent) {
        Err(_) if percent == 0 && before.is_some() => None,
        checked => checked?,
    };

    let nodes = CordonTarget::Region(region.clone());
    let start_unix_ms = state.cordons.now_unix_ms();
    let (order, from_percent) = if percent == 0 && tenant.is_none() && cordons.has_region(&region) {
        (state.cordons.order(nodes.clone(), false), 100)
    } else {
        (Cordons::default(), before.map_or(0, |ramp| ramp.percent(start_unix_ms)))
    };
    let ramp = Ramp { from_percent, to_percent: percent, start_unix_ms, duration_ms: over_s * 1_000 };
    let order = order.with_dials(cordons.dials().order(target, life, ramp));
    if percent > 0 && state.cordons.preview(&order).dials().turned_count() > Dials::TURNED_MAX {
        let detail = format!("at most {} dials can be in use; uncordon another one first", Dials::TURNED_MAX);
        return Err(ProblemKind::CordonRefused.with(detail).into());
    }
    tracing::info!(%region, tenant, percent, over_s, "operator has turned a dial");
    Ok(Json(super::distribute(&state, &order, &nodes, percent == 100, bearer(&headers)).await))
}

/// Returns the order that sets a region's dial for all tenants to 0 percent at once. It is empty if that dial is not in use.
pub(super) fn reset(state: &AdminState, region: &RegionName) -> Dials {
    let target = DialTarget { region: region.clone(), tenant: None };
    let cordons = state.cordons.current();
    let start_unix_ms = state.cordons.now_unix_ms();
    if cordons
        .dials()
        .ramp(&target)
        .is_none_or(|ramp| ramp.to_percent == 0 && ramp.percent(start_unix_ms) == 0)
    {
        return Dials::default();
    }
    cordons.dials().order(
        target,
        None,
        Ramp { from_percent: 0, to_percent: 0, start_unix_ms, duration_ms: 0 },
    )
}

/// Returns what may defeat an order: the traffic leaves for a degraded region, or another dial keeps it from returning.
pub(super) fn warning(snapshot: &Snapshot, order: &Cordons, region: &RegionName) -> Option<String> {
    if order.has_region(region) || order.dials().turned_count() > 0 {
        let has_dial = |tenant| order.dials().ramp(&DialTarget { region: region.clone(), tenant }).is_some();
        let is_for_all = order.has_region(region) || has_dial(None);
        return snapshot.weights.shifts().find_map(|(tenant, pool, shift)| {
            let other = &snapshot.policy.fleet.region(pool.region)?.name;
            (other != region
                && shift.cause != Cause::Recovering
                && (is_for_all || has_dial(Some(tenant.clone()))))
            .then(|| format!("{other} is degraded for {tenant}, and may now get more of its requests"))
        });
    }
    let (remaining, percent) = snapshot
        .dials
        .iter()
        .find(|(target, _)| target.region == *region && order.dials().ramp(target).is_none())?;
    let option = remaining.tenant.as_ref().map_or_else(String::new, |tenant| format!(" --tenant {tenant}"));
    Some(format!("another dial is still at {percent} %; run `graticule uncordon {region}{option}`"))
}

/// Refuses a target that does not exist or cannot move. Returns the life of its tenant, if all nodes know that.
fn check_target(state: &AdminState, target: &DialTarget, percent: u8) -> Result<Option<Life>, Problem> {
    let DialTarget { region, tenant } = target;
    super::target(state, DrainQuery { node: None, region: Some(region.clone()) })?;
    let Some(id) = tenant else { return Ok(None) };
    let snapshot = state.shared.snapshot();
    let index = snapshot.policy.fleet.region_by_name(region);
    let can_move = |tenant: &Tenant| tenant.served_in().iter().any(|other| Some(other) != index);
    match snapshot.policy.tenant(tenant_index(&snapshot, id.as_str())?) {
        Some(tenant) if percent == 0 || can_move(tenant) => {
            Ok(tenant.is_life_written.then(|| tenant.life.clone()))
        }
        _ => Err(ProblemKind::CordonRefused.with(format!(
            "only {region} may and can serve `{id}`; give it a pool in another permitted region first"
        ))),
    }
}

const RAMP_S_MAX: u32 = 24 * 3_600;
