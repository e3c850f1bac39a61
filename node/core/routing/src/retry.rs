//! The state machine for retries: decides after each attempt to send a request whether it is sent again,
//! and where.
//!
//! There are two levels, and each has its own [`Retries`]. Within a pool, a request goes from one
//! backend to another. If that gives no response, or if another node gives none, the request goes to
//! another node or region; there, all attempts within one pool count as one.
//!
//! A request that a backend may have processed is sent again only if it can be repeated. Retries that
//! put load on failing backends are paid from the tenant's [`RetryBudget`].

use graticule_node_atomics::RetryBudget;
use graticule_node_base::Reason;
use graticule_node_policy::policy::RetryRule;

use crate::pool::Fault;

mod alternatives;
mod failure;
mod pause;

pub use alternatives::Alternative;
pub use failure::{Failure, Reach};
pub use pause::Pause;

/// The outcome of an attempt: the status of the response, or why there is none.
pub type Outcome = Result<u16, Failure>;

/// The failures after which a request can be sent again. Later variants include earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Replay {
    /// None: part of the body is gone.
    Never,
    /// Those in which no backend has processed the request.
    IfUnprocessed,
    /// All: the request is safe to repeat, and the whole body is still there and short enough.
    Always,
}

/// What a request was sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// One backend of a pool with this rule.
    Backend(&'a RetryRule),
    /// A pool of this region, with as many of its backends as its rule allows.
    Pool,
    /// A node of another region.
    Node,
}

/// An attempt that has ended.
#[derive(Debug, Clone, Copy)]
pub struct Attempt<'a> {
    /// What the request was sent to.
    pub target: Target<'a>,
    pub outcome: Outcome,
    /// Whether the request can be sent again.
    pub replay: Replay,
}

/// Whether a retry is paid from the tenant's budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    /// It adds no load to backends that have failed.
    Free,
    /// It takes one retry from the budget.
    Paid,
}

/// What to do after an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step<T> {
    /// Return the outcome.
    Stop,
    /// Send the request again.
    Retry {
        /// The target of the retry.
        to: T,
        /// The pause before the retry.
        pause: Option<Pause>,
    },
}

/// The attempts to send one request, on one level.
#[derive(Debug, Clone, Copy, Default)]
pub struct Retries {
    /// The number of retries so far, except those in `unsent`.
    count: u8,
    /// The number of retries after a backend has accepted no connection.
    unsent: u8,
    /// Whether a backend may have processed the request.
    is_processed: bool,
    /// The number of retries that were paid for.
    paid: u8,
    /// Whether the request could not be sent to another node or region because it had no attempts left.
    is_exhausted: bool,
    /// Whether a pool or node was at a limit.
    was_overloaded: bool,
    /// The last reason that blames a backend, an authorizer or a firewall engine.
    backend_failure: Option<Reason>,
    /// The reason of the last failure after which a backend may have processed the request.
    failure_in_doubt: Option<Reason>,
}

impl Attempt<'_> {
    fn is_success(&self) -> bool {
        self.outcome.is_ok_and(|status| Fault::of_status(status).is_none())
    }

    /// Returns whether the request has found no connection to a backend.
    fn is_unsent_to_backend(&self) -> bool {
        matches!(
            (self.target, self.outcome),
            (Target::Backend(_), Err(Failure { reach: Reach::NotSent, .. }))
        )
    }

    /// Returns where the request may be sent instead; `None` if it must not be sent again.
    fn alternative(&self) -> Option<Alternative> {
        let (alternative, replay_min) = match self.outcome {
            Ok(status) => (self.alternative_to_response(status), Replay::Always),
            Err(failure) if failure.is_unprocessed() => {
                (self.alternative_to_failure(failure), Replay::IfUnprocessed)
            }
            Err(failure) => (self.alternative_to_failure(failure), Replay::Always),
        };
        alternative.filter(|_| self.replay >= replay_min)
    }

    /// A response that says that the backend is unavailable may be better from another backend of the
    /// same pool.
    fn alternative_to_response(&self, status: u16) -> Option<Alternative> {
        let is_unavailable = matches!(status, 502..=504);
        (is_unavailable && matches!(self.target, Target::Backend(_))).then_some(Alternative::OtherBackend)
    }

    fn alternative_to_failure(&self, failure: Failure) -> Option<Alternative> {
        let alternatives = alternatives::to_failure(failure.reason);
        match self.target {
            Target::Backend(_) => alternatives.to_backend,
            Target::Pool => alternatives.to_pool,
            // The node may have other documents or another release than this one and the nodes of other
            // regions.
            Target::Node if failure.reach == Reach::Unprocessed => {
                alternatives.to_node.or(Some(Alternative::OtherRegion))
            }
            Target::Node => alternatives.to_node,
        }
    }

    fn cost(&self) -> Cost {
        let is_paid = match (self.target, self.outcome) {
            (Target::Backend(_), Ok(_)) => true,
            (Target::Backend(_) | Target::Pool, Err(failure)) => !failure.is_unprocessed(),
            // A lost node or tunnel is not a failure of backends.
            (Target::Node, Err(failure)) => !failure.is_unprocessed() && failure.fault().is_some(),
            (Target::Pool | Target::Node, Ok(_)) => false,
        };
        if is_paid { Cost::Paid } else { Cost::Free }
    }

    /// Returns how often a request may be sent again.
    fn retries_max(&self) -> u32 {
        match (self.target, self.outcome) {
            (Target::Backend(_), Err(Failure { reach: Reach::Unprocessed, .. })) => UNPROCESSED_RETRIES_MAX,
            (Target::Backend(rule), _) if self.is_unsent_to_backend() && rule.retries_max > 0 => {
                UNSENT_RETRIES_MAX
            }
            (Target::Backend(rule), _) => rule.retries_max,
            (Target::Pool | Target::Node, _) => RETRIES_ELSEWHERE_MAX,
        }
    }

    /// Returns the pause before the retry that follows `retries` others.
    fn pause(&self, cost: Cost, retries: u8) -> Option<Pause> {
        match self.target {
            Target::Backend(_) if self.is_unsent_to_backend() => None,
            Target::Backend(rule) => Some(Pause::before_retry(rule, retries)),
            Target::Pool | Target::Node => {
                (cost == Cost::Paid).then(|| Pause::before_retry(&RetryRule::default(), 0))
            }
        }
    }
}

impl Retries {
    /// Handles the outcome of an attempt.
    ///
    /// `find` searches for an alternative that the request has not been sent to, and is called only if
    /// the request may be sent there. A retry is paid from `budget`, which successes fill; without a
    /// budget, only free retries are possible.
    pub fn handle_outcome<T>(
        &mut self,
        attempt: &Attempt<'_>,
        budget: Option<&RetryBudget>,
        find: impl FnOnce(Alternative, Cost) -> Option<T>,
    ) -> Step<T> {
        if attempt.is_success() {
            if let Some(budget) = budget {
                self.pay_in(attempt.target, budget);
            }
            return Step::Stop;
        }
        self.remember(attempt.outcome);
        self.retry(attempt, budget, find).unwrap_or(Step::Stop)
    }

    fn retry<T>(
        &mut self,
        attempt: &Attempt<'_>,
        budget: Option<&RetryBudget>,
        find: impl FnOnce(Alternative, Cost) -> Option<T>,
    ) -> Option<Step<T>> {
        let alternative = attempt.alternative()?;
        let count = if attempt.is_unsent_to_backend() { &mut self.unsent } else { &mut self.count };
        if u32::from(*count) >= attempt.retries_max() {
            self.is_exhausted = true;
            return None;
        }
        let cost = attempt.cost();
        let to = find(alternative, cost)?;
        if cost == Cost::Paid {
            if !budget?.take() {
                return None;
            }
            self.paid += 1;
        }
        let pause = attempt.pause(cost, *count);
        *count += 1;
        Some(Step::Retry { to, pause })
    }

    /// Returns the failure of a pool, given that of the last attempt at one of its backends. A request
    /// that has reached a backend in any attempt does not fail like one that has reached none, nor the
    /// other way round.
    #[inline]
    pub fn pool_failure(&self, last: Failure) -> Failure {
        match (self.is_processed, last.reach) {
            (true, Reach::NotSent | Reach::Unprocessed) => Failure::sent(Reason::BackendFailed),
            (false, Reach::Unprocessed) => Failure::not_sent(Reason::BackendUnreachable),
            (true, Reach::Sent) | (false, Reach::NotSent | Reach::Sent) => last,
        }
    }

    /// Returns the reason to refuse the request with, given that of the last decision or attempt. If no
    /// region is left, a limit or a failure of backends says more about the cause.
    #[inline]
    pub fn refusal(&self, last: Reason) -> Reason {
        if last != Reason::NoCompliantRegion && !self.is_exhausted {
            last
        } else if self.was_overloaded {
            Reason::Overloaded
        } else {
            self.backend_failure.unwrap_or(Reason::NoCompliantRegion)
        }
    }

    /// Like [`refusal`](Self::refusal), for a method that is not safe. If a backend may have processed such a request,
    /// the refusal says so, whatever has happened to later attempts.
    pub fn refusal_of_write(&self, last: Reason) -> Reason {
        self.failure_in_doubt.unwrap_or_else(|| self.refusal(last))
    }

    /// Records that a node may have forwarded the request, although the attempt that has failed for `reason` counts as
    /// unprocessed. An idempotent request leaves a node without a proof.
    pub fn note_doubt(&mut self, reason: Reason) {
        self.failure_in_doubt = Some(reason);
    }

    /// Returns whether a backend may have processed the request in an attempt that has failed.
    pub fn is_in_doubt(&self) -> bool {
        self.failure_in_doubt.is_some()
    }

    /// Returns whether backends have failed in an attempt.
    #[inline]
    pub fn has_backend_failure(&self) -> bool {
        self.backend_failure.is_some()
    }

    fn remember(&mut self, outcome: Outcome) {
        let Err(failure) = outcome else {
            self.is_processed = true;
            return;
        };
        if !failure.is_unprocessed() {
            self.is_processed = true;
            self.failure_in_doubt = Some(failure.reason);
        }
        self.was_overloaded |= failure.reason == Reason::Overloaded;
        if failure.fault().is_some()
            || matches!(
                failure.reason,
                Reason::AuthorizerUnavailable | Reason::ProviderUnavailable | Reason::WafUnavailable
            )
        {
            self.backend_failure = Some(failure.reason);
        }
    }

    /// Fills the budget after a success. A paid retry in another region that succeeds is returned,
    /// because it spares the region that has failed.
    fn pay_in(self, target: Target<'_>, budget: &RetryBudget) {
        // The success of a pool is that of its backend, which has been counted.
        if target != Target::Pool {
            budget.succeeded();
        }
        if self.paid > 0 && !matches!(target, Target::Backend(_)) {
            budget.give_back();
        }
    }
}

/// Maximum retries of a request that backends report as unprocessed. The pool's retry rule does not
/// apply, because such a retry repeats no work.
const UNPROCESSED_RETRIES_MAX: u32 = 4;
/// Maximum retries of a request in search of a backend that accepts a connection, unless the pool's rule allows no retry.
const UNSENT_RETRIES_MAX: u32 = 16;
/// Maximum retries of a request at other nodes and in other regions.
const RETRIES_ELSEWHERE_MAX: u32 = 7;

#[cfg(test)]
mod tests;
