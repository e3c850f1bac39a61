//! Follows the clients of each region to the nearest edge that is left for them, as DNS or a load balancer would.

use std::time::Duration;

use graticule_node_base::RegionIndex;

use super::setting::{Incident, Setting};
use super::trial::{Reply, Served, Trial};
use crate::imported::Flow;

/// The journeys during one incident, by class and region of the clients.
pub(super) struct Journeys(pub(super) Vec<Vec<Journey>>);

pub(super) struct Journey {
    /// The region that the clients connect to.
    pub(super) edge: Option<usize>,
    /// Its time includes the way to the edge.
    pub(super) reply: Reply,
}

impl Journeys {
    pub(super) fn new(
        setting: &Setting,
        classes: &[&Flow],
        usual: &Trial,
        trial: &Trial,
        incident: Incident,
    ) -> Self {
        let regions = 0..setting.sites.len();
        let journey = |class: usize, clients: usize| {
            let may_receive = |edge| {
                let receiving = classes[class].class.receiving.zip(RegionIndex::new(edge));
                receiving.is_none_or(|(regions, edge)| regions.contains(edge))
                    || matches!(usual.replies[class][edge], Some(Ok(_)))
            };
            let way = |edge| {
                if edge == clients { Duration::ZERO } else { setting.sites[clients].round_trips[edge] }
            };
            let open = regions
                .clone()
                .filter(|edge| may_receive(*edge))
                .filter_map(|edge| Some((edge, trial.replies[class][edge].as_ref()?)));
            match open.min_by_key(|(edge, _)| way(*edge)) {
                Some((edge, reply)) => Journey {
                    edge: Some(edge),
                    reply: reply
                        .clone()
                        .and_then(|served| avoid_outages(setting, classes[class], incident, edge, served))
                        .map(|served| Served { took: served.took + way(edge), ..served }),
                },
                None => Journey { edge: None, reply: Err("no-receiving-node".to_owned()) },
            }
        };
        Self(
            (0..classes.len())
                .map(|class| regions.clone().map(|clients| journey(class, clients)).collect())
                .collect(),
        )
    }
}

/// All simulated backends work. A request that they have served where the real ones are down goes on to the nearest region
/// that its rules prefer, or is refused.
fn avoid_outages(setting: &Setting, flow: &Flow, incident: Incident, edge: usize, served: Served) -> Reply {
    let outlook = flow.class.outlook;
    if outlook.is_fixed || !outlook.down.iter().any(|region| region.position() == served.region) {
        return Ok(served);
    }
    let is_reached = |region: &usize| match incident {
        Incident::RegionLost(lost) => *region != lost,
        Incident::RegionCutOff(isolated) => (*region == isolated) == (edge == isolated),
        Incident::Nothing | Incident::LeaderLost(_) | Incident::LinkCut(..) => true,
    };
    let round_trips = &setting.sites[edge].round_trips;
    let next = flow.class.tiers.iter().find_map(|tier| {
        let working = tier.difference(outlook.down).intersection(outlook.authorizers.unwrap_or(*tier));
        let regions =
            working.iter().map(RegionIndex::position).filter(|region| setting.sites[*region].nodes > 0);
        regions.filter(is_reached).min_by_key(|region| round_trips[*region])
    });
    let region = next.ok_or_else(|| BACKENDS_DOWN.to_owned())?;
    Ok(Served { region, took: served.took.saturating_sub(round_trips[served.region]) + round_trips[region] })
}

/// The reason of a refusal because of backends that are down in the real fleet.
pub(super) const BACKENDS_DOWN: &str = "no-healthy-backend";
