//! Generated scenarios in which faults interrupt the moves of a primary.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::{HISTORY_STAGE, REGIONS, groups, one_node};
use crate::random::{Purpose, generator};

/// Returns the text of a seed's scenario with three moves. Some follow a hold, and some are killed or repeated.
pub fn text_with_moves(seed: u64) -> String {
    let mut random = generator(seed, Purpose::Fault, &[4]);
    let mut primary = random.random_range(0..REGIONS.len());
    let mut text = format!(
        "title = \"Moves and generated faults of seed {seed}\"\nseed = {seed}\n{HISTORY_STAGE}\n{STAGE}primary.region = \"{}\"\n",
        REGIONS[primary]
    );
    let mut add =
        |at_ms: u64, keys: &str| text.extend(["\n[[fault]]\nat = \"", &at_ms.to_string(), "ms\"\n", keys]);
    for round in 0..3_u64 {
        let origin = REGIONS[primary];
        primary = (primary + random.random_range(1..REGIONS.len())) % REGIONS.len();
        let destination = REGIONS[primary];
        let called = one_node(&mut random, 2);
        let begin_ms = 1_000 + round * 6_000;
        let mut move_ms = begin_ms;
        if random.random_bool(0.4) {
            // The move may race with the expiry of the hold, or with its release.
            let max_s = random.random_range(1..=3_u8);
            let lasts_ms = random.random_range(1_000..5_000_u64);
            let keys = format!("kind = \"hold\"\nmax = \"{max_s}s\"\nfor = \"{lasts_ms}ms\"\n");
            add(begin_ms, &command(&mut random, &keys, &called));
            move_ms += random.random_range(0..2_000_u64);
        }
        let keys = format!("kind = \"move\"\nto = \"{destination}\"\n");
        add(move_ms, &command(&mut random, &keys, &called));
        if random.random_bool(0.5) {
            let other = one_node(&mut random, 2);
            add(move_ms + random.random_range(0..3_000_u64), &command(&mut random, &keys, &other));
        }
        let number = random.random_range(1..=2_u8);
        let victims = [
            FIRST_LEADER.to_owned(),
            called,
            format!("{origin}-{number}"),
            format!("{destination}-{number}"),
            format!("region:{origin}"),
        ];
        for _ in 0..random.random_range(1..=2_u8) {
            let victim = &victims[random.random_range(0..victims.len())];
            add(random.random_range(begin_ms..move_ms + MOVE_MS), &interruption(&mut random, victim));
        }
    }
    text
}

fn command(random: &mut SmallRng, keys: &str, node: &str) -> String {
    let killed_ms = if random.random_bool(0.3) { random.random_range(1..MOVE_MS) } else { 30_000 };
    format!("{keys}tenant = \"shop\"\nthrough = [\"{node}\"]\nkilled_after = \"{killed_ms}ms\"\n")
}

fn interruption(random: &mut SmallRng, victim: &str) -> String {
    let keys = match random.random_range(0..7_u8) {
        0..=2 => format!("kind = \"crash\"\nnodes = [\"{victim}\"]"),
        3 => format!("kind = \"stall\"\nnodes = [\"{victim}\"]"),
        4 => format!("kind = \"cut\"\nfrom = [\"any\"]\nto = [\"{victim}\"]"),
        _ => format!("kind = \"partition\"\ngroups = {}", groups(random, 2)),
    };
    format!("{keys}\nfor = \"{}ms\"\n", random.random_range(200..5_000_u64))
}

/// The loads and the tenant, whose table comes last.
const STAGE: &str = include_str!("moves.toml");
const FIRST_LEADER: &str = "eu-central-1";
/// Covers the round trips of a move, and the writes that it waits for.
const MOVE_MS: u64 = 700;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::parse;
    use crate::testing::ms;

    #[test]
    fn moves_of_every_seed_end_before_its_objective_begins() {
        for seed in 0..100 {
            let scenario = parse(seed, text_with_moves(seed)).unwrap();
            assert!(scenario.placements_settled().unwrap() < ms(62_000), "{seed}");
        }
    }
}
