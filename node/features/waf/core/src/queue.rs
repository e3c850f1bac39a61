//! Shares the engines of a node between tenants, by the time that their inspections take.
//!
//! A free slot goes to the tenant with the fewest inspections in flight, and among those by start-time fair queueing:
//! each tenant has a virtual time, which its inspections advance, and the earliest goes next. Idleness earns no credit.
//! Inspections cannot be interrupted, so one tenant's large requests leave one slot to others, and to probes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::waf_outcome::WafResult;
use graticule_node_policy::policy::TenantId;

/// The inspections of a node. `W` is the means to wake a waiting request.
#[derive(Debug)]
pub struct EngineQueue<W> {
    engines: Vec<Engine>,
    requests_max: usize,
    queue_max: usize,
    /// The tenants that wait, are being inspected, or are ahead of `virtual_now` while others wait.
    flows: BTreeMap<TenantId, Flow<W>>,
    virtual_now: Duration,
    tickets_issued: u64,
}

#[derive(Debug, Clone)]
pub struct Engine {
    pub address: SocketAddr,
    pub health: Health,
    in_flight: usize,
}

/// The result of an engine's last probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// There has been none yet. Requests wait for it.
    Unchecked,
    Up,
    /// It accepts connections and does not respond. Expensive requests can cause this, so it opens no firewall.
    Stalled,
    /// With the cause.
    Down(String),
}

/// One request in the queue or at an engine.
#[derive(Debug)]
pub struct Ticket {
    pub tenant: TenantId,
    number: u64,
}

#[derive(Debug)]
struct Flow<W> {
    virtual_time: Duration,
    waiting: VecDeque<Waiting<W>>,
    /// By the number of the ticket.
    running: BTreeMap<u64, Running>,
}

#[derive(Debug)]
struct Waiting<W> {
    number: u64,
    is_large: bool,
    waiter: W,
}

#[derive(Debug)]
struct Running {
    /// The position of its engine.
    engine: usize,
    is_large: bool,
    start: Moment,
}

impl<W> Flow<W> {
    /// Returns the position of the first request that may start.
    fn first_eligible(&self, large_max: usize) -> Option<usize> {
        let has_room = self.running.values().filter(|running| running.is_large).count() < large_max;
        self.waiting.iter().position(|waiting| has_room || !waiting.is_large)
    }
}

impl Health {
    /// Returns what is wrong, if anything.
    pub fn fault(&self) -> Option<&str> {
        match self {
            Self::Unchecked | Self::Up => None,
            Self::Stalled => Some("it does not respond in time"),
            Self::Down(cause) => Some(cause),
        }
    }
}

impl<W> Default for EngineQueue<W> {
    fn default() -> Self {
        Self::new([], 0, 0)
    }
}

impl<W> EngineQueue<W> {
    /// `requests_max` limits the inspections at each engine, and `queue_max` the waiting requests of each tenant.
    pub fn new(engines: impl IntoIterator<Item = SocketAddr>, requests_max: usize, queue_max: usize) -> Self {
        let engine = |address| Engine { address, health: Health::Unchecked, in_flight: 0 };
        Self {
            engines: engines.into_iter().map(engine).collect(),
            requests_max,
            queue_max,
            flows: BTreeMap::new(),
            virtual_now: Duration::ZERO,
            tickets_issued: 0,
        }
    }

    pub fn engines(&self) -> &[Engine] {
        &self.engines
    }

    pub fn waiting(&self) -> usize {
        self.flows.values().map(|flow| flow.waiting.len()).sum()
    }

    /// Returns the result that all requests have while no engine is usable.
    pub fn outage(&self) -> Option<WafResult> {
        let is_stalled = self.engines.iter().any(|engine| engine.health == Health::Stalled);
        let result = if is_stalled { WafResult::Unavailable } else { WafResult::EngineDown };
        self.engines.iter().all(|engine| engine.health.fault().is_some()).then_some(result)
    }

    /// Returns whether the health has changed. An outage drops all waiters.
    pub fn set_health(&mut self, address: SocketAddr, health: &Health) -> bool {
        let changed =
            self.engines.iter_mut().find(|engine| engine.address == address && engine.health != *health);
        let Some(engine) = changed else { return false };
        engine.health.clone_from(health);
        if self.outage().is_some() {
            self.flows.values_mut().for_each(|flow| flow.waiting.clear());
        }
        true
    }

    /// Adds a request, which has to [leave](Self::leave) in any case.
    pub fn enter(&mut self, tenant: &TenantId, bytes: usize, waiter: W) -> Result<Ticket, WafResult> {
        if let Some(result) = self.outage() {
            return Err(result);
        }
        let flow = self.flows.entry(tenant.clone()).or_insert_with(|| Flow {
            virtual_time: self.virtual_now,
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
        });
        if flow.waiting.len() >= self.queue_max {
            return Err(WafResult::Overloaded);
        }
        self.tickets_issued += 1;
        flow.waiting.push_back(Waiting {
            number: self.tickets_issued,
            is_large: bytes > SMALL_BYTES_MAX,
            waiter,
        });
        Ok(Ticket { tenant: tenant.clone(), number: self.tickets_issued })
    }

    /// Starts the next inspection, if an engine has room. Call it after every change until it returns `None`.
    pub fn start_next(&mut self, now: Moment) -> Option<(W, SocketAddr)> {
        let slots =
            self.requests_max * self.engines.iter().filter(|engine| engine.health == Health::Up).count();
        let large_max = slots.max(2) - 1;
        let engines = self.engines.iter_mut().enumerate();
        let (position, engine) = engines
            .filter(|(_, engine)| engine.health == Health::Up && engine.in_flight < self.requests_max)
            .min_by_key(|(_, engine)| engine.in_flight)?;
        let is_contended = self.flows.values().any(|flow| !flow.waiting.is_empty());
        self.flows.retain(|_, flow| {
            !flow.waiting.is_empty()
                || !flow.running.is_empty()
                || is_contended && flow.virtual_time > self.virtual_now
        });
        let eligible =
            self.flows.values_mut().filter_map(|flow| Some((flow.first_eligible(large_max)?, flow)));
        let (first, flow) = eligible.min_by_key(|(first, flow)| {
            (flow.running.len(), flow.virtual_time, flow.waiting[*first].number)
        })?;
        let Waiting { number, is_large, waiter } = flow.waiting.remove(first)?;
        self.virtual_now = self.virtual_now.max(flow.virtual_time);
        flow.virtual_time = self.virtual_now;
        flow.running.insert(number, Running { engine: position, is_large, start: now });
        engine.in_flight += 1;
        Some((waiter, engine.address))
    }

    /// Removes a request, and returns how long it has occupied an engine.
    pub fn leave(&mut self, ticket: &Ticket, now: Moment) -> Duration {
        let Some(flow) = self.flows.get_mut(&ticket.tenant) else { return Duration::ZERO };
        let Some(Running { engine, start, .. }) = flow.running.remove(&ticket.number) else {
            flow.waiting.retain(|waiting| waiting.number != ticket.number);
            return Duration::ZERO;
        };
        self.engines[engine].in_flight -= 1;
        flow.virtual_time += now.since(start);
        now.since(start)
    }
}

const SMALL_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const ENGINE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
    const START: Moment = Moment::from_millis(0);

    fn queue(requests_max: usize, queue_max: usize) -> EngineQueue<&'static str> {
        let mut queue = EngineQueue::new([ENGINE], requests_max, queue_max);
        queue.set_health(ENGINE, &Health::Up);
        queue
    }

    fn enter(queue: &mut EngineQueue<&'static str>, tenant: &'static str) -> Result<Ticket, WafResult> {
        queue.enter(&tenant.parse().unwrap(), 0, tenant)
    }

    #[test]
    fn tenants_get_equal_time_whatever_their_requests_cost_and_whenever_they_arrive() {
        let mut queue = queue(1, 2_000);
        let mut tickets = BTreeMap::<_, VecDeque<_>>::new();
        let mut now_ms = 0;
        let mut order = Vec::new();
        for arriving in ["small", "large"] {
            tickets.insert(arriving, (0..2_000).map(|_| enter(&mut queue, arriving).unwrap()).collect());
            for _ in 0..510 {
                let (tenant, _) = queue.start_next(Moment::from_millis(now_ms)).unwrap();
                now_ms += if tenant == "large" { 250 } else { 5 };
                queue.leave(
                    &tickets.get_mut(tenant).unwrap().pop_front().unwrap(),
                    Moment::from_millis(now_ms),
                );
                order.push(tenant);
            }
        }
        assert_eq!(order.iter().filter(|tenant| **tenant == "large").count(), 10);
        assert!(order.windows(2).all(|pair| pair != ["large", "large"]));
    }

    #[test]
    fn flood_fills_only_its_own_queue_and_yields_the_next_slot() {
        let mut queue = queue(2, 4);
        let flood: Vec<_> = (0..4).map(|_| enter(&mut queue, "flood").unwrap()).collect();
        assert_eq!(enter(&mut queue, "flood").err(), Some(WafResult::Overloaded));
        assert_eq!(std::iter::from_fn(|| queue.start_next(START)).count(), 2);
        let other = enter(&mut queue, "other").unwrap();
        queue.leave(&flood[0], START);
        assert_eq!(queue.start_next(START), Some(("other", ENGINE)));
        for ticket in flood.iter().chain([&other]) {
            queue.leave(ticket, Moment::from_millis(9));
        }
        assert_eq!((queue.start_next(START), queue.flows.len(), queue.engines[0].in_flight), (None, 0, 0));
    }

    #[test]
    fn large_requests_of_one_tenant_leave_a_slot_unless_there_is_only_one() {
        for (slots, expected) in [(1, &["large"][..]), (3, &["large", "large", "small"])] {
            let mut queue = queue(slots, 9);
            for (bytes, name) in [(1 << 20, "large"); 3].into_iter().chain([(100, "small")]) {
                queue.enter(&"a".parse().unwrap(), bytes, name).unwrap();
            }
            assert_eq!(std::iter::from_fn(|| Some(queue.start_next(START)?.0)).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn unchecked_engine_gets_no_request_and_a_stalled_one_is_not_down() {
        let mut queue = EngineQueue::new([ENGINE], 1, 1);
        enter(&mut queue, "a").unwrap();
        assert_eq!(queue.start_next(START), None);
        queue.set_health(ENGINE, &Health::Stalled);
        assert_eq!((queue.waiting(), queue.outage()), (0, Some(WafResult::Unavailable)));
        queue.set_health(ENGINE, &Health::Down(String::new()));
        assert_eq!(enter(&mut queue, "a").err(), Some(WafResult::EngineDown));
    }
}
