//! Rejects scenarios that real processes on one machine cannot run, before anything is started.

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics};

use crate::scenario::Scenario;

/// Returns diagnostics for everything in a scenario that only works in memory, with location and reason.
pub fn unsupported_in_live(file: &str, scenario: &Scenario) -> Vec<Diagnostic> {
    let page = Diagnostics::new(file);
    for timed in &scenario.faults {
        if let Some(reason) = timed.fault.needs_memory() {
            let message = format!("`{}` cannot happen to real processes: {reason}", timed.fault.kind());
            page.error_with(timed.location, message, HELP);
        }
    }
    if !scenario.fleet.issuers.is_empty() {
        let message = "real processes cannot reach simulated issuers: of consumers, only API keys work here";
        page.error_with(scenario.issuers_location, message, HELP);
    }
    if scenario.fleet.stand_ins.is_some() {
        page.error_with(
            scenario.documents_location,
            "real processes cannot reach the stand-ins for your backends",
            HELP,
        );
    }
    if scenario.fleet.dns {
        page.error_with(
            scenario.dns_location,
            "real processes share one address, so DNS cannot tell them apart",
            HELP,
        );
    }
    if scenario.fleet.collector.is_some() {
        page.error_with(
            scenario.collector_location,
            "real processes cannot reach the simulated collector",
            HELP,
        );
    }
    if scenario.fleet.regions.iter().any(|region| region.nat.is_some()) {
        page.error_with(
            scenario.regions_location,
            "real processes of one machine cannot be behind NAT",
            HELP,
        );
    }
    if scenario.fleet.acme {
        let message = "real processes cannot reach the simulated ACME authority";
        page.error_with(scenario.acme_location, message, HELP);
    }
    let nodes = scenario.fleet.node_names().count();
    if nodes > NODES_MAX {
        let message = format!("{nodes} nodes are too many for one machine: there can be {NODES_MAX}");
        page.error_with(scenario.regions_location, message, HELP);
    }
    page.into_diagnostics()
}

const HELP: &str = "rehearse it in memory: graticule-sim run";
/// The number of relays, and of probes through them, grows quadratically with the number of nodes.
const NODES_MAX: usize = 24;

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;

    fn found(nodes: u8, fault: &str) -> Vec<String> {
        let text = format!(
            "title = \"t\"\nduration = \"60s\"\n[regions.a]\ncountry = \"DE\"\nlatitude = 1\nlongitude = 1\n\
             nodes = {nodes}\n[tenants]\n[[fault]]\nat = \"1s\"\nfor = \"1s\"\n{fault}\n"
        );
        let (scenario, found) = Scenario::parse("s", &Source::new("s.toml", text));
        let scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
        unsupported_in_live("s.toml", &scenario).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn unsupported_faults_are_reported_with_location_and_reason() {
        assert_eq!(
            found(2, "kind = \"clock\"\nnodes = [\"any\"]\ndrift_ppm = 5"),
            [
                "s.toml:12:8: error: `clock` cannot happen to real processes: processes of one machine share its clock\n  help: rehearse it in memory: graticule-sim run"
            ]
        );
        let names = found(2, "nodes = [\"any\"]\nkind = \"names\"");
        assert!(names[0].starts_with("s.toml:13:8: error: `names` cannot happen"), "{names:?}");
    }

    #[test]
    fn supported_faults_are_accepted() {
        for fault in ["kind = \"crash\"", "kind = \"stall\"", "kind = \"crash\"\ndisk = \"lost\""] {
            assert_eq!(found(2, &format!("{fault}\nnodes = [\"any\"]")), [""; 0], "{fault}");
        }
    }

    #[test]
    fn issuers_are_rejected() {
        let found = found(
            2,
            "kind = \"issuer\"\nissuer = \"login\"\nhow = \"down\"\n[issuers.login]\nregion = \"a\"",
        );
        let expected = "s.toml:15:2: error: real processes cannot reach simulated issuers";
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
    }

    #[test]
    fn acme_is_rejected() {
        let found = found(2, "kind = \"stall\"\nnodes = [\"any\"]\n[fleet]\nacme = true");
        assert!(found.len() == 1 && found[0].contains("simulated ACME authority"), "{found:?}");
    }

    #[test]
    fn nat_is_rejected() {
        let site = "[regions.b]\ncountry = \"DE\"\nlatitude = 1\nlongitude = 1\nnat = {}";
        let found = found(2, &format!("kind = \"nat\"\nregion = \"b\"\nhow = \"flush\"\n{site}"));
        assert!(found.len() == 1 && found[0].contains("cannot be behind NAT"), "{found:?}");
    }

    #[test]
    fn too_many_nodes_are_rejected() {
        let found = found(25, "kind = \"stall\"\nnodes = [\"any\"]");
        let expected = "s.toml:3:2: error: 25 nodes are too many for one machine: there can be 24";
        assert!(found[0].starts_with(expected), "{found:?}");
    }
}
