//! The table `nat` of a region, and the fault `nat`.

use std::time::Duration;

use graticule_node_reader::toml_tree::Node;

use super::context::Context;
use super::form::{Form, table};
use super::table::written;
use super::values::{integer, name_in, one_of, time};
use crate::{Nat, NatFault};

written! {
    /// The router of a site behind NAT.
    struct NatSettings {
        /// Whether a flow keeps its port if that is free, or gets a random one for each destination.
        ports: bool = one_of(PORTS).or("kept"),
        /// How long a mapping lasts after its last outgoing packet.
        idle: Duration = time(Duration::from_secs(1)..=Duration::from_hours(1)).or("30s"),
        /// The largest IP packet that passes, in bytes.
        mtu: usize = integer(1_280..=1_500).or("1500"),
    }
}

pub(super) fn settings() -> Form<Nat> {
    table::<NatSettings>().then(|_, _, NatSettings { ports, idle, mtu }| {
        Some(Nat { has_random_ports: ports, idle, mtu_bytes: mtu })
    })
}

/// The name of a region behind NAT.
pub(super) fn site() -> Form<String> {
    name_in("regions", "region").then(check_has_nat)
}

fn check_has_nat(context: &Context<'_>, node: &Node, name: String) -> Option<String> {
    if context.fleet.region(&name).is_some_and(|region| region.nat.is_none()) {
        let help = format!("add `nat = {{}}` to `[regions.{name}]`");
        context.diagnostics.error_with(node.location, format!("`{name}` is not behind NAT"), help);
        return None;
    }
    Some(name)
}

pub(super) const FAULTS: &[(&str, NatFault)] =
    &[("flush", NatFault::Flush), ("new-address", NatFault::NewAddress)];
/// Values of `ports`, and whether they mean random ones.
const PORTS: &[(&str, bool)] = &[("kept", false), ("random", true)];

#[cfg(test)]
mod tests {
    use crate::Nat;
    use crate::plan::dns_name;
    use crate::testing::{EU_BEHIND_NAT, US_BEHIND_NAT, assert_error, ms, scenario};

    #[test]
    fn router_has_the_documented_defaults() {
        assert_eq!(scenario(&[EU_BEHIND_NAT]).fleet.regions[0].nat, Some(Nat::default()));
        let all = EU_BEHIND_NAT.replace("{}", "{ ports = 'random', idle = '5s', mtu = 1280 }");
        let expected = Nat { has_random_ports: true, idle: ms(5_000), mtu_bytes: 1_280 };
        assert_eq!(scenario(&[&all]).fleet.regions[0].nat, Some(expected));
    }

    #[test]
    fn one_region_must_be_public() {
        let edges = "load.web.edges = ['eu-1']";
        assert_error(&[EU_BEHIND_NAT, US_BEHIND_NAT, edges], "all regions are behind NAT");
    }

    #[test]
    fn fault_needs_a_region_behind_nat() {
        let fault = "fault = [{ kind = 'nat', at = '1s', region = 'us', how = 'flush' }]";
        assert_error(&[EU_BEHIND_NAT, fault], "`us` is not behind NAT");
    }

    #[test]
    fn clients_arrive_at_a_site_only_if_it_is_named() {
        let edges = |selectors: &str| {
            scenario(&[EU_BEHIND_NAT, &format!("load.web.edges = [{selectors}]")]).loads.remove(0).edges
        };
        assert_eq!(edges("'any'"), ["us-1"]);
        assert_eq!(edges("'any', 'eu-2'"), ["eu-2", "us-1"]);
        assert_eq!(edges("'region:eu'"), ["eu-1", "eu-2"]);
        assert_error(&[EU_BEHIND_NAT, "load.web.edges = ['set:EU']"], "selects only nodes behind NAT");
    }

    #[test]
    fn nodes_behind_nat_are_no_seeds_voters_or_name_servers() {
        let fleet = scenario(&[EU_BEHIND_NAT, "fleet.dns = true", "fleet.history.voters = 1"]).fleet;
        assert_eq!(fleet.seeds(), [dns_name("us-1")]);
        assert_eq!(fleet.voters().chain(fleet.name_servers()).collect::<Vec<_>>(), ["us-1"; 2]);
    }
}
