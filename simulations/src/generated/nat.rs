//! Sites behind NAT and the faults of their routers, as an addition to a generated scenario.

use std::fmt::Write;

use rand::RngExt;

use super::{FAULTS_BEGIN_BEFORE_MS, add_fault, one_of};
use crate::random::{Purpose, generator};

/// Puts one European region of a seed's scenario behind NAT, or both, and adds loads and faults for them.
pub(super) fn add_sites(text: &mut String, seed: u64) {
    let mut random = generator(seed, Purpose::Fault, &[5]);
    for site in SITES[random.random_range(0..SITES.len())] {
        let ports = one_of(&mut random, &["kept", "random"]);
        let idle = one_of(&mut random, &["15s", "30s"]);
        let mtu = one_of(&mut random, &["1280", "1420", "1500"]);
        let _ = write!(text, "\n[regions.{site}.nat]\nports = \"{ports}\"\nidle = \"{idle}\"\nmtu = {mtu}\n");
        for _ in 0..random.random_range(0..=3_u8) {
            let at_ms = random.random_range(2_000..FAULTS_BEGIN_BEFORE_MS);
            let how = one_of(&mut random, &["flush", "new-address"]);
            add_fault(text, at_ms, 1, &format!("kind = \"nat\"\nregion = \"{site}\"\nhow = \"{how}\"\n"));
        }
    }
    text.push_str(LOADS);
}

const SITES: [&[&str]; 3] = [&["eu-central"], &["eu-west"], &["eu-central", "eu-west"]];
const LOADS: &str = include_str!("nat.toml");
