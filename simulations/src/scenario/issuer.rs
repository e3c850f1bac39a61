//! The table `[issuers.<name>]`, and the faults of issuers.

use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_core::document::reading::{Entry, shortened};

use super::Scenario;
use super::context::{Context, entry};
use super::form::{Form, named};
use super::table::{Table, Written, written};
use super::values::{moment, name_in, one_of, span, time};
use crate::plan::IssuerPlan;

written! {
    /// An OIDC issuer.
    struct Issuer {
        /// The name of the region where its host is.
        region: String = name_in("regions", "region").required("\"eu-central\""),
        /// How long its tokens are valid.
        token_lifetime: Duration = time(Duration::from_mins(1)..=Scenario::DURATION_MAX).or("5m"),
    }
}

/// The effect of a fault on an issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IssuerFault {
    /// It refuses the connections of nodes.
    Down,
    /// It responds late.
    Slow {
        /// The additional time for each response.
        latency: Duration,
    },
    /// It publishes a new key, and signs with it at once.
    Rotated {
        /// How long the previous key remains published.
        overlap: Duration,
    },
}

written! {
    /// The keys of an issuer's fault.
    struct FaultKeys {
        /// What happens to the issuer.
        how: IssuerFault = one_of(FAULTS).required("\"down\""),
        /// With `slow`: the additional time for each response; 5 s if absent.
        latency: Option<Duration> = span().optional(),
        /// With `rotated`: how long the previous key remains published; 5 min if absent.
        overlap: Option<Duration> = moment().optional(),
    }
}

/// The valid issuers.
pub(super) fn issuers() -> Form<Vec<IssuerPlan>> {
    named(issuer).with("maxProperties", ISSUERS_MAX).then(|context, node, issuers| {
        if issuers.len() > ISSUERS_MAX {
            context.diagnostics.error(node.location, format!("expected at most {ISSUERS_MAX} issuers"));
        }
        Some(issuers)
    })
}

fn issuer(context: &Context<'_>, entry: &Entry, written: Option<Issuer>) -> Option<IssuerPlan> {
    // Like the name of a region, it must be a DNS label.
    if entry.key.parse::<RegionName>().is_err() {
        let message = format!("an issuer cannot be called `{}`", shortened(&entry.key));
        context.diagnostics.error_with(entry.location, message, "use a-z, 0-9 and `-`, as in a host name");
    }
    let Issuer { region, token_lifetime } = written?;
    let coordinates = context.fleet.region(&region)?.coordinates;
    Some(IssuerPlan { name: entry.key.clone(), coordinates, token_lifetime })
}

/// Reads the effect of a fault, and reports keys that belong to other effects.
pub(super) fn issuer_fault(table: &mut Table<'_>) -> Option<IssuerFault> {
    let FaultKeys { how, latency, overlap } = FaultKeys::visit(table)?;
    let (fault, unused) = match how {
        IssuerFault::Down => (how, ["latency", "overlap"]),
        IssuerFault::Slow { latency: usual } => {
            (IssuerFault::Slow { latency: latency.unwrap_or(usual) }, ["overlap"; 2])
        }
        IssuerFault::Rotated { overlap: usual } => {
            (IssuerFault::Rotated { overlap: overlap.unwrap_or(usual) }, ["latency"; 2])
        }
    };
    let (context, node) = table.source?;
    if let Some(unused) = unused.iter().find_map(|key| entry(node, key)) {
        let message = format!("`{}` has no effect on this fault", unused.key);
        let help = "use `latency` with `slow`, and `overlap` with `rotated`";
        context.diagnostics.error_with(unused.location, message, help);
    }
    Some(fault)
}

const FAULTS: &[(&str, IssuerFault)] = &[
    ("down", IssuerFault::Down),
    ("slow", IssuerFault::Slow { latency: Duration::from_secs(5) }),
    ("rotated", IssuerFault::Rotated { overlap: Duration::from_mins(5) }),
];
/// Maximum number of issuers. Each has an address that is numbered by one byte.
const ISSUERS_MAX: usize = 16;
