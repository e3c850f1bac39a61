//! Generated scenarios: random faults for a fleet of nine nodes, derived from a seed.
//!
//! They are generated as text, so that a scenario that reveals a bug can be saved as a file.

use std::fmt::{Display, Write};
use std::io;

use graticule_node_reader::source::Source;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::random::{Purpose, generator};
use crate::scenario::Scenario;

mod consumers;
mod moves;
mod nat;

pub use consumers::text_with_consumers;
pub use moves::text_with_moves;

/// Reads the scenario that was generated for a seed.
pub fn parse(seed: u64, text: String) -> io::Result<Scenario> {
    parse_named(&format!("generated-{seed}"), text)
}

/// Reads a scenario that has no file. The error lists what is wrong with it.
pub(crate) fn parse_named(name: &str, text: String) -> io::Result<Scenario> {
    let (scenario, found) = Scenario::parse(name, &Source::new(format!("{name}.toml"), text));
    scenario.ok_or_else(|| {
        let lines: Vec<_> = found.iter().map(ToString::to_string).collect();
        io::Error::other(lines.join("\n"))
    })
}

/// Returns the text of a seed's scenario. Every fourth has a tenant with pins, and another fourth has sites behind NAT.
pub fn text(seed: u64) -> String {
    let mut random = generator(seed, Purpose::Fault, &[]);
    let mut text = format!("title = \"Generated faults of seed {seed}\"\nseed = {seed}\n{STAGE}");
    if seed % 4 == 3 {
        text += PINS;
    }
    for _ in 0..random.random_range(FAULTS) {
        let at_ms = random.random_range(2_000..FAULTS_BEGIN_BEFORE_MS);
        let lasts_ms = random.random_range(LASTING_MS);
        add_fault(&mut text, at_ms, lasts_ms, &fault(&mut random, 3));
    }
    if seed % 4 == 1 {
        nat::add_sites(&mut text, seed);
    }
    text
}

/// Returns the text of a seed's scenario for a fleet with a history of documents. One of them changes, and
/// faults interrupt its rollout.
pub fn text_with_history(seed: u64) -> String {
    let mut random = generator(seed, Purpose::Fault, &[1]);
    let mut text = format!(
        "title = \"A document and generated faults of seed {seed}\"\nseed = {seed}\n{HISTORY_STAGE}\n[[fault]]\nkind = \"publish\"\nat = \"{}ms\"\n{}",
        random.random_range(1_000..8_000),
        one_of(&mut random, &PUBLISHED),
    );
    for _ in 0..random.random_range(FAULTS) {
        let at_ms = random.random_range(1_000..14_000);
        let lasts_ms = random.random_range(200..8_000);
        add_fault(&mut text, at_ms, lasts_ms, &fault(&mut random, 2));
    }
    text
}

/// Returns the text of a seed's scenario in which demand exceeds a strict budget and moves between regions.
/// Every clock drifts as much as budgets tolerate.
pub fn text_with_budget(seed: u64) -> String {
    let mut random = generator(seed, Purpose::Fault, &[2]);
    let mut text =
        format!("title = \"A budget and generated faults of seed {seed}\"\nseed = {seed}\n{BUDGET_STAGE}");
    for region in REGIONS {
        let drift = one_of(&mut random, &["-1000", "1000"]);
        let keys = format!("nodes = [\"region:{region}\"]\ndrift_ppm = {drift}");
        let _ = write!(text, "\n[[fault]]\nkind = \"clock\"\nat = \"0s\"\n{keys}\n");
    }
    for _ in 0..=random.random_range(FAULTS) {
        let at_ms = random.random_range(500..18_000);
        let lasts_ms = random.random_range(LASTING_MS);
        let kind = random.random_range(0..PROCESS_AND_NETWORK_KINDS);
        add_fault(&mut text, at_ms, lasts_ms, &fault_of_kind(kind, &mut random, 2));
    }
    text
}

fn add_fault(text: &mut String, at_ms: impl Display, lasts_ms: impl Display, keys: &str) {
    // Writing to a string cannot fail.
    let _ = write!(text, "\n[[fault]]\nat = \"{at_ms}ms\"\nfor = \"{lasts_ms}ms\"\n{keys}");
}

/// Returns the keys of one fault. Each region has this number of `nodes`.
fn fault(random: &mut SmallRng, nodes: u32) -> String {
    fault_of_kind(random.random_range(0..KINDS), random, nodes)
}

fn fault_of_kind(kind: u32, random: &mut SmallRng, nodes: u32) -> String {
    let count = nodes;
    let nodes = some_nodes(random, nodes);
    match kind {
        0 | 1 => format!("kind = \"crash\"\nnodes = {nodes}\n"),
        2 => format!("kind = \"crash\"\nnodes = {nodes}\ndisk = \"lost\"\n"),
        3 | 4 => format!("kind = \"stall\"\nnodes = {nodes}\n"),
        5 | 6 => format!("kind = \"cut\"\nfrom = {nodes}\nto = {}\n", some_nodes(random, count)),
        7 => format!("kind = \"partition\"\ngroups = {}\n", groups(random, count)),
        8 => {
            let loss = f64::from(random.random_range(1..=40)) / 100.0;
            format!("kind = \"link\"\nfrom = {nodes}\nto = {}\nloss = {loss}\n", some_nodes(random, count))
        }
        9 => {
            let jitter = random.random_range(1..=80);
            let share = f64::from(random.random_range(1..=30)) / 100.0;
            let to = some_nodes(random, count);
            format!(
                "kind = \"link\"\nfrom = {nodes}\nto = {to}\njitter = \"{jitter}ms\"\nduplicates = {share}\nreordered = {share}\n"
            )
        }
        10 => {
            let how = random.random_range(0..3);
            let regions = format!("[\"region:{}\"]", one_of(random, &REGIONS));
            let how = ["latency = \"400ms\"\nchecks = \"healthy\"", "errors = 0.5", "down = true"][how];
            format!("kind = \"backends\"\nregions = {regions}\n{how}\n")
        }
        11 => format!(
            "kind = \"clock\"\nnodes = {nodes}\ndrift_ppm = {}\n",
            random.random_range(-50_000..=50_000)
        ),
        12 => format!("kind = \"names\"\nnodes = {nodes}\n"),
        13 | 14 => format!("kind = \"drain\"\nnodes = {nodes}\n"),
        15 => format!("kind = \"upgrade\"\nnodes = [\"{}\"]\npause = \"1s\"\n", one_node(random, count)),
        _ => {
            let how = one_of(random, &["garbage", "truncated", "blank", "missing"]);
            format!("kind = \"geo\"\nnodes = {nodes}\nhow = \"{how}\"\n")
        }
    }
}

/// Returns a selector for a node or a region.
fn some_nodes(random: &mut SmallRng, nodes: u32) -> String {
    match random.random_range(0..4) {
        0 => format!("[\"region:{}\"]", one_of(random, &REGIONS)),
        _ => format!("[\"{}\"]", one_node(random, nodes)),
    }
}

fn one_node(random: &mut SmallRng, nodes: u32) -> String {
    let region = one_of(random, &REGIONS);
    format!("{region}-{}", random.random_range(1..=nodes))
}

/// Returns all nodes in two groups, split by region or at random.
fn groups(random: &mut SmallRng, nodes: u32) -> String {
    let mut groups = [Vec::new(), Vec::new()];
    let by_region = random.random();
    for region in REGIONS {
        let side = usize::from(random.random::<bool>());
        for node in 1..=nodes {
            let side = if by_region { side } else { usize::from(random.random::<bool>()) };
            groups[side].push(format!("\"{region}-{node}\""));
        }
    }
    if groups.iter().any(Vec::is_empty) {
        return "[[\"region:eu-central\"], [\"region:us-east\"]]".to_owned();
    }
    format!("[[{}], [{}]]", groups[0].join(", "), groups[1].join(", "))
}

fn one_of<'w>(random: &mut SmallRng, words: &[&'w str]) -> &'w str {
    words[random.random_range(0..words.len())]
}

const REGIONS: [&str; 3] = ["eu-central", "us-east", "eu-west"];
/// Number of cases in `fault_of_kind`.
const KINDS: u32 = 17;
/// The first of these are crashes, stalls and faults of links.
const PROCESS_AND_NETWORK_KINDS: u32 = 10;
/// Number of faults in one scenario.
const FAULTS: std::ops::RangeInclusive<u32> = 1..=5;
/// Faults start in the first half, which leaves time for all nodes to agree again.
const FAULTS_BEGIN_BEFORE_MS: u64 = 28_000;
const LASTING_MS: std::ops::Range<u64> = 200..10_000;

/// The fleet, the tenants and their load.
const STAGE: &str = include_str!("generated/stage.toml");
/// A further tenant, with its load.
const PINS: &str = include_str!("generated/pins.toml");

/// The same for a fleet with a history of documents.
const HISTORY_STAGE: &str = include_str!("generated/history.toml");
/// The same for a fleet with a budget.
const BUDGET_STAGE: &str = include_str!("generated/budgets.toml");
/// Documents that are published: broken, stricter and equal ones.
const PUBLISHED: [&str; 5] = [
    "tenant = \"berlin\"\nbackends = \"unreachable\"\n",
    "tenant = \"globe\"\nbackends = \"unreachable\"\n",
    "tenant = \"union\"\nresidency = { allow = [\"set:EU\"], deny = [\"country:IE\"] }\n",
    "tenant = \"globe\"\nresidency = { allow = [\"set:EU\"] }\nnow = true\n",
    "tenant = \"berlin\"\n",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(seed: u64) -> Scenario {
        parse(seed, text(seed)).unwrap()
    }

    #[test]
    fn every_seed_generates_a_valid_scenario() {
        for seed in 0..500 {
            let made = scenario(seed);
            assert!(
                !made.faults.is_empty() && made.last_change() + made.convergence <= made.duration,
                "{seed}"
            );
            let made = parse(seed, text_with_history(seed)).unwrap();
            assert!(made.faults.len() > 1 && made.documents_settled() <= made.duration, "{seed}");
            assert!(parse(seed, text_with_budget(seed)).unwrap().faults.len() > 4, "{seed}");
        }
    }

    #[test]
    fn every_kind_of_fault_is_generated() {
        let mut kinds: Vec<_> =
            (0..300).flat_map(|seed| scenario(seed).faults).map(|timed| timed.fault.kind()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let made = [
            "backends",
            "clock",
            "crash",
            "cut",
            "drain",
            "geo",
            "link",
            "names",
            "nat",
            "partition",
            "stall",
            "upgrade",
        ];
        assert_eq!(kinds, made);
    }
}
