//! Tests the limits of settings against the ranges in `docs/generated/node-keys.md`.

use super::*;

fn is_valid(settings: &[(&str, &str)]) -> bool {
    let required = [("otlp.endpoint", "http://127.0.0.1:4318"), ("history.root", ROOT_KEY)];
    parse_with(MINIMAL, &[&required, settings].concat()).0.is_some()
}

#[test]
fn integers_are_accepted_exactly_within_their_ranges() {
    for (setting, least, most) in INTEGERS {
        let valid =
            [least - 1, least, most, most + 1].map(|value| is_valid(&[(setting, &value.to_string())]));
        assert_eq!(valid, [false, true, true, false], "{setting}");
    }
}

#[test]
fn durations_are_accepted_exactly_within_their_ranges() {
    for (setting, least_ms, most_ms) in [
        ("ingress.http2.ping_interval", 1_000, 3_600_000),
        ("ingress.http2.ping_timeout", 1_000, 3_600_000),
        ("mesh.open_timeout", 10, 60_000),
        ("drain.deadline", 100, 3_600_000),
        ("history.stage_time", 1_000, 25_000),
        ("usage.period", 1_000, 86_400_000),
        ("otlp.timeout", 100, 60_000),
        ("otlp.metrics_interval", 100, 3_600_000),
    ] {
        let is_valid = |millis: u32| is_valid(&[("drain.delay", "0s"), (setting, &format!("{millis}ms"))]);
        let valid = [least_ms - 1, least_ms, most_ms, most_ms + 1].map(is_valid);
        assert_eq!(valid, [false, true, true, false], "{setting}");
    }
}

#[test]
fn short_spellings_mean_the_same_as_the_long_ones() {
    for (setting, short, long) in [
        ("ingress.http", ":80", "0.0.0.0:80"),
        ("ingress.https", ":443", "0.0.0.0:443"),
        ("ingress.tcp", ":5432", "0.0.0.0:5432"),
        ("metrics.listen", ":9902", "0.0.0.0:9902"),
        ("dns.servers", "192.0.2.1,::1,[::2],192.0.2.2:54", "192.0.2.1:53,[::1]:53,[::2]:53,192.0.2.2:54"),
        ("cache.bytes_max", "1GiB", "1073741824"),
        ("calls.bytes_max", "1MiB", "1048576"),
        ("ingress.limits.header_bytes_max", "64KiB", "65536"),
        ("ingress.limits.buffered_bytes_max", "256MiB", "268435456"),
        ("ingress.http2.stream_window_bytes", "1MB", "1000000"),
        ("usage.period", "1d", "24h"),
        ("drain.deadline", "1m30s", "90s"),
    ] {
        let read = |value| parse_with(MINIMAL, &[(setting, value)]).0.expect(setting);
        assert_eq!(read(short), read(long), "{setting}");
    }
    assert!(!is_valid(&[("mesh.advertise", ":7400")]) && !is_valid(&[("mesh.dial.a", ":7400")]));
}

#[test]
fn lists_are_accepted_up_to_their_limits() {
    for (setting, item, max) in [
        ("ingress.trusted", "2001:db8::#", 256),
        ("ingress.proxy_protocol", "2001:db8:#::/48", 256),
        ("mesh.seeds", "n#.example:7400", 64),
        ("dns.servers", "192.0.2.#:53", 8),
        ("geo.databases", "#.mmdb", 16),
    ] {
        let is_valid = |count: u32| {
            let items: Vec<_> = (1..=count).map(|at| item.replace('#', &at.to_string())).collect();
            let (table, key) = setting.split_once('.').unwrap();
            let header = if table == "mesh" { String::new() } else { format!("[{table}]\n") };
            parse_with(&format!("{MINIMAL}{header}{key} = {items:?}"), &[]).0.is_some()
        };
        assert_eq!([max, max + 1].map(is_valid), [true, false], "{setting}");
    }
}

#[test]
fn mesh_port_leaves_room_for_the_ports_of_all_workers() {
    let is_valid = |port: u16| is_valid(&[("mesh.listen", &format!("127.0.0.1:{port}"))]);
    assert_eq!([0, 1, 65_471, 65_472].map(is_valid), [false, true, true, false]);
}

#[test]
fn tcp_listeners_overlap_with_no_other_one() {
    let is_valid = |tcp| is_valid(&[("ingress.http", "10.0.0.1:80"), ("ingress.tcp", tcp)]);
    assert!(is_valid("10.0.0.2:80,10.0.0.1:5432,10.0.0.2:5432"));
    assert_eq!(["10.0.0.1:80", "[::]:80", "0.0.0.0:1,[::]:1", "10.0.0.1:0"].map(is_valid), [false; 4]);
}

/// The settings with their lowest and highest values.
const INTEGERS: [(&str, i64, i64); 22] = [
    ("workers", 1, 64),
    ("ingress.limits.header_bytes_max", 1, 1_048_576),
    ("ingress.limits.headers_max", 1, 1_000),
    ("ingress.limits.connections_max", 1, 1_000_000),
    ("ingress.http2.streams_max", 1, 100_000),
    ("ingress.http2.stream_window_bytes", 65_535, (1 << 31) - 1),
    ("ingress.http2.connection_window_bytes", 65_535, (1 << 31) - 1),
    ("ingress.http2.frame_bytes_max", 16_384, (1 << 24) - 1),
    ("ingress.http2.header_table_bytes_max", 0, 65_536),
    ("ingress.http2.send_buffer_bytes_max", 16_384, 16_777_216),
    ("ingress.http2.pending_resets_max", 1, 100_000),
    ("ingress.http2.error_resets_max", 1, 100_000),
    ("ingress.http2.control_frames_per_second_max", 1, 100_000),
    ("ingress.http2.resets_per_second_max", 1, 100_000),
    ("ingress.http2.empty_frames_per_second_max", 1, 100_000),
    ("mesh.tunnels_per_region_max", 1, 64),
    ("limits.requests_in_flight_max", 1, 1_000_000),
    ("metrics.tenants_max", 1, 10_000),
    ("metrics.consumers_max", 0, 10_000),
    ("usage.records_max", 1, 100_000_000),
    ("otlp.traces_percent", 0, 100),
    ("otlp.spans_per_second_max", 0, 4_096),
];
