//! Collects the failures of a request's attempts at models. Decides whether the next target is tried, and which error the
//! client gets if none has answered.

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_models::{Rest, RestCause};
use graticule_node_models_core::{ApiError, Fault};
use http::StatusCode;

use super::call::CallError;
use super::stop::Stop;

/// Why the targets so far have not answered. The client gets the first of these that applies, so that it repeats a request
/// which another target may serve later.
#[derive(Default)]
pub(super) struct Misses {
    /// The first error that calls the request invalid, without saying that only this target does.
    invalid: Option<Stop>,
    /// The last failure of a provider that has received the prompt.
    pub(super) failure: Option<Stop>,
    /// The rest that is probed first.
    rest: Option<Rest>,
    /// Whether this node lacks a key or a connection, which another one may have.
    pub(super) is_unreachable: bool,
    /// The last error of a target for which the prompt is too long, or which refuses a parameter.
    refusal: Option<Stop>,
    /// What the format of a target cannot express.
    pub(super) unsupported: Option<ApiError>,
}

impl Misses {
    /// Notes a failed attempt, or returns its error if no other target is to be tried.
    pub(super) fn add(
        &mut self,
        error: CallError,
        is_stand_in: bool,
        may_fit_later: bool,
    ) -> Result<(), Stop> {
        let is_accepted = matches!(error, CallError::InBody(_));
        match error.fault() {
            Some(fault) if fault.is_of_provider() => match error {
                CallError::NoResponse(failure) if failure.is_unprocessed() => self.is_unreachable = true,
                error => self.failure = Some(error.into()),
            },
            Some(Fault::Unsupported) => self.refusal = Some(error.into()),
            Some(Fault::ContextTooLong) if may_fit_later => self.refusal = Some(error.into()),
            // The request was written for the first choice, so what a stand-in rejects may well be valid.
            Some(Fault::Request) if is_stand_in || is_accepted => {
                self.invalid.get_or_insert(error.into());
            }
            _ => return Err(error.into()),
        }
        Ok(())
    }

    pub(super) fn add_rest(&mut self, rest: Rest, now: Moment) {
        self.rest = self.rest.into_iter().chain([rest]).min_by_key(|rest| rest.wait(now));
    }

    pub(super) fn into_stop(self, now: Moment) -> Stop {
        let resting = self.rest.map(|rest| {
            let error = if rest.cause == RestCause::RateLimited {
                ApiError::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "rate_limit_exceeded",
                    "The providers of this model are at their rate limits.",
                )
            } else {
                ApiError::from_reason(Reason::ProviderUnavailable)
            };
            Stop::Resting(error, rest.wait(now))
        });
        let unreachable = self.is_unreachable.then(|| Reason::ProviderUnavailable.into());
        let stop = self.invalid.or(self.failure).or(resting).or(unreachable).or(self.refusal);
        stop.or(self.unsupported.map(Stop::from)).unwrap_or_else(|| Reason::PolicySkew.into())
    }
}
