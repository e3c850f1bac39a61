//! The table `[issuers.<name>]`, and the faults of issuers.

use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::shortened;
use graticule_node_reader::toml_tree::Entry;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Fault;
    use crate::testing::{assert_error, is_valid, ms, scenario};

    const ISSUER: &str = "issuers.login = { region = 'us' }";

    fn fault(keys: &str) -> String {
        format!("fault = [{{ kind = 'issuer', at = '1s', issuer = 'login', {keys} }}]")
    }

    fn effect(keys: &str) -> IssuerFault {
        let Fault::Issuer { how, .. } = scenario(&[ISSUER, &fault(keys)]).faults[0].fault else { panic!() };
        how
    }

    #[test]
    fn issuer_is_in_its_region_and_its_tokens_last_five_minutes_by_default() {
        let fleet = scenario(&[ISSUER]).fleet;
        assert_eq!(fleet.issuers[0].coordinates, fleet.region("us").unwrap().coordinates);
        assert_eq!(fleet.issuers[0].token_lifetime, Duration::from_mins(5));
        assert!(!is_valid(&["issuers.login = { region = 'us', token_lifetime = '59s' }"]));
    }

    #[test]
    fn effects_have_defaults_that_their_keys_replace() {
        assert_eq!(effect("how = 'slow'"), IssuerFault::Slow { latency: ms(5_000) });
        assert_eq!(effect("how = 'slow', latency = '1ms'"), IssuerFault::Slow { latency: ms(1) });
        assert_eq!(effect("how = 'rotated'"), IssuerFault::Rotated { overlap: Duration::from_mins(5) });
        assert_eq!(effect("how = 'rotated', overlap = '0s'"), IssuerFault::Rotated { overlap: ms(0) });
    }

    #[test]
    fn key_of_another_effect_is_an_error() {
        assert_error(&[ISSUER, &fault("how = 'slow', overlap = '1s'")], "`overlap` has no effect");
        assert_error(&[ISSUER, &fault("how = 'rotated', latency = '1s'")], "`latency` has no effect");
    }

    #[test]
    fn there_are_at_most_16_issuers_whose_names_fit_into_host_names() {
        let issuers: Vec<_> =
            (0..17).map(|number| ISSUER.replace("login", &format!("login-{number}"))).collect();
        let issuers: Vec<_> = issuers.iter().map(String::as_str).collect();
        assert!(is_valid(&issuers[..16]));
        assert_error(&issuers, "at most 16 issuers");
        assert_error(&["issuers.log_in = { region = 'us' }"], "an issuer cannot be called `log_in`");
    }
}
