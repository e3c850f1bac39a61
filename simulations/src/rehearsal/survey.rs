//! Takes documents, nodes, voters, placements, round trips and traffic from the admin API of a running fleet.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base64::DecodeError;
use base64::prelude::{BASE64_STANDARD, Engine};
use graticule_node_api::history::History;
use graticule_node_api::{
    Capacity, CapacityQuery, Finding, Node, PoolSurvey, Region, Reported, SourceFile, Survey, Tenant,
    Traffic, client,
};
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_cli::output::Failure;
use graticule_node_cli::remote::RemoteAccess;
use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_control::documents::Documents;
use graticule_node_policy::policy::Primary;
use graticule_node_reader::source;
use graticule_node_runtime::world::{Disk, World};

use super::setting::{Demand, Setting};
use crate::MemoryDisk;
use crate::imported::{Directory, Outages};
use crate::words::counted;

/// Returns a disk that has the documents of the called node in [`DOCUMENTS`].
pub(crate) fn documents(access: &RemoteAccess) -> Result<MemoryDisk, Failure> {
    disk_with(Path::new(DOCUMENTS), published(access)?)
}

/// Returns a disk that has in `path` what `graticule apply` would make of the `local` documents there. The tenants of the
/// tenant API stay as they are in the fleet. Returns `None` for a fleet without a history, which has no such tenants.
pub(crate) fn documents_after_apply(
    access: &RemoteAccess,
    path: &Path,
    local: &Directory,
) -> Result<Option<MemoryDisk>, Failure> {
    if access.call(&client::history())?.voters.is_empty() {
        return Ok(None);
    }
    let local = Documents::new(path.to_owned(), World::system().disk)
        .export(local.policy().digest)
        .map_err(|error| Failure::with_cause(format!("cannot read {}", path.display()), error))?;
    let is_managed = |(file, contents): &File| file.starts_with("tenants/") && source::is_managed(contents);
    let is_document =
        |(file, _): &File| file.parse::<DocumentPath>().is_ok_and(|path| path.kind() != DocumentKind::File);
    let (managed, mut others): (Vec<_>, Vec<_>) = published(access)?.into_iter().partition(is_managed);
    // Managed tenants may name files that the directory lacks. A later file replaces an earlier one.
    others.retain(|file| !is_document(file));
    let local = local.into_iter().filter(|file| !is_managed(file));
    disk_with(path, others.into_iter().chain(local).chain(managed)).map(Some)
}

/// A relative path, and the contents.
type File = (String, Vec<u8>);

fn published(access: &RemoteAccess) -> Result<Vec<File>, Failure> {
    let decode = |file: SourceFile| Ok((file.path, BASE64_STANDARD.decode(file.base64)?));
    let files: Result<_, DecodeError> = access.call(&client::sources())?.into_iter().map(decode).collect();
    files.map_err(|error| Failure::with_cause(COPY_FAILED, error))
}

fn disk_with(directory: &Path, files: impl IntoIterator<Item = File>) -> Result<MemoryDisk, Failure> {
    let disk = MemoryDisk::default();
    disk.create_directory(&directory.join("tenants"))
        .map_err(|error| Failure::with_cause(COPY_FAILED, error))?;
    for (path, contents) in files {
        disk.put(directory.join(path), contents);
    }
    Ok(disk)
}

/// Measures the fleet that is to run the documents of `directory`, and adds its outages and placements to that.
pub(crate) fn setting(access: &RemoteAccess, directory: &mut Directory) -> Result<Setting, Failure> {
    let mut nodes = access.call(&client::nodes())?;
    nodes.retain(|node| !directory.policy().fleet.revoked.contains(&node.name));
    let history = access.call(&client::history())?;
    let mesh = directory.policy().fleet.mesh.as_str();
    if !history.mesh.is_empty() && history.mesh != mesh {
        let other = history.mesh.escape_debug();
        return Err(Failure::Failed(format!(
            "the documents are for the mesh `{mesh}`, and {access} is in `{other}`; check --admin"
        )));
    }
    let survey = access.call(&client::survey())?;
    let mut setting = Setting::assumed(directory, 0);
    add_nodes(&mut setting, &nodes, &history);
    if setting.sites.iter().all(|site| site.nodes == 0) {
        return Err(Failure::Failed(format!(
            "{access} knows no serving node in the regions of the documents; run `graticule status`"
        )));
    }
    add_round_trips(&mut setting, &survey);
    add_traffic(&mut setting, directory, &survey);
    add_loads(&mut setting, &nodes, &survey);
    add_demands(&mut setting, access.call(&client::capacity(&CapacityQuery::default()))?);
    note_cordons(&mut setting, &access.call(&client::problems())?);
    directory.outages = outages(&mut setting, &access.call(&client::regions())?, &survey);
    if directory.policy().has_primaries && !history.voters.is_empty() {
        add_placements(&mut setting, directory, &access.call(&client::tenants())?);
    }
    Ok(setting)
}

fn add_demands(setting: &mut Setting, capacity: Capacity) {
    setting.has_all_demands = capacity.unanswered.is_empty() && !capacity.truncated;
    for pool in capacity.pools {
        let Some(region) = setting.find(&pool.region) else { continue };
        let is_observed = pool.capacity_source.as_deref() == Some("observed");
        setting.demands.push(Demand {
            tenant: pool.tenant,
            pool: pool.pool,
            region,
            requests: pool.demand.into(),
            observed_capacity: if is_observed { pool.capacity } else { None },
        });
    }
}

/// Names the cordons and dials. They refuse nothing, but move requests.
fn note_cordons(setting: &mut Setting, problems: &[Finding]) {
    for finding in problems.iter().filter(|finding| finding.kind == "cordoned") {
        setting.notes.push(format!("Rehearsed as in service, although {}.", finding.summary.escape_debug()));
    }
}

/// With a history, the fleet's placements apply whatever the documents say.
fn add_placements(setting: &mut Setting, directory: &mut Directory, tenants: &[Tenant]) {
    let mut held = 0;
    for placement in tenants.iter().filter_map(|tenant| tenant.placement.as_ref()) {
        let Some(position) = directory.find(&placement.tenant) else { continue };
        let Some(written) = directory.primary(position) else { continue };
        held += u64::from(matches!(placement.state.as_str(), "draining" | "held"));
        let primary = Primary {
            region: setting.find(&placement.region).and_then(RegionIndex::new),
            pool: placement.pool.as_ref().and_then(|pool| pool.parse().ok()),
            ..*written
        };
        if primary != *written {
            directory.moved.insert(position, primary);
        }
    }
    if !directory.moved.is_empty() {
        let moved = counted(directory.moved.len() as u64, "tenant");
        setting
            .notes
            .push(format!("Rehearsed with the primary of the fleet, not that of the documents: {moved}."));
    }
    if held > 0 {
        setting.notes.push(format!("Held now, but rehearsed as released: {}.", counted(held, "tenant")));
    }
}

fn outages(setting: &mut Setting, regions: &[Region], survey: &Survey) -> Outages {
    let mut outages = Outages::default();
    for Region { name, tenants_down, .. } in regions {
        let Some(region) = setting.find(name.as_str()).and_then(RegionIndex::new) else { continue };
        let here = RegionSet::from_iter([region]);
        match survey.pools.iter().find(|pools| pools.reporter_region == *name) {
            Some(Reported { item: PoolSurvey { down, untested }, .. }) => {
                for pool in down {
                    let regions = outages.pools.entry(pool.clone()).or_insert(RegionSet::EMPTY);
                    *regions = regions.union(here);
                }
                if !down.is_empty() {
                    let pools = counted(down.len() as u64, "pool");
                    setting.notes.push(format!(
                        "The backends of {pools} in {name} are down now, and are rehearsed so."
                    ));
                }
                if *untested > 0 {
                    let pools = counted((*untested).into(), "pool");
                    setting.notes.push(format!(
                        "Not tested, and rehearsed as healthy: {pools} without `check` in {name}."
                    ));
                }
            }
            None if *tenants_down > 0 => {
                outages.regions = outages.regions.union(here);
                setting.notes.push(format!(
                    "Backends in {name} are down now. It does not say which, so all are rehearsed as down."
                ));
            }
            None if setting.sites[region.position()].nodes > 0 => {
                setting.notes.push(format!(
                    "Not tested, and rehearsed as healthy: the pools without `check` in {name}."
                ));
            }
            None => {}
        }
    }
    outages
}

fn is_serving(node: &Node) -> bool {
    node.alive && !node.draining
}

fn add_nodes(setting: &mut Setting, nodes: &[Node], history: &History) {
    for node in nodes.iter().filter(|node| is_serving(node)) {
        if let Some(region) = setting.find(node.region.as_str()) {
            setting.sites[region].nodes += 1;
            setting.sites[region].workers += usize::from(node.workers);
        }
    }
    let mut voters: Vec<_> = history.voters.iter().take(VOTERS_MAX).collect();
    voters.sort_by_key(|voter| history.leader.as_ref() != Some(voter));
    for voter in voters {
        let node = nodes.iter().find(|node| node.name.as_str() == voter && is_serving(node));
        match node.and_then(|node| setting.find(node.region.as_str())) {
            Some(region) => setting.voters.push(region),
            None => setting.dead_voters += 1,
        }
    }
    let counts: Vec<_> =
        setting.sites.iter().map(|site| format!("{} in {}", site.nodes, site.plan.name)).collect();
    let voters = match history.voters.len() {
        0 => "There is no history, and so no leader.".to_owned(),
        all => format!("Live voters: {} of {all}.", setting.voters.len()),
    };
    setting.notes.push(format!("Serving nodes: {}. {voters}", counts.join(", ")));
    if setting.voters.is_empty() && setting.dead_voters > 0 {
        // A fleet needs a voter to start. One that is outnumbered by dead ones decides as little as none.
        setting.voters.extend(setting.sites.iter().position(|site| site.nodes > 0));
        setting.dead_voters = 2;
    }
    add_nats(setting, nodes);
}

/// Puts the regions behind NAT whose nodes are all dial-only, unless they have a voter or no region would stay public.
fn add_nats(setting: &mut Setting, nodes: &[Node]) {
    let serving = nodes.iter().filter(|node| is_serving(node));
    let public: Vec<_> = serving
        .filter(|node| !node.dial_only)
        .filter_map(|node| setting.find(node.region.as_str()))
        .collect();
    for region in 0..setting.sites.len() {
        let is_private = setting.sites[region].nodes > 0 && !public.contains(&region);
        if is_private && !public.is_empty() && !setting.voters.contains(&region) {
            setting.put_behind_nat(region);
        }
    }
}

/// Replaces the round trips between regions by the median of those that their nodes have measured.
fn add_round_trips(setting: &mut Setting, survey: &Survey) {
    let mut measured = BTreeMap::<_, Vec<_>>::new();
    for tunnel in &survey.tunnels {
        let ends =
            setting.find(tunnel.reporter_region.as_str()).zip(setting.find(tunnel.item.region.as_str()));
        let time = tunnel.item.rtt_ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok());
        if let Some(((from, to), time)) = ends.zip(time) {
            measured
                .entry((from.min(to), from.max(to)))
                .or_default()
                .push(time.clamp(ROUND_TRIP_MIN, ROUND_TRIP_MAX));
        }
    }
    if survey.tunnels.iter().any(|tunnel| tunnel.item.avoids_fault()) {
        setting.notes.push(
            "Tunnels that take detours now are rehearsed as direct ones with the same round trips."
                .to_owned(),
        );
    }
    for ((one, other), mut times) in measured {
        times.sort_unstable();
        setting.sites[one].round_trips[other] = times[times.len() / 2];
        setting.sites[other].round_trips[one] = times[times.len() / 2];
    }
}

fn add_traffic(setting: &mut Setting, directory: &Directory, survey: &Survey) {
    let tenants = directory.policy().tenants.len();
    let mut rates = vec![vec![0.0; tenants]; setting.sites.len()];
    let mut totals = BTreeMap::<usize, Traffic>::new();
    for Reported { reporter_region, item, .. } in &survey.traffic {
        let Some(region) = setting.find(reporter_region.as_str()) else { continue };
        if let Some(tenant) = directory.find(&item.tenant) {
            rates[region][tenant] += item.received_per_s;
            let total = totals.entry(tenant).or_default();
            total.received_per_s += item.received_per_s;
            total.rejected_per_s += item.rejected_per_s;
            total.served_per_s += item.served_per_s;
        } else if item.tenant == Traffic::OTHER {
            for rate in &mut rates[region] {
                *rate += item.received_per_s / tenants as f64;
            }
        }
    }
    let total: f64 = rates.iter().flatten().sum();
    if total <= 0.0 {
        setting.notes.push(
            "The fleet has no traffic now, so the same is assumed for every tenant and region.".to_owned(),
        );
        return;
    }
    for (tenant, total) in totals.into_iter().filter(|(_, total)| total.rejected_per_s > 0.0) {
        // A 4xx of a backend counts as both rejected and served.
        let admitted = total.served_per_s.max(total.received_per_s - total.rejected_per_s);
        setting.admitted_shares.insert(tenant, (admitted / total.received_per_s).min(1.0));
    }
    for (site, rates) in setting.sites.iter_mut().zip(rates) {
        site.rates = rates;
    }
    setting.has_rates = true;
    setting.notes.push(format!("Measured traffic: {total:.1} requests/s."));
}

fn add_loads(setting: &mut Setting, nodes: &[Node], survey: &Survey) {
    for node in nodes.iter().filter(|node| is_serving(node)) {
        let Some(region) = setting.find(node.region.as_str()) else { continue };
        let site = &mut setting.sites[region];
        match survey
            .status
            .iter()
            .find(|status| status.reporter == node.name && status.item.received_per_s.is_some())
        {
            Some(status) if setting.has_rates => {
                *site.load.get_or_insert(0.0) +=
                    f64::from(status.item.load) * f64::from(node.workers) / site.workers.max(1) as f64;
            }
            Some(_) => {}
            None => {
                setting.notes.push(format!("Traffic and load of {} are unknown, and left out.", node.name));
            }
        }
    }
}

pub(crate) const DOCUMENTS: &str = "/documents";
const COPY_FAILED: &str = "cannot copy the documents of the fleet";
const VOTERS_MAX: usize = 7;
/// The simulated clock has steps of a millisecond.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(2);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
