//! What documents do not say about a fleet: its nodes, voters, round trips, traffic and capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_base::RegionIndex;

use crate::imported::Directory;
use crate::plan::RegionPlan;
use crate::{Link, Nat};

/// A fleet, measured or assumed. Regions and tenants are identified by their positions in the policy.
#[derive(Debug, Clone)]
pub(crate) struct Setting {
    pub(crate) sites: Vec<Site>,
    /// The region of each live voter, the leader first; empty without a history.
    pub(crate) voters: Vec<usize>,
    pub(crate) dead_voters: usize,
    /// Whether rates are in requests per second. Otherwise, only their proportions count.
    pub(crate) has_rates: bool,
    /// The share of their requests that edges admit, for the tenants where that is not all.
    pub(crate) admitted_shares: BTreeMap<usize, f64>,
    /// Empty unless the fleet was measured.
    pub(crate) demands: Vec<Demand>,
    /// Whether `demands` covers all nodes and pools.
    pub(crate) has_all_demands: bool,
    /// What a reader of the results must know about their basis.
    pub(crate) notes: Vec<String>,
}

/// A region of the rehearsed fleet, with its nodes, round trips, traffic and capacity.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(crate) plan: RegionPlan,
    /// The nodes that serve requests.
    pub(crate) nodes: usize,
    /// The workers of these nodes together.
    pub(crate) workers: usize,
    /// The round trips to all regions.
    pub(crate) round_trips: Vec<Duration>,
    /// The rate of the requests that arrive here, for each tenant.
    pub(crate) rates: Vec<f64>,
    /// The measured load of its nodes, where 1 is the limit.
    pub(crate) load: Option<f64>,
    /// The requests per second that its backends can serve.
    pub(crate) capacity_per_s: Option<f64>,
}

/// The concurrent requests of a pool in a region.
#[derive(Debug, Clone)]
pub(crate) struct Demand {
    /// Tenant and pool are named as in the admin API.
    pub(crate) tenant: String,
    pub(crate) pool: String,
    pub(crate) region: usize,
    pub(crate) requests: f64,
    pub(crate) observed_capacity: Option<u32>,
}

/// A failure, with the region in which it occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub(super) enum Incident {
    Nothing,
    RegionLost(usize),
    RegionCutOff(usize),
    LeaderLost(usize),
    /// Nothing passes between these two regions.
    LinkCut(usize, usize),
    /// Its backends pass their health checks, but respond [`Incident::DELAY`] later.
    RegionSlow(usize),
    /// Its backends pass their health checks, but respond with errors.
    RegionFailing(usize),
}

impl Setting {
    /// Returns a fleet without a history, with round trips by distance, and the same traffic for every tenant and region.
    pub(crate) fn assumed(directory: &Directory, nodes: usize) -> Self {
        let regions = directory.regions();
        let sites = regions.iter().map(|plan| Site {
            plan: plan.clone(),
            nodes,
            workers: nodes,
            round_trips: regions
                .iter()
                .map(|to| 2 * Link::between(plan.coordinates, to.coordinates).latency)
                .collect(),
            rates: directory.policy().tenants.iter().map(|tenant| f64::from(!tenant.suspended)).collect(),
            load: None,
            capacity_per_s: None,
        });
        Self {
            sites: sites.collect(),
            voters: Vec::new(),
            dead_voters: 0,
            has_rates: false,
            admitted_shares: BTreeMap::new(),
            demands: Vec::new(),
            has_all_demands: false,
            notes: Vec::new(),
        }
    }

    /// Scales the traffic to a total rate, and the measured loads and demands with it.
    pub(crate) fn scale_to(&mut self, per_second: f64) {
        let total: f64 = self.sites.iter().flat_map(|site| &site.rates).sum();
        let factor = per_second / total.max(f64::EPSILON);
        for site in &mut self.sites {
            site.load = site.load.map(|load| load * factor);
            for rate in &mut site.rates {
                *rate *= factor;
            }
        }
        if self.has_rates {
            for demand in &mut self.demands {
                demand.requests *= factor;
            }
        } else {
            self.has_all_demands = false;
        }
        self.has_rates = true;
    }

    /// Puts a region behind NAT. It must have no voter, and another region must stay public.
    pub(crate) fn put_behind_nat(&mut self, region: usize) {
        self.sites[region].plan.nat = Some(Nat::default());
        let name = self.name(region);
        self.notes
            .push(format!("{name} is behind NAT, so its clients connect to the nearest public region."));
    }

    pub(crate) fn find(&self, region: &str) -> Option<usize> {
        self.sites.iter().position(|site| site.plan.name == region)
    }

    pub(crate) fn name(&self, region: usize) -> &str {
        &self.sites[region].plan.name
    }

    /// Returns how many nodes of a region serve during an incident.
    pub(super) fn nodes_during(&self, incident: Incident, region: usize) -> usize {
        let nodes = self.sites[region].nodes;
        match incident {
            Incident::RegionLost(lost) if lost == region => 0,
            Incident::LeaderLost(leader) if leader == region => nodes.saturating_sub(1),
            _ => nodes,
        }
    }

    /// Returns the region that others cannot use during an incident.
    pub(super) fn failed_region(&self, incident: Incident) -> Option<RegionIndex> {
        match incident {
            Incident::LinkCut(..) => None,
            Incident::LeaderLost(region) if self.nodes_during(incident, region) > 0 => None,
            _ => RegionIndex::new(incident.region()?),
        }
    }

    /// Returns all incidents, beginning with [`Incident::Nothing`], and ending with those of degraded regions.
    pub(super) fn incidents(&self) -> Vec<Incident> {
        let regions = || (0..self.sites.len()).filter(|region| self.sites[*region].nodes > 0);
        let mut incidents = vec![Incident::Nothing];
        incidents.extend(regions().map(Incident::RegionLost));
        if regions().count() > 1 {
            incidents.extend(regions().map(Incident::RegionCutOff));
        }
        incidents.extend(self.voters.first().copied().map(Incident::LeaderLost));
        // With two regions, this would cut each of them off.
        if regions().count() > 2 {
            let mut links = BTreeSet::new();
            for one in regions() {
                let is_linked = |other: &usize| self.sites[one].plan.has_links_to(&self.sites[*other].plan);
                let mut others: Vec<_> = regions().filter(|other| *other != one).filter(is_linked).collect();
                others.sort_by_key(|other| self.sites[one].round_trips[*other]);
                links.extend(
                    others.into_iter().take(LINKS_PER_REGION).map(|other| (one.min(other), one.max(other))),
                );
            }
            incidents.extend(links.into_iter().map(|(one, other)| Incident::LinkCut(one, other)));
        }
        incidents.extend(regions().map(Incident::RegionSlow));
        incidents.extend(regions().map(Incident::RegionFailing));
        incidents
    }
}

impl Incident {
    pub(super) const DELAY: Duration = Duration::from_secs(2);

    /// Returns the region whose backends serve badly.
    pub(super) fn degraded_region(self) -> Option<RegionIndex> {
        if let Self::RegionSlow(region) | Self::RegionFailing(region) = self {
            RegionIndex::new(region)
        } else {
            None
        }
    }

    pub(super) fn region(self) -> Option<usize> {
        match self {
            Self::Nothing => None,
            Self::RegionLost(region)
            | Self::RegionCutOff(region)
            | Self::LeaderLost(region)
            | Self::RegionSlow(region)
            | Self::RegionFailing(region)
            | Self::LinkCut(region, _) => Some(region),
        }
    }

    /// Returns the second region of a link.
    pub(super) fn other_region(self) -> Option<usize> {
        if let Self::LinkCut(_, other) = self { Some(other) } else { None }
    }

    /// Returns whether the nodes of `region` run, but have lost links.
    pub(super) fn isolates(self, region: usize) -> bool {
        self == Self::RegionCutOff(region)
            || matches!(self, Self::LinkCut(one, other) if [one, other].contains(&region))
    }

    pub(super) fn title(self, setting: &Setting) -> String {
        match self {
            Self::Nothing => "no failure".to_owned(),
            Self::RegionLost(region) => format!("{} lost", setting.name(region)),
            Self::RegionCutOff(region) => format!("{} cut off", setting.name(region)),
            Self::LeaderLost(_) => "leader lost".to_owned(),
            Self::LinkCut(one, other) => format!("{} - {} cut", setting.name(one), setting.name(other)),
            Self::RegionSlow(region) => format!("{} slow", setting.name(region)),
            Self::RegionFailing(region) => format!("{} failing", setting.name(region)),
        }
    }
}

/// The links of a region to this many of its nearest neighbours are cut. All pairs would take too long in a large fleet.
const LINKS_PER_REGION: usize = 2;
