//! Follows the clients of each region to the nearest edge that is left for them, as DNS or a load balancer would.

use std::time::Duration;

use graticule_node_base::RegionIndex;

use super::setting::Setting;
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
    pub(super) fn new(setting: &Setting, classes: &[&Flow], usual: &Trial, trial: &Trial) -> Self {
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
                    reply: reply.clone().map(|served| Served { took: served.took + way(edge), ..served }),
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
