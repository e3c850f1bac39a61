//! Checks that the limits of a node add up to less than those of its process.

use super::*;

const CONNECTIONS: &str = "ingress.limits.connections_max";
const REQUESTS: &str = "limits.requests_in_flight_max";

#[test]
fn default_sizes_leave_a_quarter_of_the_memory() {
    for (mebibytes, workers) in [(128, 2), (512, 1), (512, 8), (2_048, 2), (4_096, 64)] {
        let mut config = read(MINIMAL);
        config.fit_memory(mebibytes << 20, workers);
        let limits = config.worker_limits;
        let of_worker = u64::from(config.ingress.limits.buffered_bytes_max)
            + limits.backlog_bytes_max
            + 4 * u64::from(limits.growth_bytes_max)
            + (3 << 20) * limits.encoders_max as u64;
        let sum = (config.cache.bytes_max + workers * of_worker) >> 20;
        assert!((mebibytes / 2..=mebibytes / 4 * 3).contains(&sum), "{sum} of {mebibytes} MiB");
        assert_eq!(config.bucket_bytes_max >> 20, mebibytes / 16);
    }
}

#[test]
fn written_sizes_stay_even_if_they_are_the_defaults() {
    let text = format!("{MINIMAL}[cache]\nbytes_max = '256MiB'");
    let variable = ("GRATICULE_INGRESS__LIMITS__BUFFERED_BYTES_MAX", "128MiB");
    let mut config = parse_with(&text, &[variable]).0.unwrap();
    config.fit_memory(128 << 20, 2);
    assert_eq!((config.cache.bytes_max, config.ingress.limits.buffered_bytes_max), (256 << 20, 128 << 20));
}

#[test]
fn sufficient_limits_change_no_setting() {
    for overrides in [&[][..], &[(CONNECTIONS, "100000")], &[(CONNECTIONS, "10"), (REQUESTS, "100000")]] {
        let written = parse_with(MINIMAL, overrides).0.unwrap();
        for open_files_max in [written.open_files_needed(2), u64::MAX] {
            let mut config = written.clone();
            config.fit_memory(64 << 30, 2);
            assert_eq!(config, written);
            config.fit_open_files(open_files_max, 2);
            assert!(
                2 * config.worker_limits.backend_connections_max >= config.requests_in_flight_max as usize
            );
            assert_eq!(NodeConfig { worker_limits: written.worker_limits, ..config }, written);
        }
    }
}

#[test]
fn connections_leave_the_reserve_whatever_is_written() {
    let overrides = [("ingress.dns", "127.0.0.1:5353"), (CONNECTIONS, "1000000"), (REQUESTS, "1000000")];
    for (open_files_max, reserve) in [(512, 384), (1_024, 512), (4_096, 2_048), (65_536, 2_048)] {
        for written in 1..=overrides.len() {
            let mut config = parse_with(MINIMAL, &overrides[..written]).0.unwrap();
            config.fit_open_files(open_files_max, 4);
            let clients = config.ingress.limits.connections_max + config.ingress.limits.dns_connections_max;
            let backends = 4 * config.worker_limits.backend_connections_max as u64;
            assert!(u64::from(clients) + backends + reserve <= open_files_max, "{clients} and {backends}");
            assert!(backends >= u64::from(clients) / 6, "{clients} and {backends}");
        }
    }
}
