//! Sends a request to other backends of its pool, as `graticule_node_routing::retry` decides.

use graticule_node_routing::pool::SelectionContext;
use graticule_node_routing::retry::{Alternative, Attempt, Retries, Step, Target};
use graticule_node_shared::Moment;
use smallvec::SmallVec;

use super::{PoolRequest, SendResult};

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
    pub(super) fn next_step(&mut self, pool_request: &PoolRequest<'_>, last: &SendResult) -> Step<usize> {
        let Self { retries, tried, random } = self;
        let attempt = Attempt {
            target: Target::Backend(&pool_request.target.pool.retry),
            outcome: last.as_ref().map(|response| response.status().as_u16()).map_err(|failure| *failure),
            replay: pool_request.outgoing.replay(),
        };
        retries.handle_outcome(&attempt, Some(pool_request.target.budget), |alternative, _| {
            *random = random.rotate_left(1).wrapping_mul(MIXER);
            let context =
                SelectionContext { tried, key: None, turn: 0, random: *random, now: pool_request.now() };
            let last = tried.last().filter(|_| alternative == Alternative::AnyBackend);
            let member = pool_request.handle.choose(&context).or(last.map(|last| usize::from(*last)))?;
            tried.push(member as u16);
            Some(member)
        })
    }

    /// Returns the result of all attempts.
    pub(super) fn finish(&self, pool_request: &PoolRequest<'_>, result: SendResult) -> SendResult {
        if result.is_ok() {
            pool_request.outgoing.body.stop_keeping();
        }
        result.map_err(|failure| self.retries.pool_failure(failure))
    }
}

impl PoolRequest<'_> {
    /// Sends the request again until `step` says to stop.
    pub(super) async fn retry(
        &self,
        mut attempts: Attempts,
        mut result: SendResult,
        mut step: Step<usize>,
    ) -> SendResult {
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
