//! Observes some of one worker's attempts for graded health, and hands the samples to the control runtime.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_cache_core::is_cache_hit;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{Tenant, TenantIndex};
use graticule_node_routing::retry::Failure;
use graticule_node_routing::spill::{Destination, Placement, Progress, Report, Sample, Source};
use graticule_node_runtime::task;
use graticule_node_runtime::world::Clock;
use graticule_node_state::{HealthReports, NodeState};

use super::RequestRecord;
use crate::body::Traffic;
use crate::delivery::Delivery;
use crate::message::Response;
use crate::response_body::ResponseBody;

mod response;

use response::AnsweredAttempt;

/// The samples of one worker. Their number for each tick is limited, so that their cost does not grow with the traffic.
#[derive(Debug)]
pub(crate) struct Sampler {
    shared: Arc<NodeState>,
    clock: Arc<dyn Clock>,
    /// The attempts that were sampled in this tick, by a hash of tenant, region and source. A flood fills only its own cells.
    cells: [Cell<u8>; CELLS],
    /// The sum of `cells`.
    sampled: Cell<usize>,
    /// At most one for each request in flight.
    open: RefCell<BTreeMap<u64, OpenAttempt>>,
    last_id: Cell<u64>,
    reports: RefCell<Vec<Report>>,
    is_running: Cell<bool>,
}

/// An attempt that is about to begin.
#[derive(Clone, Copy)]
pub(crate) struct SampledAttempt<'a> {
    pub(crate) index: TenantIndex,
    pub(crate) tenant: &'a Arc<Tenant>,
    pub(crate) destination: Destination,
    pub(crate) source: Source,
    pub(crate) headers: &'a Headers,
    pub(crate) upload: Option<&'a Traffic>,
    pub(crate) record: &'a RequestRecord,
}

/// An attempt that is being sampled. If this is dropped, its client has given up.
#[derive(Debug)]
pub(crate) struct Observation {
    sampler: Rc<Sampler>,
    id: u64,
}

#[derive(Debug)]
struct OpenAttempt {
    /// The last report, or the template for the first.
    report: Report,
    began_at: Moment,
    upload: Option<Traffic>,
    delivery: Delivery,
    has_departed: Rc<Cell<bool>>,
}

impl Sampler {
    pub(super) fn new(shared: Arc<NodeState>, clock: Arc<dyn Clock>) -> Rc<Self> {
        Rc::new(Self {
            shared,
            clock,
            cells: [const { Cell::new(0) }; CELLS],
            sampled: Cell::default(),
            open: RefCell::default(),
            last_id: Cell::default(),
            reports: RefCell::default(),
            is_running: Cell::default(),
        })
    }

    /// Returns `None` if this tick has enough samples of such attempts.
    #[inline]
    pub(crate) fn observe(self: &Rc<Self>, attempt: SampledAttempt<'_>) -> Option<Observation> {
        // Requests that stay and requests that are spilled are compared, so they must be sampled alike.
        let first = match attempt.destination.placement {
            Placement::SpilledFrom(region) => region,
            _ => attempt.destination.pool.region,
        };
        let row = attempt.index.0 as usize * 5 + first.position();
        let column = usize::from(attempt.source.client ^ attempt.source.endpoint) % ROW_CELLS;
        let cell = &self.cells[(row * ROW_CELLS + column) % CELLS];
        // When the tick has its fill, quiet tenants still get a sample.
        let limit = if self.sampled.get() < TICK_ATTEMPTS { CELL_ATTEMPTS_MAX } else { 1 };
        (cell.get() < limit).then(|| {
            cell.set(cell.get() + 1);
            self.begin(attempt)
        })
    }

    fn begin(self: &Rc<Self>, attempt: SampledAttempt<'_>) -> Observation {
        let SampledAttempt { tenant, destination, source, headers, upload, record, .. } = attempt;
        let sample = Sample {
            source: source.with_headers(headers),
            progress: Progress::Unanswered,
            waited: Some(Duration::ZERO),
            waited_before: Duration::ZERO,
        };
        let report = Report { tenant: Arc::clone(tenant), destination, sample };
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        self.sampled.set(self.sampled.get() + 1);
        let open = OpenAttempt {
            report,
            began_at: self.clock.now(),
            upload: upload.cloned(),
            delivery: record.delivery().clone(),
            has_departed: record.departure(),
        };
        self.open.borrow_mut().insert(id, open);
        self.start();
        Observation { sampler: Rc::clone(self), id }
    }

    fn push(self: &Rc<Self>, report: Report) {
        let mut reports = self.reports.borrow_mut();
        if reports.len() < TICK_REPORTS_MAX {
            reports.push(report);
        }
        self.start();
    }

    fn start(self: &Rc<Self>) {
        if !self.is_running.replace(true) {
            task::spawn_detached("health samples", Rc::clone(self).hand_over());
        }
    }

    /// Hands over the reports of each tick, for as long as there are any.
    async fn hand_over(self: Rc<Self>) {
        while self.is_running.get() {
            let asleep_at = self.clock.now();
            let pause = HealthReports::until_tick(asleep_at);
            tokio::time::sleep(pause).await;
            let now = self.clock.now();
            let mut open = self.open.borrow_mut();
            let mut reports = self.reports.take();
            if now.since(asleep_at) > pause + STALL_MIN {
                // The waits are those of this worker, and say nothing about any region.
                for report in open.values_mut().map(|attempt| &mut attempt.report).chain(&mut reports) {
                    report.sample.waited = None;
                }
            }
            let recent =
                open.values_mut().rev().take_while(|attempt| now.since(attempt.began_at) < REPORTED_AGE_MAX);
            reports.extend(recent.filter_map(|attempt| attempt.interim_report(now)).take(TICK_REPORTS_MAX));
            self.cells.iter().for_each(|cell| cell.set(0));
            self.is_running.set(self.sampled.take() > 0 || !open.is_empty());
            self.shared.health.push(reports);
        }
    }
}

impl OpenAttempt {
    /// Reports get rarer as the wait grows, so that long polls cost little.
    fn interim_report(&mut self, now: Moment) -> Option<Report> {
        let sample = self.sample(now);
        (sample.waited? > sample.waited_before * 5 / 4).then(|| {
            self.report.sample = sample;
            self.report.clone()
        })
    }

    fn sample(&self, now: Moment) -> Sample {
        let last = self.report.sample;
        let age = now.since(self.began_at);
        let waited = match &self.upload {
            _ if last.waited.is_none() => None,
            Some(upload) if upload.may_explain_wait() => None,
            Some(upload) => Some(age.saturating_sub(upload.upload_wait())),
            None => Some(age),
        };
        Sample { waited, waited_before: last.waited.unwrap_or_default(), ..last }
    }
}

impl Observation {
    /// Reports how the attempt has ended, or has its body do that.
    pub(crate) fn finish(self, result: Result<&mut Response<ResponseBody>, Failure>) {
        let Some(OpenAttempt { mut report, began_at, delivery, has_departed, .. }) = self.close() else {
            return;
        };
        let age = || self.sampler.clock.now().since(began_at);
        let is_guest = report.destination.placement.is_guest();
        report.sample.progress = match result {
            Ok(response) if is_cache_hit(response.headers()) => return,
            Ok(response) => {
                let sampler = Rc::clone(&self.sampler);
                return AnsweredAttempt { sampler, report: Some(report), began_at, delivery, has_departed }
                    .follow(response);
            }
            Err(failure) if is_guest && OUTAGES.contains(&failure.reason) => Progress::Failed,
            Err(failure) if failure.is_unprocessed() => Progress::Declined,
            Err(failure) if failure.fault().is_some() && !delivery.is_past_deadline(age) => Progress::Failed,
            Err(_) => Progress::Abandoned,
        };
        self.sampler.push(report);
    }

    fn close(&self) -> Option<OpenAttempt> {
        let mut attempt = self.sampler.open.borrow_mut().remove(&self.id)?;
        attempt.report.sample = attempt.sample(self.sampler.clock.now());
        Some(attempt)
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        if let Some(OpenAttempt { mut report, .. }) = self.close() {
            report.sample.progress = Progress::Abandoned;
            self.sampler.push(report);
        }
    }
}

/// A region that refuses its guests for these reasons is not full, but no help.
const OUTAGES: [Reason; 3] =
    [Reason::BackendUnreachable, Reason::AuthorizerUnavailable, Reason::WafUnavailable];
const CELLS: usize = 512;
/// The cells of one tenant in one region.
const ROW_CELLS: usize = 8;
const CELL_ATTEMPTS_MAX: u8 = 24;
const TICK_ATTEMPTS: usize = 512;
const TICK_REPORTS_MAX: usize = 4_096;
/// A tick that is this late shows that the worker has not run.
const STALL_MIN: Duration = Duration::from_millis(200);
/// An older attempt is reported only when it ends.
const REPORTED_AGE_MAX: Duration = Duration::from_secs(30);
