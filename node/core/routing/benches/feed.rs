//! Benchmarks the lookup of a client in a feed of a million networks.

#![expect(clippy::unwrap_used, reason = "the benchmark panics if its setup fails")]

use std::fmt::Write;
use std::net::Ipv4Addr;

use divan::{Bencher, black_box};
use graticule_node_policy::policy::parse_feed;

fn main() {
    divan::main();
}

/// Each lookup is for another address, so that the list does not stay in the processor's caches.
#[divan::bench(sample_count = 100, sample_size = 10_000)]
fn lookup(bencher: Bencher<'_, '_>) {
    let mut text = String::new();
    for number in 0..1_000_000_u32 {
        writeln!(text, "{}/24", Ipv4Addr::from(number << 12)).unwrap();
    }
    let list = parse_feed(text.as_bytes()).unwrap();
    let mut address = 0_u32;
    bencher.bench_local(|| {
        address = address.wrapping_add(0x9e37_79b9);
        list.contains(black_box(Ipv4Addr::from(address).into()))
    });
}
