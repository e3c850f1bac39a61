//! A seeded queueing model of two regions, whose nodes each have their own [`PoolHealth`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

use super::*;
use crate::spill::sample::{Source, shorten};
use crate::spill::{Placement, PoolHealth, PoolWeight, Ticket};

/// The clients and backends of both regions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fleet {
    pub(super) seed: u64,
    /// In each region.
    pub(super) nodes: usize,
    pub(super) per_s: [f64; 2],
    /// The number of clients, and of endpoints.
    pub(super) sources: u64,
    /// Another number of endpoints, for reads and for writes each.
    pub(super) endpoints: Option<u64>,
    pub(super) seconds: u32,
    /// Each request has one of these, at random. With session reads, writes have cookies too.
    pub(super) kinds: &'static [Kind],
    pub(super) is_interchangeable: bool,
}

/// An API whose regions are interchangeable.
pub(super) const API: Fleet = Fleet {
    seed: 1,
    nodes: 1,
    per_s: [100.0, 0.0],
    sources: 3,
    endpoints: None,
    seconds: 100,
    kinds: &[Kind::Write],
    is_interchangeable: true,
};

/// How a region treats a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Service {
    pub(super) latency_s: f64,
    pub(super) errors: f64,
    /// The share of the other responses that have a status such as 404.
    pub(super) rejections: f64,
    /// When the client gives up.
    pub(super) patience_s: f64,
    /// Further requests queue, also if their clients give up.
    pub(super) capacity_per_s: f64,
    /// The share of the requests that get status 503 whatever the load is.
    pub(super) unavailable: f64,
    /// A request that would queue for longer gets status 503.
    pub(super) queue_s_max: f64,
    pub(super) usable: f32,
    /// Whether clients send such a request at all.
    pub(super) is_sent: bool,
}

pub(super) const WELL: Service = Service {
    latency_s: 0.05,
    errors: 0.0,
    rejections: 0.0,
    patience_s: 6.0,
    capacity_per_s: 1e9,
    unavailable: 0.0,
    queue_s_max: 1e9,
    usable: 1.0,
    is_sent: true,
};

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) at_s: f64,
    pub(super) region: usize,
    /// From 0.
    pub(super) client: u64,
    pub(super) source: Source,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    pub(super) request: Request,
    pub(super) is_moved: bool,
    /// Whether it failed or took over 1 s.
    pub(super) is_bad: bool,
}

/// For the clients of each region.
pub(super) struct Outcomes(pub(super) [Vec<Outcome>; 2]);

impl Outcomes {
    pub(super) fn moved(&self, region: usize, seconds: Range<u32>) -> f64 {
        self.percent(region, seconds, |outcome| outcome.is_moved)
    }

    pub(super) fn bad(&self, region: usize, seconds: Range<u32>) -> f64 {
        self.percent(region, seconds, |outcome| outcome.is_bad)
    }

    pub(super) fn only(&self, test: impl Fn(Request) -> bool) -> Self {
        Self(
            self.0
                .each_ref()
                .map(|all| all.iter().copied().filter(|outcome| test(outcome.request)).collect()),
        )
    }

    fn percent(&self, region: usize, seconds: Range<u32>, test: fn(&Outcome) -> bool) -> f64 {
        let position =
            |second: u32| self.0[region].partition_point(|outcome| outcome.request.at_s < second.into());
        let all = &self.0[region][position(seconds.start)..position(seconds.end)];
        100.0 * all.iter().filter(|outcome| test(outcome)).count() as f64 / all.len().max(1) as f64
    }
}

/// Who learns of an attempt: a node of the region that serves it, or the edge that has spilled it.
#[derive(Clone, Copy)]
enum Observer {
    Serving { node: usize, is_guest: bool },
    Spilling { node: usize },
}

struct Model {
    fleet: Fleet,
    random: u64,
    /// Even positions are in the first region.
    nodes: Vec<(PoolHealth, PoolWeight)>,
    /// When each region has worked off its queue.
    free_at_s: [f64; 2],
    /// By the tick in which they are handed over.
    samples: BTreeMap<u32, Vec<(Observer, Sample)>>,
    tick: u32,
}

impl Fleet {
    pub(super) fn run(self, service: impl Fn(Request) -> Service) -> Outcomes {
        let nodes =
            (0..2 * self.nodes).map(|_| (PoolHealth::new(Moment::default()), Weight::FULL.into())).collect();
        let mut model = Model {
            fleet: self,
            random: self.seed,
            nodes,
            free_at_s: [0.0; 2],
            samples: BTreeMap::new(),
            tick: 0,
        };
        let mut outcomes = [Vec::new(), Vec::new()];
        let busy = (0..2).filter(|region| self.per_s[*region] > 0.0);
        let mut arrivals: BinaryHeap<_> = busy.map(|region| Reverse((Duration::ZERO, region))).collect();
        while let Some(Reverse((at, region))) =
            arrivals.pop().filter(|next| next.0.0.as_secs() < self.seconds.into())
        {
            let [client, endpoint] = [(); 2].map(|()| model.next() % self.sources);
            let kind = self.kinds[model.next() as usize % self.kinds.len()];
            let source = Source {
                client: shorten(client + 1_000 * region as u64),
                endpoint: self
                    .endpoints
                    .map_or(endpoint, |count| endpoint % count * 2 + u64::from(kind == Kind::Write))
                    as u16,
                is_write: kind == Kind::Write,
                has_cookies: self.kinds.contains(&Kind::SessionRead) && kind != Kind::Read,
            };
            let request = Request { at_s: at.as_secs_f64(), region, client, source };
            while TICK * model.tick <= at {
                model.close_tick([0, 1].map(|region| service(Request { region, ..request }).usable));
            }
            if service(request).is_sent {
                outcomes[region].push(model.send(request, &service));
            }
            let pause = Duration::from_secs_f64(-(1.0 - model.uniform()).ln() / self.per_s[region]);
            arrivals.push(Reverse((at + pause, region)));
        }
        Outcomes(outcomes)
    }
}

impl Model {
    fn send(&mut self, request: Request, service: impl Fn(Request) -> Service) -> Outcome {
        let [edge, peer] = [request.region, 1 - request.region]
            .map(|region| self.next() as usize % self.fleet.nodes * 2 + region);
        let is_divisible = self.fleet.is_interchangeable || !request.source.has_cookies;
        let ticket = Ticket { source: request.source, is_divisible, random: self.next() as u32 };
        let [own, other] = [edge, peer].map(|node| self.nodes[node].1.of(request.source));
        let is_down = service(request).usable == 0.0;
        let placement = if is_down { Placement::Failover } else { Placement::SpilledByPeer };
        let is_offered =
            is_down || own.no_better.is_empty() && own.moves(ticket, false) && !own.is_probe(ticket);
        let ticket = Ticket { random: self.next() as u32, ..ticket };
        let is_guest = is_offered && other.accepts(ticket, placement, RegionIndex::new(peer % 2).unwrap());
        if is_down && !is_guest {
            return Outcome { request, is_moved: false, is_bad: true };
        }
        let node = if is_guest { peer } else { edge };

        let region = node % 2;
        let service = service(Request { region, ..request });
        let start_s = self.free_at_s[region].max(request.at_s);
        let is_shed = start_s - request.at_s > service.queue_s_max
            || service.unavailable > 0.0 && self.uniform() < service.unavailable;
        if !is_shed {
            self.free_at_s[region] = start_s + 1.0 / service.capacity_per_s;
        }
        let latency_s =
            if is_shed { 0.0 } else { start_s - request.at_s + service.latency_s * (0.5 + self.uniform()) };
        let end = match self.uniform() {
            _ if is_shed => Progress::Unavailable,
            _ if latency_s > service.patience_s => Progress::Abandoned,
            draw if draw < service.errors => Progress::Failed,
            draw if 1.0 - draw <= service.rejections * (1.0 - service.errors) => Progress::Rejected,
            _ => Progress::Succeeded,
        };
        let latency_s = latency_s.min(service.patience_s);

        if self.uniform() * self.fleet.per_s[request.region] < SAMPLED_PER_S * self.fleet.nodes as f64 {
            self.report(Observer::Serving { node, is_guest }, request, latency_s, end);
            if is_guest && !is_down {
                self.report(Observer::Spilling { node: edge }, request, latency_s + ROUND_TRIP_S, end);
            } else if is_offered && !is_down {
                self.report(Observer::Spilling { node: edge }, request, ROUND_TRIP_S, Progress::Declined);
            }
        }
        Outcome { request, is_moved: is_guest, is_bad: is_shed || end == Progress::Failed || latency_s > 1.0 }
    }

    fn report(&mut self, observer: Observer, request: Request, latency_s: f64, end: Progress) {
        let mut waited_before = Duration::ZERO;
        for tick in self.tick.. {
            let age_s = (TICK * tick).as_secs_f64() - request.at_s;
            let waited = Duration::from_secs_f64(age_s.min(latency_s));
            let progress = if age_s < latency_s { Progress::Unanswered } else { end };
            let sample = Sample { source: request.source, progress, waited: Some(waited), waited_before };
            self.samples.entry(tick).or_default().push((observer, sample));
            waited_before = waited;
            if age_s >= latency_s {
                break;
            }
        }
    }

    fn close_tick(&mut self, usable: [f32; 2]) {
        let now = Moment::default() + TICK * self.tick;
        for (observer, sample) in self.samples.remove(&self.tick).unwrap_or_default() {
            match observer {
                Observer::Serving { node, is_guest } => {
                    self.nodes[node].0.handle_sample(sample, is_guest, None, now);
                }
                Observer::Spilling { node } => {
                    self.nodes[node].0.handle_spilled(
                        sample,
                        RegionIndex::new(1 - node % 2).unwrap(),
                        None,
                        now,
                    );
                }
            }
        }
        for (at, (health, weight)) in self.nodes.iter_mut().enumerate() {
            let is_interchangeable = self.fleet.is_interchangeable;
            let facts =
                PoolFacts { usable: usable[at % 2], is_shared: false, is_interchangeable, is_credible: true };
            *weight = health.handle_tick(facts, now);
        }
        self.tick += 1;
    }

    /// This is `SplitMix64`.
    fn next(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ mixed >> 31
    }

    fn uniform(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1u64 << 53) as f64
    }
}

const ROUND_TRIP_S: f64 = 0.1;
const SAMPLED_PER_S: f64 = 200.0;
