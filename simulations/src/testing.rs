//! Shared test helpers: a sample scenario, hosts at a common location, and sockets for single datagrams.

use std::future::poll_fn;
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::{IncomingConnection, Listener, Stream};
use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};

use crate::imported::Directory;
use crate::plan::HOME;
use crate::scenario::Scenario;
use crate::{Host, MemoryDisk, Simulation};

/// A scenario with the nodes `eu-1`, `eu-2` and `us-1`. The round trip between its regions is about 65 ms.
const SAMPLE: [&str; 9] = [
    "title = 'Sample'",
    "duration = '100s'",
    "regions.eu = { country = 'DE', latitude = 50.1, longitude = 8.7, nodes = 2, labels = ['europe'] }",
    "regions.us = { country = 'US', latitude = 39.0, longitude = -77.5 }",
    "tenants.shop.pools = ['any']",
    "tenants.shop.residency = { allow = ['any'] }",
    "load.web.tenant = 'shop'",
    "load.web.edges = ['any']",
    "load.web.per_second = 10",
];

pub(crate) const EU_BEHIND_NAT: &str =
    "regions.eu = { country = 'DE', latitude = 50.1, longitude = 8.7, nodes = 2, nat = {} }";
pub(crate) const US_BEHIND_NAT: &str =
    "regions.us = { country = 'US', latitude = 39.0, longitude = -77.5, nat = {} }";
/// Changes after which only the node `uk-1` is public.
pub(crate) const TWO_SITES: [&str; 3] =
    [EU_BEHIND_NAT, US_BEHIND_NAT, "regions.uk = { country = 'GB', latitude = 51.5, longitude = -0.1 }"];

fn parse(changes: &[&str]) -> (Option<Scenario>, Vec<Diagnostic>) {
    let key = |line: &str| line.split(" = ").next().map(str::to_owned);
    let unchanged = SAMPLE.iter().filter(|line| changes.iter().all(|change| key(change) != key(line)));
    let lines: Vec<_> = unchanged.chain(changes).copied().collect();
    Scenario::parse("sample", &Source::new("sample.toml", lines.join("\n")))
}

/// Returns the sample scenario. Each change is a line that replaces the one with the same key, or is added.
#[track_caller]
pub(crate) fn scenario(changes: &[&str]) -> Scenario {
    let (scenario, found) = parse(changes);
    scenario.unwrap_or_else(|| panic!("{found:?}"))
}

/// Returns whether the sample scenario is valid with these changes.
pub(crate) fn is_valid(changes: &[&str]) -> bool {
    parse(changes).0.is_some()
}

/// Asserts that the sample scenario has exactly one error with these changes, which contains `expected`.
#[track_caller]
pub(crate) fn assert_error(changes: &[&str], expected: &str) {
    let (scenario, found) = parse(changes);
    let errors: Vec<_> = found.iter().filter(|found| found.is_error()).map(ToString::to_string).collect();
    assert!(
        scenario.is_none() && errors.len() == 1 && errors[0].contains(expected),
        "{changes:?}: {errors:?}"
    );
}

/// Reads an operator's documents from their paths and texts.
pub(crate) fn read_documents<'t>(files: impl IntoIterator<Item = (&'t str, &'t str)>) -> Directory {
    let disk = MemoryDisk::default();
    for (path, text) in files {
        disk.put(format!("{HOME}/{path}"), text);
    }
    Directory::read(Path::new(HOME), Arc::new(disk)).unwrap()
}

pub(crate) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Adds a host with the addresses `10.0.0.n` and `fd00::n`, always at the same location.
pub(crate) fn host(simulation: &Simulation, number: u8) -> Host {
    let addresses = [[10, 0, 0, number].into(), [0xfd00, 0, 0, 0, 0, 0, 0, u16::from(number)].into()];
    let here = Coordinates::new(50.1, 8.7).unwrap();
    simulation.host(&format!("host-{number}"), here, &addresses).unwrap()
}

/// Returns two hosts with the given latency between them.
pub(crate) fn pair(simulation: &Simulation, latency_ms: u64) -> (Host, Host) {
    let one = host(simulation, 1);
    let other = host(simulation, 2);
    simulation.change_links(&one, &other, |link| link.latency = Duration::from_millis(latency_ms));
    (one, other)
}

pub(crate) fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

pub(crate) async fn accept(listener: &dyn Listener) -> (Stream, SocketAddr) {
    let IncomingConnection { stream, peer, .. } = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
    (stream, peer)
}

/// Returns both ends of a connection to a listener on port 80.
pub(crate) async fn connected(client: &Host, server: &Host) -> (Stream, Stream) {
    let to = SocketAddr::new(server.addresses()[0], 80);
    let listener = server.world().net.listen(to, false).unwrap();
    let near = client.world().net.connect(to).await.unwrap();
    let (far, _) = accept(&*listener).await;
    (near, far)
}

pub(crate) fn udp(host: &Host, address: &str) -> Arc<dyn AsyncUdpSocket> {
    host.world().net.bind_udp(at(address)).unwrap()
}

/// Returns a transmit that contains one datagram.
pub(crate) fn datagram<'a>(to: &str, contents: &'a [u8]) -> Transmit<'a> {
    Transmit { destination: at(to), ecn: None, contents, segment_size: None, src_ip: None }
}

/// Returns the next datagram that a socket receives.
pub(crate) async fn receive(socket: &dyn AsyncUdpSocket) -> (Vec<u8>, RecvMeta) {
    let mut buffer = vec![0; 65_536];
    let mut meta = [RecvMeta::default()];
    let read = poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut meta)).await;
    assert_eq!(read.unwrap(), 1);
    buffer.truncate(meta[0].len);
    (buffer, meta[0])
}
