//! Reports the outcome of an attempt at a *target*, a model at one provider, even if the client has disconnected.
//!
//! The outcome updates the target's metrics and its *rest*: a period after failures in which the target is tried last, except
//! by the requests that probe whether it has recovered.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_models::{ModelMeter, Probe, RestCause, RestId, Setback};
use graticule_node_models_core::Fault;

use super::call::CallError;
use super::patience::Lapse;
use crate::gateway::Gateway;

/// Reports the outcome of one attempt. Dropping it after a long wait for the first output counts as a client that has given
/// up.
pub(super) struct HealthReport {
    gateway: Rc<Gateway>,
    id: RestId,
    meter: Arc<ModelMeter>,
    probe: Option<Probe>,
    request_bytes: usize,
    began: Moment,
    is_awaited: bool,
    /// Whether it only counts tokens, which works without the model and has limits of its own.
    pub(super) is_count: bool,
}

impl HealthReport {
    pub(super) fn begin(
        gateway: &Rc<Gateway>,
        id: RestId,
        meter: &Arc<ModelMeter>,
        probe: Option<Probe>,
        request_bytes: usize,
    ) -> Self {
        Self {
            gateway: Rc::clone(gateway),
            id,
            meter: Arc::clone(meter),
            probe,
            request_bytes,
            began: gateway.world.clock.now(),
            is_awaited: true,
            is_count: false,
        }
    }

    fn elapsed(&self) -> Duration {
        self.now().since(self.began)
    }

    /// Returns whether the attempt has yet to answer or fail.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Reports the first output, or with `is_complete` the last.
    pub(super) fn answer(&mut self, is_complete: bool) {
        self.is_awaited = false;
        if self.is_count {
            return;
        }
        self.meter.count_answer();
        self.gateway.shared.models.rests.answer(self.id, self.began, is_complete, self.now());
    }

    /// Reports a failure, and returns whether the target now rests.
    pub(super) fn fail(&mut self, cause: RestCause, retry_after: Option<Duration>, is_shared: bool) -> bool {
        self.is_awaited = false;
        let setback =
            Setback { cause, began: self.began, retry_after, is_shared, request_bytes: self.request_bytes };
        let rest = self.gateway.shared.models.rests.fail(self.id, &setback, self.probe, self.now());
        if let Some(rest) = rest {
            self.meter.count_rest(rest.until);
        }
        rest.is_some()
    }

    /// Ends an attempt that says nothing about the target.
    pub(super) fn dismiss(&mut self) {
        self.is_awaited = false;
    }

    /// Reports an attempt that has failed before its first output.
    pub(super) fn end_with(&mut self, error: &CallError) {
        self.is_awaited = false;
        let retry_after = if let CallError::Status { retry_after, .. } = error { *retry_after } else { None };
        let (cause, is_shared) = match (error, error.fault()) {
            (CallError::Late(Lapse::Probe | Lapse::Overtaken), _) => return self.end_probe(),
            // A tenant can make its own timeout as short as it likes.
            (CallError::Late(lapse), _) => (RestCause::Silent, *lapse != Lapse::Configured),
            (CallError::NoResponse(failure), _)
                if failure.reason == Reason::BackendTimeout
                    || failure.is_unprocessed() && self.elapsed() >= SILENCE_MIN =>
            {
                (RestCause::Silent, true)
            }
            (_, Some(Fault::RateLimited)) => (RestCause::RateLimited, false),
            (_, Some(Fault::Outage)) if retry_after.is_some() => (RestCause::Unavailable, true),
            (_, Some(Fault::NoCredit)) => (RestCause::Unavailable, false),
            (_, Some(Fault::Outage | Fault::KeyRejected | Fault::ModelGone)) => (RestCause::Failing, false),
            (
                _,
                Some(Fault::Request | Fault::Filtered | Fault::Unsupported | Fault::ContextTooLong) | None,
            ) => return,
        };
        self.fail(cause, retry_after, is_shared);
    }

    fn end_probe(&self) {
        let rests = &self.gateway.shared.models.rests;
        if let Some(probe) = self.probe {
            rests.end_probe(probe, self.now());
        }
        if let Some(rest) = rests.get(self.id, self.now()) {
            self.meter.count_rest(rest.until);
        }
    }

    /// Counts a failure that no error has shown, and so is logged nowhere.
    pub(super) fn count_failure(&self, cause: &str) {
        self.meter.count_failure(cause, self.now());
    }

    fn now(&self) -> Moment {
        self.gateway.world.clock.now()
    }
}

impl Drop for HealthReport {
    fn drop(&mut self) {
        // Any client can disconnect at will, so this never concerns other tenants.
        if self.is_awaited
            && self.elapsed() >= Setback::WAIT_MIN
            && self.fail(RestCause::GivenUp, None, false)
        {
            self.count_failure("clients have given up waiting");
        }
    }
}

/// A connection that fails sooner costs the next request little.
const SILENCE_MIN: Duration = Duration::from_secs(2);
