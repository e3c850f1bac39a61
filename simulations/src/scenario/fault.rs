//! The kinds of faults, with their keys and effects.

use std::time::Duration;

use super::changes::{changed_rules, check_history, replaced_rules};
use super::form::{Flat, Form};
use super::impairment::{BackendFault, LinkImpairment, backend_fault, impairment};
use super::issuer::issuer_fault;
use super::primary::{Command, check_primary, command_keys};
use super::table::written;
use super::values::{boolean, integer, list, name_in, one_of, span, text, time};
use super::{IssuerFault, Rules, nat, select};
use crate::NatFault;

written! {
    /// A fault. Selectors are resolved to single nodes.
    #[derive(Debug, Clone, PartialEq)]
    pub enum Fault {
        /// Nodes crash without closing connections, and restart when the fault ends.
        Crash as "crash" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// What happens to their disks.
            disk: DiskFate = one_of(DISKS).or("kept"),
        },
        /// The nodes' processes stall while their machines keep running, and resume when the fault ends.
        Stall as "stall" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
        },
        /// Nodes drain. When the fault ends, the drain is cancelled if possible; otherwise the nodes are
        /// restarted.
        Drain as "drain" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
        },
        /// Nodes get only the traffic that no other can take, as after `graticule cordon`, until the fault ends.
        Cordon as "cordon" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
        },
        /// A part of a region's requests goes elsewhere, as after `graticule cordon --percent`, until the fault ends.
        Dial as "dial" {
            /// The region whose requests move.
            region: String = name_in("regions", "region").required("\"eu-central\""),
            /// Moves only requests of this tenant; all requests if absent.
            tenant: Option<String> = name_in("tenants", "tenant").optional(),
            /// The percentage that moves.
            percent: u8 = integer(1..=100).or("100"),
        },
        /// Nodes drain, stop and restart, one after the other.
        Upgrade as "upgrade" {
            /// The affected nodes, in this order.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// How long each node drains before it is stopped.
            drained: Duration = span().or("8s"),
            /// How long each node is down.
            stopped: Duration = span().or("1s"),
            /// How long a restarted node runs before the next one drains.
            pause: Duration = span().or("5s"),
        },
        /// All packets from the first nodes to the others are dropped. The other direction is not
        /// affected.
        Cut as "cut" {
            /// The sending nodes.
            from: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The receiving nodes.
            to: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
        },
        /// All packets between nodes of different groups are dropped.
        Partition as "partition" {
            /// The disjoint groups. A node in none of them can reach all others.
            groups: Vec<Vec<String>> = groups().required("[[\"label:europe\"], [\"label:america\"]]"),
        },
        /// Packets in one direction are delayed, lost, duplicated or reordered.
        Link as "link" {
            /// The sending nodes.
            from: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The receiving nodes.
            to: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The effects on packets.
            impairment: LinkImpairment = Flat(impairment),
        },
        /// The router of a site behind NAT forgets its mappings, or also gets a new public address. This happens at once,
        /// and is not undone.
        Nat as "nat" {
            /// The region behind the router.
            region: String = nat::site().required("\"office\""),
            /// What happens.
            how: NatFault = one_of(nat::FAULTS).required("\"flush\""),
        },
        /// The nodes' clocks drift. When the fault ends, the drift stops and the offset remains.
        Clock as "clock" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The drift in parts per million; negative if slow.
            drift_ppm: i32 = integer(-500_000..=1_000_000).required("500"),
        },
        /// Backends are slow, respond with 500, or refuse connections.
        Backends as "backends" {
            /// The regions of the backends.
            regions: Vec<String> = select::regions().required("[\"region:eu-central\"]"),
            /// Affects only requests of this tenant; all requests if absent.
            tenant: Option<String> = name_in("tenants", "tenant").optional(),
            /// The effects on requests.
            how: BackendFault = Flat(backend_fault),
        },
        /// The DNS names of nodes resolve to the addresses of other nodes, or do not resolve if there
        /// are none.
        Names as "names" {
            /// The nodes whose names are affected.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The nodes whose addresses they resolve to.
            to: Vec<String> = select::nodes().optional(),
        },
        /// The geo databases of nodes are replaced.
        Geo as "geo" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The replacement.
            how: GeoFault = one_of(GEO).required("\"garbage\""),
        },
        /// A tenant document is replaced on some nodes. When the fault ends, a newer version restores
        /// the old rules.
        Document as "document" {
            /// The affected nodes.
            nodes: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
            /// The tenant whose document is replaced.
            tenant: String = name_in("tenants", "tenant").required("\"berlin\""),
            /// The rules of the new document.
            rules: Rules = Flat(replaced_rules),
        },
        /// A changed document of a tenant is published through the fleet's history, as by `graticule
        /// apply`.
        Publish as "publish" {
            /// The tenant whose document changes.
            tenant: String = name_in("tenants", "tenant").required("\"berlin\"").check(check_history),
            /// The rules of the new document.
            rules: Rules = Flat(changed_rules),
            /// Whether the backends in the new document exist.
            backends: bool = one_of(BACKENDS).or("reachable"),
            /// Whether it takes effect on all nodes at once, which is only possible if it permits nothing
            /// new.
            now: bool = boolean().optional(),
        },
        /// The writes of a tenant wait, as after `graticule tenant hold`. It is released when the fault ends.
        Hold as "hold" {
            /// The tenant that is held.
            tenant: String = name_in("tenants", "tenant").required("\"berlin\"").check(check_primary),
            /// When the hold expires.
            max: Duration = time(Duration::from_secs(1)..=Duration::from_mins(10)).or("20s"),
            /// How the command is run.
            command: Command = Flat(command_keys),
        },
        /// The primary of a tenant moves, as by `graticule tenant move`.
        Move as "move" {
            /// The tenant that moves.
            tenant: String = name_in("tenants", "tenant").required("\"berlin\"").check(check_primary),
            /// The new primary region.
            to: String = name_in("regions", "region").required("\"us-east\""),
            /// The new cell; the present one if absent.
            pool: Option<String> = text().optional(),
            /// Whether it waits neither for the present primary nor for the voters.
            force: bool = boolean().optional(),
            /// How the command is run.
            command: Command = Flat(command_keys),
        },
        /// All primaries leave a region by force, as by `graticule tenant failover`.
        Failover as "failover" {
            /// The lost region.
            from: String = name_in("regions", "region").required("\"eu-central\""),
            /// The new primary region; each tenant's only standby if absent.
            to: Option<String> = name_in("regions", "region").optional(),
            /// How the command is run.
            command: Command = Flat(command_keys),
        },
        /// An issuer of tokens is down, responds late, or rotates its signing key.
        Issuer as "issuer" {
            /// The affected issuer.
            issuer: String = name_in("issuers", "issuer").required("\"login\""),
            /// The effect.
            how: IssuerFault = Flat(issuer_fault),
        },
    }
}

/// What happens to a machine's disk in a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFate {
    /// All files are kept.
    Kept,
    /// The files that the node wrote are lost; configuration, certificates and documents are restored.
    Lost,
}

/// The replacement of a node's geo database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GeoFault {
    /// A file that is not a database.
    Garbage,
    /// The first half of the database.
    Truncated,
    /// A database that contains no client address.
    Blank,
    /// No file.
    Missing,
}

impl Fault {
    /// Returns the affected nodes; none for commands and for faults of backends, routers and issuers.
    pub fn nodes(&self) -> Vec<String> {
        match self {
            Self::Crash { nodes, .. }
            | Self::Stall { nodes }
            | Self::Drain { nodes }
            | Self::Cordon { nodes }
            | Self::Upgrade { nodes, .. }
            | Self::Clock { nodes, .. }
            | Self::Names { nodes, .. }
            | Self::Geo { nodes, .. }
            | Self::Document { nodes, .. } => nodes.clone(),
            Self::Cut { from, to } | Self::Link { from, to, .. } => from.iter().chain(to).cloned().collect(),
            Self::Partition { groups } => groups.concat(),
            Self::Backends { .. }
            | Self::Nat { .. }
            | Self::Dial { .. }
            | Self::Hold { .. }
            | Self::Move { .. }
            | Self::Failover { .. }
            | Self::Publish { .. }
            | Self::Issuer { .. } => Vec::new(),
        }
    }

    /// Returns whether it may hold or move the primary of a tenant.
    pub(crate) fn places(&self, id: &str) -> bool {
        match self {
            Self::Hold { tenant, .. } | Self::Move { tenant, .. } => tenant == id,
            Self::Failover { .. } => true,
            _ => false,
        }
    }

    /// Returns whether it moves primaries without waiting for their writes.
    pub(crate) fn is_forced(&self) -> bool {
        matches!(self, Self::Move { force: true, .. } | Self::Failover { .. })
    }

    /// Returns the minimum duration of the fault's effects, regardless of its configured end.
    pub fn takes(&self) -> Duration {
        match self {
            Self::Upgrade { nodes, drained, stopped, pause } => {
                (*drained + *stopped + *pause).saturating_mul(u32::try_from(nodes.len()).unwrap_or(u32::MAX))
            }
            Self::Drain { .. } => LEAVING,
            _ => Duration::ZERO,
        }
    }

    /// Returns the reason why the fault is only possible in memory, if it is.
    pub(crate) fn needs_memory(&self) -> Option<&'static str> {
        match self {
            Self::Clock { .. } => Some("processes of one machine share its clock"),
            Self::Names { .. } => Some("processes of one machine share its resolver"),
            Self::Hold { .. } | Self::Move { .. } | Self::Failover { .. } | Self::Publish { .. } => {
                Some("they read their documents from files")
            }
            _ => None,
        }
    }
}

/// How long an idle node takes to drain: the default of `drain.delay`, and some tolerance.
const LEAVING: Duration = Duration::from_secs(6);

fn groups() -> Form<Vec<Vec<String>>> {
    list(GROUPS_MAX, select::nodes()).with("minItems", 2).then(|context, node, groups| {
        let mut seen = Vec::new();
        for group in &groups {
            if let Some(twice) = group.value.iter().find(|name| seen.contains(name)) {
                context.diagnostics.error(group.location, format!("`{twice}` is in two groups"));
            }
            seen.extend(&group.value);
        }
        // Count the groups in the file, because invalid ones have been reported and omitted.
        if node.as_list().is_some_and(|written| written.len() < 2) {
            context.diagnostics.error(node.location, "a partition has at least two groups");
        }
        Some(groups.into_iter().map(|at| at.value).collect())
    })
}

const DISKS: &[(&str, DiskFate)] = &[("kept", DiskFate::Kept), ("lost", DiskFate::Lost)];
const BACKENDS: &[(&str, bool)] = &[("reachable", true), ("unreachable", false)];
const GEO: &[(&str, GeoFault)] = &[
    ("garbage", GeoFault::Garbage),
    ("truncated", GeoFault::Truncated),
    ("blank", GeoFault::Blank),
    ("missing", GeoFault::Missing),
];
const GROUPS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use crate::testing::{assert_error, ms, scenario};

    fn fault(keys: &str) -> String {
        format!("fault = [{{ at = '10s', {keys} }}]")
    }

    #[test]
    fn partition_needs_two_disjoint_groups() {
        assert_error(&[&fault("kind = 'partition', groups = [['any']]")], "at least two groups");
        assert_error(
            &[&fault("kind = 'partition', groups = [['region:eu'], ['eu-2', 'us-1']]")],
            "`eu-2` is in two groups",
        );
    }

    #[test]
    fn invalid_group_causes_no_error_about_the_number_of_groups() {
        assert_error(&[&fault("kind = 'partition', groups = [['eu-1'], ['eu-9']]")], "`eu-9`");
    }

    #[test]
    fn upgrade_ends_after_the_pause_of_its_last_node() {
        let upgrade =
            fault("kind = 'upgrade', nodes = ['any'], drained = '3s', stopped = '2s', pause = '1s'");
        assert_eq!(scenario(&[&upgrade]).last_change(), ms(28_000));
    }

    #[test]
    fn documents_settle_25_seconds_later_for_each_staged_rollout() {
        let settled = |now: bool| {
            let publish = fault(&format!("kind = 'publish', tenant = 'shop', now = {now}"));
            scenario(&["fleet.history = { voters = 1 }", &publish]).documents_settled()
        };
        assert_eq!([true, false].map(settled), [ms(30_000), ms(55_000)]);
    }
}
