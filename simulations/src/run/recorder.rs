//! Records the events of a run in order: trace, violations, faults and conditions of peers.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::outcome::{DetourFacts, FaultFacts, Outcome, TraceLine, TunnelChange, ViewChange, Violation};
use crate::words::one_line;

/// The record of a run. Clones share the same record.
///
/// It needs a lock because the node's log also writes to it, although everything runs on one thread.
#[derive(Debug, Clone)]
pub(crate) struct EventRecorder {
    origin: Instant,
    pages: Arc<Mutex<RecordedEvents>>,
}

#[derive(Debug, Default)]
struct RecordedEvents {
    /// When load began.
    zero: Duration,
    lines: Vec<(Duration, Line)>,
    missed: u64,
    violations: Vec<(Duration, InvariantViolation)>,
    tunnels: Vec<(Duration, TunnelChange)>,
    views: Vec<(Duration, ViewChange)>,
    faults: Vec<FaultFacts>,
    detours: Vec<DetourFacts>,
}

#[derive(Debug)]
struct Line {
    kind: &'static str,
    who: String,
    what: String,
}

#[derive(Debug, Clone)]
pub(crate) struct InvariantViolation {
    pub(crate) invariant: &'static str,
    pub(crate) node: Option<String>,
    pub(crate) what: String,
}

impl EventRecorder {
    /// Creates a record for a run that began at `origin`.
    pub(crate) fn new(origin: Instant) -> Self {
        Self { origin, pages: Arc::default() }
    }

    /// Sets the start of load, from which all times are counted.
    pub(super) fn begin(&self) {
        let now = self.now();
        self.pages().zero = now;
    }

    /// Converts a time since the simulation began to one since load began.
    pub(super) fn since_beginning(&self, at: Duration) -> Duration {
        at.saturating_sub(self.pages().zero)
    }

    /// Records an event that happens now.
    pub(crate) fn note(&self, kind: &'static str, who: &str, what: impl Into<String>) {
        self.note_at(self.now(), kind, who, what);
    }

    /// Records an event that happened at the given time since the simulation began.
    pub(super) fn note_at(&self, at: Duration, kind: &'static str, who: &str, what: impl Into<String>) {
        let mut pages = self.pages();
        if pages.lines.len() >= LINES_MAX {
            pages.missed += 1;
            return;
        }
        let what = one_line(&what.into()).into_owned();
        pages.lines.push((at, Line { kind, who: who.to_owned(), what }));
    }

    /// Records a violation that is detected now.
    pub(crate) fn violation(&self, finding: InvariantViolation) {
        let finding = InvariantViolation { what: one_line(&finding.what).into_owned(), ..finding };
        let text = format!("{}: {}", finding.invariant, finding.what);
        self.note("violation", finding.node.as_deref().unwrap_or("-"), text);
        let now = self.now();
        let mut pages = self.pages();
        if pages.violations.len() < VIOLATIONS_MAX {
            pages.violations.push((now, finding));
        }
    }

    /// Records that a node has assigned another condition to a peer.
    pub(super) fn tunnel(&self, from: &str, to: &str, condition: &str) {
        self.note("tunnel", from, format!("holds {to} for {condition}"));
        self.push_tunnel_change(from, to, condition);
    }

    fn push_tunnel_change(&self, from: &str, to: &str, condition: &str) {
        let now = self.now();
        let from = from.to_owned();
        let to = to.to_owned();
        let condition = condition.to_owned();
        self.pages().tunnels.push((now, TunnelChange { at_ms: 0, from, to, condition }));
    }

    /// Records that a node is down and assigns no condition to a peer. The trace contains the end of the
    /// node already.
    pub(super) fn tunnel_gone(&self, from: &str, to: &str) {
        self.push_tunnel_change(from, to, TunnelChange::NONE);
    }

    /// Records that the tunnels of a node to a peer now pass through `via`, or through no node.
    pub(super) fn detour(&self, from: &str, to: &str, via: Option<&str>) {
        let what =
            via.map_or_else(|| format!("ends its detour to {to}"), |via| format!("reaches {to} via {via}"));
        self.note("detour", from, what);
        let now = self.now();
        let mut pages = self.pages();
        let at_ms = pages.millis(now);
        if let Some(last) = pages.detours.iter_mut().rfind(|detour| detour.from == from && detour.to == to) {
            last.ended_ms.get_or_insert(at_ms);
        }
        pages.detours.extend(via.map(|via| {
            let [from, to, via] = [from, to, via].map(str::to_owned);
            DetourFacts { at_ms, ended_ms: None, from, to, via }
        }));
    }

    /// Returns the selected detours that have been in use at or after this time since the start of load.
    pub(super) fn detours_since(
        &self,
        since: Duration,
        is_selected: impl Fn(&DetourFacts) -> bool,
    ) -> Vec<DetourFacts> {
        let since_ms = signed(since, Duration::ZERO, Duration::as_millis);
        let lasted = |detour: &&DetourFacts| detour.ended_ms.is_none_or(|ended_ms| ended_ms >= since_ms);
        self.pages().detours.iter().filter(lasted).filter(|detour| is_selected(detour)).cloned().collect()
    }

    /// Records a change in the gossip view of a node.
    pub(super) fn view(&self, from: &str, about: &str, alive: bool) {
        self.note("view", from, format!("sees that {about} is {}", if alive { "alive" } else { "dead" }));
        let now = self.now();
        let from = from.to_owned();
        let about = about.to_owned();
        self.pages().views.push((now, ViewChange { at_ms: 0, from, about, alive }));
    }

    /// Records the start of a fault and returns its number.
    pub(super) fn fault(&self, kind: &str, text: String, nodes: Vec<String>) -> usize {
        self.note("fault", "-", format!("begins: {text}"));
        let now = self.now();
        let mut pages = self.pages();
        let at_ms = pages.millis(now);
        pages.faults.push(FaultFacts { at_ms, ended_ms: None, kind: kind.to_owned(), text, nodes });
        pages.faults.len() - 1
    }

    /// Records the end of the fault with this number.
    pub(super) fn fault_over(&self, number: usize) {
        let now = self.now();
        let mut pages = self.pages();
        let ended = pages.millis(now);
        let Some(fault) = pages.faults.get_mut(number) else { return };
        fault.ended_ms = Some(ended);
        let text = format!("ends: {}", fault.text);
        drop(pages);
        self.note("fault", "-", text);
    }

    /// Moves all records to an outcome, in chronological order.
    pub(super) fn tell(&self, outcome: &mut Outcome) {
        let mut pages = self.pages();
        let violations = take(&mut pages.violations);
        let tunnels = take(&mut pages.tunnels);
        let views = take(&mut pages.views);
        outcome.faults = take(&mut pages.faults);
        outcome.detours = take(&mut pages.detours);
        outcome.trace = pages.take_trace();
        let violation = |(at, InvariantViolation { invariant, node, what })| Violation {
            at_ms: pages.millis(at),
            invariant: invariant.to_owned(),
            node,
            what,
        };
        outcome.violations = violations.into_iter().map(violation).collect();
        let tunnel = |(at, change)| TunnelChange { at_ms: pages.millis(at), ..change };
        outcome.tunnels = tunnels.into_iter().map(tunnel).collect();
        let view = |(at, change)| ViewChange { at_ms: pages.millis(at), ..change };
        outcome.views = views.into_iter().map(view).collect();
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn pages(&self) -> MutexGuard<'_, RecordedEvents> {
        self.pages.lock()
    }
}

impl RecordedEvents {
    /// Takes the lines of the trace, in chronological order.
    fn take_trace(&mut self) -> Vec<TraceLine> {
        let mut lines = take(&mut self.lines);
        lines.sort_by_key(|(at, _)| *at);
        let line = |(at, Line { kind, who, what })| {
            let at_us = signed(at, self.zero, Duration::as_micros);
            TraceLine { at_us, kind: kind.to_owned(), who, what }
        };
        let mut trace: Vec<_> = lines.into_iter().map(line).collect();
        if self.missed > 0 {
            let what = format!("{} more events were not recorded", self.missed);
            trace.push(TraceLine { at_us: i64::MAX, kind: "log".to_owned(), who: "-".to_owned(), what });
        }
        trace
    }

    /// Converts a time since the simulation began to milliseconds since load began.
    fn millis(&self, at: Duration) -> i64 {
        signed(at, self.zero, Duration::as_millis)
    }
}

/// Returns the time from `zero` to `at`, which is negative if `at` is earlier.
fn signed(at: Duration, zero: Duration, unit: fn(&Duration) -> u128) -> i64 {
    let number = |time| i64::try_from(unit(&time)).unwrap_or(i64::MAX);
    if at >= zero { number(at.saturating_sub(zero)) } else { -number(zero.saturating_sub(at)) }
}

/// Maximum number of lines in a trace.
const LINES_MAX: usize = 2_000_000;
/// Maximum number of violations. Later ones are most likely caused by earlier ones.
const VIOLATIONS_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_several_lines_becomes_one_trace_line() {
        let recorder = EventRecorder::new(Instant::now());
        recorder.note("log", "eu-1", "WARN invalid document\n  help: fix it");
        let what = "text in\ntwo lines".to_owned();
        recorder.violation(InvariantViolation { invariant: "no-task-died", node: None, what });
        let pages = recorder.pages();
        let lines: Vec<_> = pages.lines.iter().map(|(_, line)| &*line.what).collect();
        assert_eq!(lines, ["WARN invalid document; help: fix it", "no-task-died: text in; two lines"]);
        // The report finds the trace line of a violation by this text.
        assert_eq!(pages.violations[0].1.what, "text in; two lines");
    }
}
