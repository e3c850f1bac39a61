//! Properties of simulated links, separately for each direction: latency by distance, jitter, loss,
//! duplicates, reordering, bandwidth and cuts.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_atomics::Moment;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{HostId, Hosts};
use crate::random::{Purpose, generator};

/// The properties of one direction between two hosts. TCP connections only have the latency.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Link {
    /// Latency of every packet.
    pub latency: Duration,
    /// Maximum additional latency, uniformly distributed. Packets keep their order, as in a router's
    /// queue.
    pub jitter: Duration,
    /// The share of packets that are lost, 0 to 1.
    pub loss: f64,
    /// The share of datagrams that arrive twice, 0 to 1.
    pub duplicates: f64,
    /// The share of datagrams that are held back until later ones have overtaken them, 0 to 1.
    pub reordered: f64,
    /// Bandwidth in bytes per second; unlimited if `None`.
    pub bytes_per_second: Option<u64>,
    /// The length of the queue in front of a limited bandwidth. Packets that would take longer to pass it
    /// are dropped.
    pub queue: Duration,
    /// Whether all packets are lost.
    pub cut: bool,
}

impl Link {
    /// Returns a link without faults, with the latency of the great circle at two thirds of the speed of
    /// light.
    pub fn between(from: Coordinates, to: Coordinates) -> Self {
        let latency = Duration::from_secs_f64(from.distance(to).0 / FIBRE_KM_PER_SECOND).max(LATENCY_MIN);
        Self {
            latency,
            jitter: Duration::ZERO,
            loss: 0.0,
            duplicates: 0.0,
            reordered: 0.0,
            bytes_per_second: None,
            queue: QUEUE_DEFAULT,
            cut: false,
        }
    }
}

/// All directions that have been used or changed so far.
#[derive(Debug)]
pub(crate) struct Links {
    seed: u64,
    paths: BTreeMap<(HostId, HostId), Path>,
}

/// One direction with its random number generator. Every packet consumes the same amount of random
/// numbers, so a fault affects only the packets sent during it, not the random numbers of later ones.
#[derive(Debug)]
pub(crate) struct Path {
    pub(crate) link: Link,
    random: SmallRng,
    /// When all earlier packets have passed the bandwidth limit.
    free_at: Moment,
    /// When all earlier packets have left the last queue.
    left_at: Moment,
    pub(crate) queue_counts: QueueCounts,
}

/// The packets that have reached the queue in front of a limited bandwidth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct QueueCounts {
    /// All of them. Packets that are lost at random do not reach the queue.
    pub(crate) offered: u64,
    /// Those that it dropped because it was full.
    pub(crate) dropped: u64,
}

/// The delivery of one packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// The packet's latency.
    pub(crate) late: Duration,
    /// How long a datagram is held back in addition, so that others overtake it.
    pub(crate) held: Duration,
    /// Whether a datagram arrives twice.
    pub(crate) twice: bool,
}

impl Links {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, paths: BTreeMap::new() }
    }

    /// Returns the link in one direction, for reading or changing.
    pub(crate) fn link(&mut self, hosts: &Hosts, from: HostId, to: HostId) -> &mut Link {
        &mut self.path(hosts, from, to).link
    }

    /// Returns how a packet of this many bytes, sent now, is delivered; `None` if it is lost.
    pub(crate) fn cross(
        &mut self,
        hosts: &Hosts,
        from: HostId,
        to: HostId,
        bytes: usize,
        now: Moment,
    ) -> Option<Delivery> {
        self.path(hosts, from, to).cross(bytes, now)
    }

    /// Returns the counts of every direction so far, by the numbers of its hosts.
    pub(crate) fn queue_counts(&self) -> BTreeMap<[u64; 2], QueueCounts> {
        self.paths
            .iter()
            .map(|((from, to), path)| ([from.number(), to.number()], path.queue_counts))
            .collect()
    }

    fn path(&mut self, hosts: &Hosts, from: HostId, to: HostId) -> &mut Path {
        let seed = self.seed;
        self.paths.entry((from, to)).or_insert_with(|| {
            let link = Link::between(hosts.coordinates(from), hosts.coordinates(to));
            Path::new(link, seed, [from.number(), to.number()])
        })
    }
}

impl Path {
    /// Creates the direction between two hosts with these numbers.
    pub(crate) fn new(link: Link, seed: u64, hosts: [u64; 2]) -> Self {
        let random = generator(seed, Purpose::Link, &hosts);
        Self {
            link,
            random,
            free_at: Moment::default(),
            left_at: Moment::default(),
            queue_counts: QueueCounts::default(),
        }
    }

    /// Returns how a packet of this many bytes, sent now, is delivered; `None` if it is lost.
    pub(crate) fn cross(&mut self, bytes: usize, now: Moment) -> Option<Delivery> {
        let Self { link, random, .. } = self;
        let lost = random.random::<f64>() < link.loss;
        let jitter = link.jitter.mul_f64(random.random());
        let twice = random.random::<f64>() < link.duplicates;
        let held = random.random::<f64>() < link.reordered;
        if lost || link.cut {
            return None;
        }
        let queued = self.enqueue(bytes, now)?;
        // Queues delay packets but keep their order. If jitter reordered packets, every transport would
        // constantly mistake that for loss.
        self.left_at = self.left_at.max(now + queued + jitter);
        let held = if held { OVERTAKING_TIME } else { Duration::ZERO };
        Some(Delivery { late: self.link.latency + self.left_at.since(now), held, twice })
    }

    /// Returns how long a packet takes to pass the bandwidth limit; `None` if the queue is full.
    fn enqueue(&mut self, bytes: usize, now: Moment) -> Option<Duration> {
        let Some(rate) = self.link.bytes_per_second else { return Some(Duration::ZERO) };
        let leaves = self.free_at.max(now) + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        let queued = leaves.since(now);
        self.queue_counts.offered += 1;
        if queued > self.link.queue {
            self.queue_counts.dropped += 1;
            return None;
        }
        self.free_at = leaves;
        Some(queued)
    }
}

/// Two thirds of the speed of light in vacuum.
const FIBRE_KM_PER_SECOND: f64 = 299_792.458 * 2.0 / 3.0;
/// Minimum latency, also within a host: time must advance, or a loop over the network would never end.
const LATENCY_MIN: Duration = Duration::from_micros(50);
/// The length of a router's queue, unless a fault sets another.
pub(crate) const QUEUE_DEFAULT: Duration = Duration::from_millis(250);
/// How long a datagram is held back so that others overtake it.
const OVERTAKING_TIME: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    fn point(latitude: f64, longitude: f64) -> Coordinates {
        Coordinates::new(latitude, longitude).unwrap()
    }

    #[test]
    fn a_quarter_of_the_globe_takes_fifty_milliseconds() {
        // By the definition of the metre, pole and equator are 10,000 km apart; light in fibre takes
        // 50.03 ms.
        let latency = Link::between(point(90.0, 0.0), point(0.0, 0.0)).latency.as_secs_f64();
        assert!((0.0497..0.0504).contains(&latency), "{latency}");
    }

    #[test]
    fn hosts_at_the_same_location_have_a_latency() {
        let link = Link::between(point(50.0, 8.0), point(50.0, 8.0));
        assert!(link.latency > Duration::ZERO && link.latency < Duration::from_millis(1));
    }

    /// Returns the deliveries of many packets of 1,000 bytes, with a pause before each.
    fn passages(change: impl FnOnce(&mut Link), packets: usize, pause: Duration) -> Vec<Option<Delivery>> {
        let mut hosts = Hosts::default();
        let from = hosts.add("a", point(0.0, 0.0), &[]).unwrap();
        let to = hosts.add("b", point(0.0, 0.0), &[]).unwrap();
        let mut links = Links::new(1);
        let link = links.link(&hosts, from, to);
        link.latency = 5 * MS;
        change(link);
        let mut now = Moment::default();
        let crossed = (0..packets).map(|_| {
            now = now + pause;
            links.cross(&hosts, from, to, 1_000, now)
        });
        crossed.collect()
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn loss_and_jitter_match_their_configuration() {
        let passages = passages(|link| (link.jitter, link.loss) = (10 * MS, 0.2), 10_000, 20 * MS);
        let late: Vec<_> = passages.into_iter().flatten().map(|passage| passage.late).collect();
        assert!((7_800..8_200).contains(&late.len()), "{} of 10,000 arrived", late.len());
        assert!(late.iter().all(|late| (5 * MS..=15 * MS).contains(late)));
        let mean = late.iter().sum::<Duration>() / late.len() as u32;
        assert!((9_800..10_200).contains(&mean.as_micros()), "{mean:?}");
    }

    #[test]
    fn jitter_keeps_packets_in_order() {
        let passages = passages(|link| link.jitter = 10 * MS, 1_000, MS);
        let arrivals =
            (1..).zip(passages.into_iter().flatten()).map(|(sent, passage)| sent * MS + passage.late);
        let arrivals: Vec<_> = arrivals.collect();
        assert!(arrivals.is_sorted() && arrivals.len() == 1_000);
        let pauses = arrivals.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
        assert!(pauses.clone().any(|pause| pause > 2 * MS) && pauses.clone().any(|pause| pause.is_zero()));
    }

    #[test]
    fn duplicates_and_reordering_match_their_configuration() {
        let passages =
            passages(|link| (link.duplicates, link.reordered) = (0.1, 0.3), 10_000, Duration::ZERO);
        let passages: Vec<_> = passages.into_iter().flatten().collect();
        let twice = passages.iter().filter(|passage| passage.twice).count();
        let held = passages.iter().filter(|passage| !passage.held.is_zero()).count();
        assert!((900..1_100).contains(&twice) && (2_800..3_200).contains(&held), "{twice} and {held}");
    }

    #[test]
    fn limited_bandwidth_queues_packets_and_drops_the_excess() {
        // 1,000 bytes at 100,000 bytes/s take 10 ms: after 250 ms the queue is full.
        let passages = passages(|link| link.bytes_per_second = Some(100_000), 40, Duration::ZERO);
        let late: Vec<_> = passages.into_iter().flatten().map(|passage| passage.late.as_millis()).collect();
        assert_eq!(late, (1..=25).map(|nth| 5 + 10 * nth).collect::<Vec<_>>());
    }

    #[test]
    fn queue_holds_packets_for_its_length_and_counts_those_that_it_drops() {
        let here = point(0.0, 0.0);
        let link = Link { bytes_per_second: Some(100_000), queue: 50 * MS, ..Link::between(here, here) };
        let mut path = Path::new(link, 1, [0, 1]);
        let delivered = (0..8).filter_map(|_| path.cross(1_000, Moment::default())).count();
        assert_eq!(delivered, 5);
        assert_eq!(path.queue_counts, QueueCounts { offered: 8, dropped: 3 });

        path.link.loss = 1.0;
        assert_eq!(path.cross(1_000, Moment::default()), None);
        assert_eq!(path.queue_counts, QueueCounts { offered: 8, dropped: 3 }, "random loss is not counted");
    }

    #[test]
    fn a_cut_affects_one_direction() {
        let mut hosts = Hosts::default();
        let from = hosts.add("a", point(0.0, 0.0), &[]).unwrap();
        let to = hosts.add("b", point(0.0, 1.0), &[]).unwrap();
        let mut links = Links::new(1);
        links.link(&hosts, from, to).cut = true;
        let now = Moment::default();
        assert_eq!(links.cross(&hosts, from, to, 1, now), None);
        assert!(links.cross(&hosts, to, from, 1, now).is_some());
    }
}
