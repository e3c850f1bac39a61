//! Claims and DNS records for tests.

use graticule_node_policy::policy::{HostProof, ProofState};

use crate::ownership::{Aliases, Claimant, Observation};

pub(crate) fn claimant(id: &str) -> Claimant {
    Claimant {
        names: vec![format!("{id}.edge.net"), format!("{id}.app.example")],
        zone_name: Some(format!("{id}.edge.net")),
        zone_suffix: Some(".edge.net".to_owned()),
        is_successor: false,
    }
}

pub(crate) fn proof(host: &str, state: ProofState) -> HostProof {
    HostProof { host: host.parse().unwrap(), state, token: "secret".into(), is_demanded: true }
}

/// Returns the answers for a domain that has these records, each a type and a value. `ACME` is the CNAME for challenges.
pub(crate) fn observed(records: &[(&str, &str)]) -> Observation {
    let values = |kind: &str| -> Vec<String> {
        records.iter().filter(|(other, _)| *other == kind).map(|(_, value)| (*value).to_owned()).collect()
    };
    Observation {
        aliases: Aliases { targets: values("CNAME"), is_complete: true },
        challenge_aliases: Aliases { targets: values("ACME"), is_complete: true },
        texts: Some(values("TXT")),
        leads_to_fleet: None,
        addresses: Some(values("A").iter().map(|address| address.parse().unwrap()).collect()),
    }
}
