//! The results of a rehearsal as tables for a terminal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::words::listed;
use graticule_node_cli::output::table;
use strum::VariantArray;

use super::findings::{Detour, Findings, Outcome, PoolFindings, RegionFindings, Unrehearsed};
use crate::words::counted;

pub(crate) fn text(findings: &Findings) -> String {
    let mut rows = Vec::new();
    let mut add_section = |mut title: &str, section: Vec<Row>| {
        for row in section {
            rows.push([std::mem::take(&mut title).to_owned()].into_iter().chain(row).collect());
        }
    };
    let mut section = limited(
        "not exercised",
        findings.omissions().iter().map(|(reason, tenants)| (&**tenants, reason.clone())),
    );
    section.extend(overloads(&findings.regions));
    section.extend(pools(&findings.pools, Some(false)));
    section.extend(findings.changes_frozen.then(frozen));
    section.extend(detours(&findings.detours));
    add_section("no failure", section);
    for incident in &findings.incidents {
        let mut section = Vec::new();
        for &outcome in Outcome::VARIANTS {
            let groups = incident.effects.iter().filter(|group| group.effect.outcome == outcome);
            let label = if outcome == Outcome::Refused { "REFUSED" } else { outcome.into_str() };
            section.extend(limited(label, groups.map(|group| (&*group.tenants, group.detail()))));
        }
        section.extend(overloads(&incident.regions));
        section.extend(pools(&incident.pools, Some(false)));
        if section.is_empty() {
            section.push([
                "unaffected".to_owned(),
                counted(incident.unaffected as u64, "tenant"),
                String::new(),
            ]);
        }
        section.extend(pools(&incident.pools, None));
        section.extend(pools(&incident.pools, Some(true)));
        section.extend(incident.changes_frozen.then(frozen));
        section.extend(detours(&(&incident.detours - &findings.detours)));
        add_section(&incident.title, section);
    }
    let table = table(&["INCIDENT", "RESULT", "TENANTS", "DETAIL"], &rows);
    let mut lines = vec![findings.scope(), String::new(), table, String::new()];
    lines.extend([assumptions(&findings.not_rehearsed), String::new()]);
    lines.extend_from_slice(&findings.notes);
    let example = findings
        .incidents
        .iter()
        .find_map(|incident| Some((incident.tenants_with(Outcome::Refused).next()?, &incident.region)));
    lines.extend(example.map(|(tenant, region)| {
        format!("Accept each refusal that is intended, as in --accept {tenant}@{region}")
    }));
    lines.extend([String::new(), findings.summary()]);
    lines.join("\n")
}

/// Result, tenants and detail.
type Row = [String; 3];

fn assumptions(unrehearsed: &[Unrehearsed]) -> String {
    let rows = unrehearsed.iter().map(|Unrehearsed { key, assumption, tenants }| {
        let tenants = if tenants.is_empty() { String::new() } else { names(tenants) };
        vec![key.clone(), tenants, (*assumption).to_owned()]
    });
    table(&["NOT REHEARSED", "TENANTS", "ASSUMPTION"], &rows.collect::<Vec<_>>())
}

fn frozen() -> Row {
    ["changes frozen".to_owned(), String::new(), "the remaining voters are no majority".to_owned()]
}

/// Returns the rows of the pools with this result. Only those over capacity have figures.
fn pools(pools: &[PoolFindings], sufficient: Option<bool>) -> Vec<Row> {
    let selected: Vec<_> =
        pools.iter().filter(|pool| pool.sufficient == sufficient).map(|pool| ([pool.name()], pool)).collect();
    let label = match sufficient {
        Some(false) => "OVER CAPACITY",
        Some(true) => "within capacity",
        None => "capacity unknown",
    };
    let detail = |pool: &PoolFindings| {
        if sufficient == Some(false) {
            format!("{}: {}", pool.region, pool.usage())
        } else {
            format!("in {}", pool.region)
        }
    };
    limited(label, selected.iter().map(|(name, pool)| (name.as_slice(), detail(pool))))
}

fn detours(detours: &BTreeSet<Detour>) -> impl Iterator<Item = Row> {
    detours.iter().map(|detour| ["detour".to_owned(), String::new(), detour.detail()])
}

fn overloads(regions: &[RegionFindings]) -> impl Iterator<Item = Row> {
    let exceeding = regions.iter().filter(|region| region.exceeds_capacity);
    exceeding.map(|region| {
        ["OVER CAPACITY".to_owned(), String::new(), format!("{}: {}", region.region, region.usage())]
    })
}

/// Returns a row for each of the most common details, and one for all others.
fn limited<'g>(label: &str, groups: impl Iterator<Item = (&'g [String], String)>) -> Vec<Row> {
    let mut by_detail = BTreeMap::<_, Vec<_>>::new();
    for (tenants, detail) in groups {
        by_detail.entry(detail).or_default().extend_from_slice(tenants);
    }
    let mut groups = Vec::from_iter(by_detail);
    groups.sort_by_key(|(_, tenants)| Reverse(tenants.len()));
    let others: Vec<_> =
        groups.drain(groups.len().min(GROUPS_MAX)..).flat_map(|(_, tenants)| tenants).collect();
    let mut rows: Vec<_> =
        groups.into_iter().map(|(detail, tenants)| [label.to_owned(), names(&tenants), detail]).collect();
    if !others.is_empty() {
        rows.push([label.to_owned(), names(&others), "in other ways; see --html or --json".to_owned()]);
    }
    rows
}

fn names(tenants: &[String]) -> String {
    let fitting =
        (1..=tenants.len()).take_while(|count| tenants[..*count].join(", ").len() <= NAMES_BYTES_MAX).count();
    listed(tenants, fitting.max(1))
}

/// The rows for one outcome of one incident.
const GROUPS_MAX: usize = 6;
const NAMES_BYTES_MAX: usize = 32;
