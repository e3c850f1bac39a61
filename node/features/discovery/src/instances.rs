//! Turns the instances of a service into endpoints, and resolves those that have host names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use graticule_node_base::resolved::{Family, Instance};
use graticule_node_policy::policy::Pool;
use graticule_node_routing::pool::{Endpoint, SourceReport};
use graticule_node_runtime::world::Names;
use tokio::time::{Instant, timeout_at};

/// The last known addresses of the host names in one service.
#[derive(Default)]
pub(super) struct InstanceResolver(BTreeMap<String, Vec<IpAddr>>);

impl InstanceResolver {
    /// An unusable instance is reported as an error, and does not affect the others.
    pub(super) async fn report(&mut self, names: &dyn Names, mut instances: Vec<Instance>) -> SourceReport {
        let portless =
            instances.iter().filter(|instance| instance.port == 0).map(|instance| &instance.host).min();
        let portless =
            portless.map(|host| format!("the instance at `{host}` is registered without this port"));
        instances.retain(|instance| instance.port != 0);
        instances.sort_by_key(|instance| instance.priority);
        instances.truncate(Pool::BACKENDS_MAX);
        let hosts =
            instances.iter().map(|instance| instance.host.as_str()).filter(|host| literal(host).is_none());
        let unresolved = self.resolve(names, hosts.collect()).await;
        let mut endpoints = Vec::new();
        for Instance { host, port, weight, priority } in instances {
            let addresses =
                literal(&host).into_iter().chain(self.0.get(&host).into_iter().flatten().copied());
            endpoints.extend(addresses.map(|address| Endpoint {
                priority,
                address: SocketAddr::new(address, port),
                weight,
            }));
        }
        endpoints.sort_unstable();
        match unresolved.or(portless) {
            Some(error) => SourceReport { endpoints: Some(endpoints), ..SourceReport::failed(&error) },
            None => SourceReport::found(endpoints),
        }
    }

    /// Looks up all hosts, and returns the first error.
    async fn resolve(&mut self, names: &dyn Names, hosts: BTreeSet<&str>) -> Option<String> {
        self.0.retain(|host, _| hosts.contains(host.as_str()));
        let deadline = Instant::now() + LOOKUPS_TIMEOUT;
        let look_up = |host| async move { (host, timeout_at(deadline, names.lookup(host)).await) };
        let mut lookups = stream::iter(hosts).map(look_up).buffer_unordered(LOOKUPS_MAX);
        let mut errors = BTreeSet::new();
        while let Some((host, result)) = lookups.next().await {
            match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(found) => {
                    let known = self.0.entry(host.to_owned()).or_default();
                    known.retain(|address| found.failed == Some(Family::of(*address)));
                    known.extend(found.addresses);
                    known.sort_unstable();
                    known.truncate(HOST_ADDRESSES_MAX);
                }
                Err(error) => {
                    errors.insert(format!("cannot resolve the instance `{host}`: {error}"));
                }
            }
        }
        errors.pop_first()
    }
}

/// Returns whether any instance needs a lookup.
pub(super) fn has_names(instances: &[Instance]) -> bool {
    instances.iter().any(|instance| literal(&instance.host).is_none())
}

fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

const LOOKUPS_MAX: usize = 8;
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(5);
const HOST_ADDRESSES_MAX: usize = 16;
