//! Sends a request to other backends of its pool, as `graticule_node_routing::retry` decides.

use graticule_node_base::Moment;
use graticule_node_routing::pool::SelectionContext;
use graticule_node_routing::retry::{Alternative, Attempt, Retries, Step, Target};
use smallvec::SmallVec;

use super::{PoolRequest, Sent};

/// The attempts to send one request to the backends of a pool.
pub(super) struct Attempts {
    retries: Retries,
    /// The members that the request was sent to.
    tried: SmallVec<[u16; 8]>,
    random: u32,
}

impl Attempts {
    /// Starts with the attempt at the member that the pool's balance has chosen.
    pub(super) fn new(member: usize, random: u32) -> Self {
        Self { retries: Retries::default(), tried: SmallVec::from_slice(&[member as u16]), random }
    }

    /// Returns the step that follows the last attempt, and the member to send the request to.
    pub(super) fn next_step(&mut self, sending: &PoolRequest<'_>, last: &Sent) -> Step<usize> {
        let Self { retries, tried, random } = self;
        let attempt = Attempt {
            target: Target::Backend(&sending.asked.pool.retry),
            outcome: last.as_ref().map(|response| response.status().as_u16()).map_err(|failure| *failure),
            replay: sending.outgoing.replay(),
        };
        retries.handle_outcome(&attempt, Some(sending.asked.budget), |alternative, _| {
            *random = random.rotate_left(1).wrapping_mul(MIXER);
            let ask = SelectionContext { tried, key: None, turn: 0, random: *random, now: sending.now() };
            let last = tried.last().filter(|_| alternative == Alternative::AnyBackend);
            let member = sending.handle.choose(&ask).or(last.map(|last| usize::from(*last)))?;
            tried.push(member as u16);
            Some(member)
        })
    }

    /// Returns the result of all attempts.
    pub(super) fn finish(&self, sending: &PoolRequest<'_>, result: Sent) -> Sent {
        if result.is_ok() {
            sending.outgoing.body.stop_keeping();
        }
        result.map_err(|failure| self.retries.pool_failure(failure))
    }
}

impl PoolRequest<'_> {
    /// Sends the request again until `step` says to stop.
    pub(super) async fn retry(
        &self,
        mut attempts: Attempts,
        mut result: Sent,
        mut step: Step<usize>,
    ) -> Sent {
        while let Step::Retry { to: member, pause } = step {
            // The last attempt may still read the body, of which nothing must be missing after the
            // pause.
            self.outgoing.body.end_reader();
            if let Some(pause) = pause {
                tokio::time::sleep(pause.draw(attempts.random.reverse_bits())).await;
            }
            let next = self.send_to(member, self.now()).await;
            step = attempts.next_step(self, &next);
            // An error response is more useful than no response.
            if next.is_ok() || result.is_err() {
                result = next;
            }
        }
        attempts.finish(self, result)
    }

    fn now(&self) -> Moment {
        self.connections.world.clock.now()
    }
}

/// Derives the next random value from the last.
const MIXER: u32 = 0x9e37_79b9;
