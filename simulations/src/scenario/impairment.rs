//! The keys that describe how a fault impairs links or backends.

use std::time::Duration;

use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::toml_tree::Node;

use super::context::{Context, entry};
use super::load::check_path;
use super::table::{Table, Written, written};
use super::values::{boolean, integer, one_of, share, size, span, text};

written! {
    /// The effects of a fault on the packets of a link.
    #[derive(Debug, Clone, Copy, PartialEq, Default)]
    pub struct LinkImpairment {
        /// Additional latency of every packet.
        pub latency: Duration = span().optional(),
        /// Maximum random latency in addition, uniformly distributed.
        pub jitter: Duration = span().optional(),
        /// The share of packets that are lost.
        pub loss: f64 = share().optional(),
        /// The share of datagrams that arrive twice.
        pub duplicates: f64 = share().optional(),
        /// The share of datagrams that are held back until later ones have overtaken them.
        pub reordered: f64 = share().optional(),
        /// Bandwidth in bytes per second; unlimited if absent.
        pub bytes_per_second: Option<u64> = size::<u64>(1_000..=1_000_000_000_000).optional(),
        /// The longest time that a packet waits for the bandwidth before it is dropped; 250 ms if absent.
        pub queue: Option<Duration> = span().optional().check(check_queue),
    }
}

written! {
    /// The effects of a fault on backends.
    #[derive(Debug, Clone, PartialEq)]
    pub struct BackendFault {
        /// Affects only the requests whose path begins with this; all requests if absent.
        pub path_prefix: Option<String> = text().then(check_path).optional(),
        /// Additional response time.
        pub latency: Duration = span().optional(),
        /// The share of requests that fail.
        pub errors: f64 = share().optional(),
        /// The status of the requests that fail; 500 if absent.
        pub status: Option<u16> = integer::<u16>(500..=599).optional(),
        /// Whether the backends refuse every connection.
        pub down: bool = boolean().optional(),
        /// How many of each region's backends stay up despite `down`; none if absent.
        pub spared: Option<u32> = integer::<u32>(1..=40).optional(),
        /// Whether health checks are affected like requests or always succeed.
        pub checks: Checks = one_of(CHECKS).or("as-requests"),
    }
}

/// The effect of a backend fault on health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    /// Health checks succeed immediately.
    Healthy,
    /// Health checks are affected like requests.
    AsRequests,
}

pub(super) fn impairment(table: &mut Table<'_>) -> Option<LinkImpairment> {
    let impairment = LinkImpairment::visit(table)?;
    if impairment == LinkImpairment::default() {
        let help = "add `loss = 0.2`, or another of its keys";
        table.source?.0.diagnostics.error_with(table.location(), "a link without a fault", help);
    }
    Some(impairment)
}

fn check_queue(context: &Context<'_>, fault: &Node, queue: &Located<Option<Duration>>) {
    if queue.value.is_some() && entry(fault, "bytes_per_second").is_none() {
        let message = "packets only queue on a link with limited bandwidth";
        context.diagnostics.error_with(
            queue.location,
            message,
            "add `bytes_per_second`, or leave `queue` out",
        );
    }
}

pub(super) fn backend_fault(table: &mut Table<'_>) -> Option<BackendFault> {
    let fault = BackendFault::visit(table)?;
    let (Context { diagnostics, .. }, node) = table.source?;
    if fault.down && fault.checks == Checks::Healthy {
        diagnostics.error(node.location, "backends that refuse every connection refuse those of checks too");
    }
    if fault.path_prefix.is_some() && fault.down {
        diagnostics
            .error(node.location, "a backend refuses connections before it knows the path of a request");
    }
    if fault.spared.is_some() && !fault.down {
        diagnostics.error(node.location, "`spared` needs `down = true`");
    }
    if fault.status.is_some() && entry(node, "errors").is_none() {
        diagnostics.error(node.location, "`status` needs `errors`");
    }
    if let Some(tenant) = entry(node, "tenant").filter(|_| fault.down) {
        diagnostics.error_with(
            tenant.node.location,
            "a backend refuses connections before it knows the tenant of a request",
            "leave out `tenant`, or use `errors` or `latency` in place of `down`",
        );
    }
    Some(fault)
}

const CHECKS: &[(&str, Checks)] = &[("healthy", Checks::Healthy), ("as-requests", Checks::AsRequests)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Fault;
    use crate::testing::{assert_error, ms, scenario};

    fn link(keys: &str) -> String {
        format!("fault = [{{ kind = 'link', at = '1s', from = ['any'], to = ['any']{keys} }}]")
    }

    fn backends(keys: &str) -> String {
        format!("fault = [{{ kind = 'backends', at = '1s', regions = ['any'], {keys} }}]")
    }

    #[test]
    fn fault_of_a_link_must_have_an_effect() {
        assert_error(&[&link("")], "a link without a fault");
        assert_error(&[&link(", loss = 0")], "a link without a fault");
    }

    #[test]
    fn queue_needs_a_bandwidth() {
        assert_error(&[&link(", queue = '50ms'")], "add `bytes_per_second`");
        let limited = scenario(&[&link(", queue = '50ms', bytes_per_second = 1000")]);
        let Fault::Link { impairment, .. } = limited.faults[0].fault else { panic!() };
        assert_eq!(impairment.queue, Some(ms(50)));
    }

    #[test]
    fn share_written_as_a_percentage_results_in_a_suggestion() {
        assert_error(&[&link(", loss = 99.9")], "write 0.999");
    }

    #[test]
    fn health_checks_detect_a_fault_of_backends_by_default() {
        let Fault::Backends { how, .. } = scenario(&[&backends("errors = 0.5")]).faults.remove(0).fault
        else {
            panic!()
        };
        assert_eq!(
            how,
            BackendFault {
                latency: ms(0),
                errors: 0.5,
                status: None,
                down: false,
                spared: None,
                path_prefix: None,
                checks: Checks::AsRequests
            }
        );
    }

    #[test]
    fn status_is_that_of_errors() {
        assert_error(&[&backends("latency = '1s', status = 503")], "`status` needs `errors`");
    }

    #[test]
    fn backends_are_spared_only_from_being_down() {
        assert_error(&[&backends("errors = 0.5, spared = 1")], "`spared` needs `down = true`");
    }

    #[test]
    fn backends_that_are_down_cannot_pass_health_checks() {
        assert_error(&[&backends("down = true, checks = 'healthy'")], "refuse those of checks too");
    }
}
