//! The backends of all regions.

use std::time::Duration;

use graticule_node_api::{List, Pool, PoolBackend, Reported};
use serde_json::json;

use super::{Cell, Row, Screen, titles};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "pools",
    summary: "backends of all regions, each as reported by one node of its region",
    columns: |_| titles(&["REGION", "TENANT", "POOL", "BACKEND", "CONDITION", "FAILURES", "LAST FAILURE"]),
    lists: &[List::Pools],
    rows: |fleet, _| backends(fleet).map(|(pool, backend)| row(pool, backend)).collect(),
    detail: |fleet, selected_key| {
        let (reported, backend) =
            backends(fleet).find(|(pool, backend)| key(pool, backend) == selected_key)?;
        let Pool { tenant, requests, requests_max, connecting, connecting_max, panic, .. } = &reported.item;
        let name = name(&reported.item);
        let limits = format!("{requests} of {requests_max}");
        let waiting = format!("{connecting} of {connecting_max}");
        let mut detail = json!({
            "region": reported.reporter_region, "seen_by": reported.reporter, "tenant": tenant, "pool": name,
            "requests": limits, "connecting": waiting, "panic": panic, "backend": backend,
        });
        if let Some(sharing) = &reported.item.sharing {
            detail["sharing"] = json!(sharing);
        }
        Some(detail)
    },
    ..Screen::PLAIN
};

fn backends(fleet: &Fleet) -> impl Iterator<Item = (&Reported<Pool>, &PoolBackend)> {
    fleet.pools.items.values().flat_map(|pool| pool.item.backends.iter().map(move |backend| (pool, backend)))
}

fn name(pool: &Pool) -> &str {
    pool.name.as_deref().unwrap_or("default")
}

fn key(pool: &Reported<Pool>, backend: &PoolBackend) -> String {
    format!("{}/{}/{}/{}", pool.reporter_region, pool.item.tenant, name(&pool.item), backend.address)
}

fn row(pool: &Reported<Pool>, backend: &PoolBackend) -> Row {
    let level = match backend.condition.as_str() {
        "usable" => Level::Normal,
        "unchecked" => Level::Warning,
        _ => Level::Error,
    };
    let condition = backend.ejected_for_ms.map_or_else(
        || backend.condition.clone(),
        |left| format!("{} {}", backend.condition, super::format_duration(Duration::from_millis(left))),
    );
    let sharing = pool.item.sharing.iter();
    let held_back: Vec<_> =
        sharing.flat_map(|sharing| &sharing.held_back).map(|held| held.tenant.as_str()).collect();
    let tenant = match held_back[..] {
        [] => Cell::text(&pool.item.tenant),
        [first] => Cell::text(format!("holds back {first}")).at(Level::Warning),
        [first, ..] => Cell::text(format!("holds back {first} +{}", held_back.len() - 1)).at(Level::Warning),
    };
    let cells = vec![
        Cell::text(pool.reporter_region.as_str()),
        tenant,
        Cell::text(name(&pool.item)),
        Cell::text(backend.address.to_string()),
        Cell::text(condition).at(level),
        Cell::number(backend.failures.into(), 0).at_if(Level::Warning, backend.failures > 0),
        Cell::text(backend.last_failure.as_deref().unwrap_or_default()),
    ];
    Row { key: key(pool, backend), cells }
}
