//! Describes faults for people.

use std::time::Duration;

use crate::NatFault;
use crate::scenario::{BackendFault, DiskFate, Fault, IssuerFault, LinkImpairment};

/// Returns a short description of a fault, as shown in reports.
pub(super) fn words(fault: &Fault) -> String {
    let list = |names: &[String]| names.join(", ");
    match fault {
        Fault::Crash { nodes, disk: DiskFate::Kept } => format!("crash of {}", list(nodes)),
        Fault::Crash { nodes, disk: DiskFate::Lost } => format!("crash of {}, with the disk", list(nodes)),
        Fault::Stall { nodes } => format!("stall of {}", list(nodes)),
        Fault::Drain { nodes } => format!("drain of {}", list(nodes)),
        Fault::Cordon { nodes } => format!("cordon of {}", list(nodes)),
        Fault::Dial { region, tenant, percent } => {
            format!("cordon of {region} for {percent} % of {}", tenant.as_deref().unwrap_or("all tenants"))
        }
        Fault::Upgrade { nodes, .. } => format!("upgrade of {}, one by one", list(nodes)),
        Fault::Cut { from, to } => format!("packets from {} to {} dropped", list(from), list(to)),
        Fault::Partition { groups } => {
            let groups: Vec<_> = groups.iter().map(|group| list(group)).collect();
            format!("partition: {}", groups.join(" | "))
        }
        Fault::Link { from, to, impairment } => {
            format!("from {} to {}: {}", list(from), list(to), impairment_words(impairment))
        }
        Fault::Nat { region, how: NatFault::Flush } => format!("NAT of {region} forgets its mappings"),
        Fault::Nat { region, how: NatFault::NewAddress } => format!("NAT of {region} gets a new address"),
        Fault::Clock { nodes, drift_ppm } => format!("clocks of {} drift by {drift_ppm} ppm", list(nodes)),
        Fault::Backends { regions, tenant, how } => {
            let whose = tenant.as_ref().map_or_default(|tenant| format!(" of {tenant}"));
            format!("backends{whose} in {}: {}", list(regions), backend_words(how))
        }
        Fault::Names { nodes, to } if to.is_empty() => format!("names of {} do not resolve", list(nodes)),
        Fault::Names { nodes, to } => format!("names of {} resolve to {}", list(nodes), list(to)),
        Fault::Geo { nodes, how } => format!("geo database of {} {how:?}", list(nodes)).to_lowercase(),
        Fault::Publish { tenant, backends, now, .. } => {
            let broken = if *backends { "" } else { " without backends" };
            format!("publication of a document of {tenant}{broken}{}", if *now { ", at once" } else { "" })
        }
        Fault::Document { nodes, tenant, .. } => format!("new document of {tenant} on {}", list(nodes)),
        Fault::Hold { tenant, .. } => format!("hold of {tenant}"),
        Fault::Move { tenant, to, pool, force, .. } => {
            let cell = pool.as_ref().map_or_default(|pool| format!(", cell {pool}"));
            format!("{}move of {tenant} to {to}{cell}", if *force { "forced " } else { "" })
        }
        Fault::Failover { from, to, .. } => {
            format!("failover from {from} to {}", to.as_deref().unwrap_or("the standbys"))
        }
        Fault::Issuer { issuer, how } => issuer_words(issuer, *how),
    }
}

fn backend_words(how: &BackendFault) -> String {
    let mut what = Vec::new();
    what.extend((!how.latency.is_zero()).then(|| format!("{:?} slower", how.latency)));
    what.extend((how.errors > 0.0).then(|| format!("{} % errors", how.errors * 100.0)));
    what.extend(how.down.then(|| "down".to_owned()));
    what.extend(how.spared.map(|spared| format!("except {spared}")));
    what.extend(how.path_prefix.as_ref().map(|prefix| format!("only {prefix}")));
    what.join(", ")
}

fn issuer_words(issuer: &str, how: IssuerFault) -> String {
    match how {
        IssuerFault::Down => format!("issuer {issuer} down"),
        IssuerFault::Slow { latency } => format!("issuer {issuer} {latency:?} slower"),
        IssuerFault::Rotated { overlap } => {
            format!("new key of issuer {issuer}, the old one ends in {overlap:?}")
        }
    }
}

fn impairment_words(impairment: &LinkImpairment) -> String {
    let mut words = Vec::new();
    let mut time = |what: &str, time: Duration| {
        if !time.is_zero() {
            words.push(format!("{time:?} {what}"));
        }
    };
    time("longer", impairment.latency);
    time("jitter", impairment.jitter);
    for (what, share) in
        [("lost", impairment.loss), ("twice", impairment.duplicates), ("out of order", impairment.reordered)]
    {
        if share > 0.0 {
            words.push(format!("{} % {what}", share * 100.0));
        }
    }
    words.extend(impairment.bytes_per_second.map(|rate| format!("{rate} bytes/s")));
    words.extend(impairment.queue.map(|queue| format!("a queue of {queue:?}")));
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_described_with_everything_that_they_change() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let impairment =
            LinkImpairment { latency: Duration::from_millis(40), loss: 0.25, ..Default::default() };
        let link = Fault::Link { from: names(&["eu-1"]), to: names(&["us-1", "us-2"]), impairment };
        assert_eq!(words(&link), "from eu-1 to us-1, us-2: 40ms longer, 25 % lost");
        let groups = vec![names(&["eu-1", "eu-2"]), names(&["us-1"])];
        assert_eq!(words(&Fault::Partition { groups }), "partition: eu-1, eu-2 | us-1");
        assert_eq!(
            words(&Fault::Names { nodes: names(&["a"]), to: Vec::new() }),
            "names of a do not resolve"
        );
    }
}
