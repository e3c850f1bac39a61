//! A seeded discrete-event model of tenants, nodes, and backends that serve a fixed number of requests at a time.

use std::collections::{BTreeMap, VecDeque};
use std::f64::consts::TAU;
use std::ops::Range;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::{Arrival, Capacity, Ending, Scheduler, Ticket, Verdict};

/// One run. Times are in seconds.
#[derive(Clone)]
pub(super) struct Model {
    pub(super) tenants: Vec<Load>,
    pub(super) nodes: usize,
    /// The difference between the wall clocks of one node and the next.
    pub(super) clock_skew: f64,
    pub(super) capacity: Capacity,
    /// How many requests the backends serve at once, by time.
    pub(super) servers: fn(f64) -> usize,
    /// The factor on all service times, by time.
    pub(super) slowness: fn(f64) -> f64,
    /// The time in which a response is stalled after its service, by time: jitter and pauses.
    pub(super) stall: fn(f64) -> f64,
    /// The tenant that a load belongs to, by its index and a random number.
    pub(super) tenant_of: fn(usize, u64) -> usize,
    /// The requests that arrive in this time are reported. The run ends with it.
    pub(super) measured: Range<f64>,
}

/// A stream of requests, usually those of one tenant.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) weight: u32,
    pub(super) pace: Pace,
    pub(super) work: Work,
    pub(super) from: f64,
}

#[derive(Clone, Copy)]
pub(super) enum Pace {
    /// Poisson arrivals.
    PerSecond(f64),
    /// Each client sends a request when its last one has ended.
    Clients(usize),
    /// Like `Clients`, until the given time.
    ClientsUntil(usize, f64),
    /// This many requests at once, at random times with this mean interval.
    Bursts(usize, f64),
}

#[derive(Clone, Copy)]
pub(super) enum Work {
    /// Within a tenth of this time.
    Steady(f64),
    Exponential(f64),
    /// A tenth of the requests takes the second time.
    Mixed(f64, f64),
    /// With this median, and this standard deviation of the logarithm.
    LogNormal(f64, f64),
    /// Answered after about this time, without occupying a server.
    LongPoll(f64),
}

#[derive(Debug, Default, Clone)]
pub(super) struct TenantReport {
    latencies: Vec<f64>,
    pub(super) waited: usize,
    pub(super) refused: usize,
    pub(super) backend_time: f64,
}

pub(super) struct Report {
    pub(super) tenants: Vec<TenantReport>,
    /// The share of the servers' time in which they were busy.
    pub(super) busy: f64,
    /// The sum of the capacities that the nodes have observed.
    pub(super) observed: u32,
}

#[derive(Clone, Copy)]
struct Request {
    id: u64,
    load: usize,
    tenant: usize,
    node: usize,
    arrived: f64,
}

enum Event {
    Arrive(usize),
    ArriveInBurst(usize),
    GiveUp(Request),
    Answer(Request, Ticket<usize>),
}

struct Run<'m> {
    model: &'m Model,
    random: u64,
    now: f64,
    sequence: u64,
    events: BTreeMap<(Moment, u64), Event>,
    nodes: Vec<Scheduler<usize, Request>>,
    waiting: BTreeMap<u64, Request>,
    backend_queue: VecDeque<(Request, Ticket<usize>)>,
    serving: usize,
    report: Report,
}

impl TenantReport {
    pub(super) fn answered(&self) -> usize {
        self.latencies.len()
    }

    pub(super) fn p99(&self) -> f64 {
        self.percentile(99)
    }

    pub(super) fn percentile(&self, percent: usize) -> f64 {
        let mut sorted = self.latencies.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() * percent / 100).copied().unwrap_or(f64::INFINITY)
    }
}

impl Model {
    pub(super) fn run(&self, seed: u64) -> Report {
        let mut run = Run {
            model: self,
            random: seed,
            now: 0.0,
            sequence: 0,
            events: BTreeMap::new(),
            nodes: (0..self.nodes).map(|_| Scheduler::new(self.capacity)).collect(),
            waiting: BTreeMap::new(),
            backend_queue: VecDeque::new(),
            serving: 0,
            report: Report {
                tenants: vec![TenantReport::default(); self.tenants.len()],
                busy: 0.0,
                observed: 0,
            },
        };
        for (tenant, load) in self.tenants.iter().enumerate() {
            let clients = match load.pace {
                Pace::Clients(clients) | Pace::ClientsUntil(clients, _) => clients,
                Pace::PerSecond(_) | Pace::Bursts(..) => 1,
            };
            (0..clients).for_each(|_| run.schedule(load.from, Event::Arrive(tenant)));
        }
        while let Some(((at, _), event)) = run.events.pop_first() {
            run.pass_time(at.as_micros() as f64 / 1e6);
            run.handle(event);
        }
        for node in &run.nodes {
            let status = node.status(moment(run.now));
            assert_eq!((status.in_flight, status.waiting), (0, 0), "every place is returned");
            run.report.observed += status.observed.map_or(0, |observed| observed.requests);
        }
        run.report
    }
}

impl Run<'_> {
    fn pass_time(&mut self, until: f64) {
        let Range { start, end } = self.model.measured;
        let measured = until.clamp(start, end) - self.now.clamp(start, end);
        let busy = self.serving as f64 / (self.model.servers)(self.now) as f64;
        self.report.busy += busy * measured / (end - start);
        self.now = until;
    }

    fn handle(&mut self, event: Event) {
        let now = moment(self.now);
        let node = match event {
            Event::Arrive(_) if self.now >= self.model.measured.end => return,
            Event::Arrive(load) => {
                self.schedule_next(load);
                self.arrive(load)
            }
            Event::ArriveInBurst(load) => self.arrive(load),
            Event::GiveUp(request) => {
                if self.waiting.remove(&request.id).is_some() {
                    self.nodes[request.node].cancel(&request.tenant, request.id, true);
                    self.end(request, false);
                }
                request.node
            }
            Event::Answer(request, ticket) => {
                self.serving -= usize::from(!matches!(self.work(request), Work::LongPoll(_)));
                self.nodes[request.node].handle_end(&ticket, Ending::Answered, now);
                self.end(request, true);
                request.node
            }
        };
        while let Some((request, verdict)) = self.nodes[node].poll_output(now) {
            self.waiting.remove(&request.id);
            match verdict {
                Verdict::Start(ticket) => self.send(request, ticket),
                Verdict::Overflow => self.end(request, false),
            }
        }
        self.serve();
    }

    fn schedule_next(&mut self, load: usize) {
        let interval = match self.model.tenants[load].pace {
            Pace::PerSecond(rate) => rate.recip(),
            Pace::Bursts(size, interval) => {
                (1..size).for_each(|_| self.schedule(0.0, Event::ArriveInBurst(load)));
                interval
            }
            Pace::Clients(_) | Pace::ClientsUntil(..) => return,
        };
        let pause = -self.uniform().ln() * interval;
        self.schedule(pause, Event::Arrive(load));
    }

    fn arrive(&mut self, load: usize) -> usize {
        let weight = self.model.tenants[load].weight;
        let tenant = (self.model.tenant_of)(load, self.random >> 16);
        let node = (self.next_random() % self.nodes.len() as u64) as usize;
        self.sequence += 1;
        let request = Request { id: self.sequence, load, tenant, node, arrived: self.now };
        let arrival = Arrival { id: request.id, tenant, weight, at: moment(self.now) };
        if let Some(ticket) = self.nodes[node].try_start(&arrival) {
            self.send(request, ticket);
        } else {
            self.record(request, |report| report.waited += 1);
            self.waiting.insert(request.id, request);
            let wall = Duration::from_secs_f64(1_000.3 + self.now + self.model.clock_skew * node as f64);
            self.nodes[node].enqueue(&arrival, request, wall);
            self.schedule(self.nodes[node].wait_max().as_secs_f64(), Event::GiveUp(request));
        }
        node
    }

    fn send(&mut self, request: Request, ticket: Ticket<usize>) {
        if let Work::LongPoll(time) = self.work(request) {
            let time = time * (0.5 + self.uniform());
            self.schedule(time, Event::Answer(request, ticket));
        } else {
            self.backend_queue.push_back((request, ticket));
        }
    }

    fn serve(&mut self) {
        while self.serving < (self.model.servers)(self.now)
            && let Some((request, ticket)) = self.backend_queue.pop_front()
        {
            let uniform = self.uniform();
            let time = match self.work(request) {
                Work::Steady(time) | Work::LongPoll(time) => time * (0.9 + 0.2 * uniform),
                Work::Exponential(mean) => -uniform.ln() * mean,
                Work::LogNormal(median, deviation) => {
                    let normal = (-2.0 * uniform.ln()).sqrt() * (TAU * self.uniform()).cos();
                    median * (deviation * normal).exp()
                }
                Work::Mixed(fast, _) if uniform < 0.9 => fast,
                Work::Mixed(_, slow) => slow,
            } * (self.model.slowness)(self.now);
            self.serving += 1;
            self.record(request, |report| report.backend_time += time);
            self.schedule(time + (self.model.stall)(self.now + time), Event::Answer(request, ticket));
        }
    }

    fn end(&mut self, request: Request, is_answered: bool) {
        let latency = self.now - request.arrived;
        self.record(
            request,
            |report| {
                if is_answered { report.latencies.push(latency) } else { report.refused += 1 }
            },
        );
        let goes_on = match self.model.tenants[request.load].pace {
            Pace::Clients(_) => true,
            Pace::ClientsUntil(_, until) => self.now < until,
            Pace::PerSecond(_) | Pace::Bursts(..) => false,
        };
        if goes_on {
            self.schedule(0.001, Event::Arrive(request.load));
        }
    }

    fn record(&mut self, request: Request, change: impl FnOnce(&mut TenantReport)) {
        if self.model.measured.contains(&request.arrived) {
            change(&mut self.report.tenants[request.load]);
        }
    }

    fn work(&self, request: Request) -> Work {
        self.model.tenants[request.load].work
    }

    fn schedule(&mut self, after: f64, event: Event) {
        self.sequence += 1;
        self.events.insert((moment(self.now + after), self.sequence), event);
    }

    /// Returns a random number above 0 and up to 1.
    fn uniform(&mut self) -> f64 {
        ((self.next_random() >> 11) + 1) as f64 / (1u64 << 53) as f64
    }

    /// `SplitMix64`.
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }
}

fn moment(seconds: f64) -> Moment {
    Moment::from_micros(Duration::from_secs_f64(seconds + 0.000_000_5).as_micros() as u64)
}
