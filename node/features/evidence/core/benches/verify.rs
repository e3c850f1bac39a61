//! Measures reading and verifying the report of a month with 50 nodes, each of which has 1,000 active tenants.
//!
//! The tenant is active on half of the nodes. Making the report takes a few minutes.

use divan::Bencher;
use divan::counter::BytesCount;
use graticule_node_evidence_core::testing::{ALWAYS, Ca, JANUARY_S, Node, activity, rules, subject};
use graticule_node_evidence_core::{Demand, Destination, Event, Period, Report, Verdict, verify};

fn main() {
    divan::main();
}

#[divan::bench(sample_count = 3, sample_size = 1)]
fn month_of_50_nodes(bencher: Bencher<'_, '_>) {
    let ca = Ca::new("ca", ALWAYS);
    let (json, authorities) = (report(&ca).to_json(), ca.authorities());
    bencher.counter(BytesCount::of_slice(&json)).bench(|| {
        let report = Report::parse(&json).expect("a report");
        assert_eq!(verify(&report, &authorities, &[], &Demand::default()).verdict, Verdict::Consistent);
    });
}

fn report(ca: &Ca) -> Report {
    let (tenant, period) = (subject("acme"), Period::month_of(JANUARY_S));
    let events = [Event::Decrypted, Event::Served, Event::Refused, Event::Logged(Destination::Node)];
    let active =
        [(tenant.clone(), activity(&rules("allow = ['set:EU']"), &events.map(|event| (event, 12_345))))];
    let names = (0..25).flat_map(|number| [format!("de-{number}"), format!("us-{number}")]);
    let nodes: Vec<Node> = names.map(|name| Node::new(ca, &name)).collect();
    let seen: Vec<_> = nodes.iter().map(Node::sighting).collect();
    let parts = nodes.into_iter().filter_map(|mut node| {
        node.strangers = 1_000;
        let tenants = if node.name.starts_with("de") { &active[..] } else { &[] };
        // A part has three days beyond its period.
        for hour in 0..(31 + 3) * 24 {
            node.seal(node.hour(hour, seen.clone()), tenants);
        }
        node.part(&tenant, period)
    });
    Report::new(tenant.clone(), period, parts.collect(), Vec::new())
}
