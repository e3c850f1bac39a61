//! What the connections of one worker share.

use std::rc::Rc;
use std::time::Duration;

use graticule_node_runtime::ticker::Ticker;
use h2::server;

use super::Handler;
use super::limits::{Deadlines, IngressLimits};
use crate::http2::{SharedBudget, shared_budget};
use crate::shutdown_notice::ShutdownSignal;

/// Serves the connections of one worker.
pub(super) struct Server<H> {
    pub(super) limits: IngressLimits,
    pub(super) deadlines: Deadlines,
    pub(super) http2: server::Builder,
    pub(super) window_budget: SharedBudget,
    pub(super) handler: Rc<H>,
    pub(super) ticker: Ticker,
    pub(super) shutdown: ShutdownSignal,
}

impl<H: Handler> Server<H> {
    pub(super) fn new(limits: IngressLimits, handler: Rc<H>, shutdown: ShutdownSignal) -> Self {
        let deadlines = limits.deadlines();
        let http2 = limits.http2();
        let window_budget = shared_budget(limits.growth_bytes_max);
        Self { limits, deadlines, http2, window_budget, handler, ticker: Ticker::default(), shutdown }
    }
}

/// How long a connection may still receive a request after the node has begun to shut down.
pub(super) const LAST_REQUEST_GRACE: Duration = Duration::from_millis(250);
