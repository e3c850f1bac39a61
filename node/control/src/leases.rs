//! Drives this node's holder of leases: samples its strict budgets, and exchanges messages with the leader.

use std::future::pending;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use graticule_gossip_core::Generation;
use graticule_node_atomics::Moment;
use graticule_node_consensus::lease::{Answer, Holder};
use graticule_node_routing::budget::Budgets;
use graticule_node_runtime::world::Clock;
use graticule_node_state::LeaseStatus;
use tokio::time::{Instant, sleep_until};

use crate::peers::Mesh;

/// The exchange of the last ask, which results in `None` if it fails.
type Exchange = Pin<Box<dyn Future<Output = Option<Answer>>>>;

struct Driver {
    mesh: Rc<Mesh>,
    holder: Holder,
    budgets: Arc<Budgets>,
    exchange: Exchange,
    next_sample: Instant,
}

/// Maintains the buckets of all strict budgets until the future is dropped.
pub async fn run(mesh: Rc<Mesh>, clock: Arc<dyn Clock>, generation: Generation) {
    let control = &mesh.shared().leases;
    let mut driver = Driver {
        mesh: Rc::clone(&mesh),
        holder: Holder::new(generation, mesh.has_history()),
        budgets: Arc::default(),
        exchange: Box::pin(pending()),
        next_sample: Instant::now(),
    };
    loop {
        driver.step(clock.now());
        tokio::select! {
            biased;
            answer = &mut driver.exchange => driver.end_exchange(answer, clock.now()),
            () = control.leaving.notified() => driver.holder.leave(clock.now()),
            () = control.budgets_replaced.notified() => driver.next_sample = Instant::now(),
            () = sleep_until(driver.next_sample), if !driver.holder.is_idle() => {}
        }
    }
}

impl Driver {
    fn step(&mut self, now: Moment) {
        if self.next_sample <= Instant::now() {
            self.sample(now);
        }
        if let Some((recipient, ask)) = self.holder.poll_ask(&self.mesh.voters(), now) {
            let mesh = Rc::clone(&self.mesh);
            self.exchange = Box::pin(async move { mesh.ask_for_leases(&recipient, ask).await });
        }
        self.mesh.shared().leases.publish(LeaseStatus {
            needs_leader: self.holder.needs_leader(),
            leader: self.holder.leader(now).cloned(),
            violation: self.holder.violation(),
        });
    }

    fn end_exchange(&mut self, answer: Option<Answer>, now: Moment) {
        self.exchange = Box::pin(pending());
        match answer {
            Some(answer) => self.holder.handle_answer(answer, now),
            None => self.holder.handle_failure(now),
        }
    }

    fn sample(&mut self, now: Moment) {
        let budgets = &self.mesh.shared().snapshot().budgets;
        if !Arc::ptr_eq(budgets, &self.budgets) {
            self.holder.follow(budgets, now);
            self.budgets = Arc::clone(budgets);
        }
        self.holder.sample(self.mesh.rate_shares(), now);
        self.next_sample = Instant::now() + Holder::SAMPLE_INTERVAL;
    }
}
