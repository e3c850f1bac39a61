//! The latest starts of a node, and whether it keeps crashing.

use std::fmt;
use std::time::Duration;

/// The runs of a node's process during the last day, and the run before them. The current run comes last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Starts(Vec<Run>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    /// In milliseconds since 1970.
    started_ms: u64,
    /// Whether it has ended in order.
    has_stopped: bool,
}

impl Starts {
    pub const BYTES_MAX: usize = 64 * RUNS_MAX;

    /// Reads what `Display` writes; `None` if the text is something else.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let run = |line: &str| {
            let mut words = line.split(' ');
            let started_ms = words.next()?.parse().ok()?;
            Some(Run { started_ms, has_stopped: words.next()? == "stopped" })
        };
        if lines.next()? != HEADER {
            return None;
        }
        lines.map(run).collect::<Option<_>>().map(Self)
    }

    pub fn handle_start(&mut self, now_ms: u64) {
        // After the clock was set back, nothing says how long ago these were.
        self.0.retain(|run| run.started_ms <= now_ms);
        self.0.push(Run { started_ms: now_ms, has_stopped: false });
        let kept = (self.restarts(now_ms).count() + 1).min(RUNS_MAX);
        self.0.drain(..self.0.len() - kept);
    }

    pub fn handle_stop(&mut self) {
        if let Some(run) = self.0.last_mut() {
            run.has_stopped = true;
        }
    }

    pub fn started_ms(&self) -> Option<u64> {
        self.0.last().map(|run| run.started_ms)
    }

    /// Returns the times of the restarts of the last day.
    pub fn restarts(&self, now_ms: u64) -> impl Iterator<Item = u64> {
        self.recent(now_ms).map(|(_, run)| run.started_ms)
    }

    /// Returns the times of those that followed a crash or a kill.
    pub fn crashes(&self, now_ms: u64) -> impl Iterator<Item = u64> {
        self.recent(now_ms).filter(|(before, _)| !before.has_stopped).map(|(_, run)| run.started_ms)
    }

    /// Returns the number of crashes in the hour up to the last one, if they are several and the next one may still come.
    pub fn crash_loop(&self, now_ms: u64) -> Option<u32> {
        let last_ms = self.crashes(now_ms).last()?;
        let crashes: Vec<_> = self.crashes(now_ms).filter(|ms| elapsed(*ms, last_ms) <= LOOP_TIME).collect();
        let longest_gap = crashes.windows(2).map(|pair| elapsed(pair[0], pair[1])).max()?;
        let has_recovered = elapsed(last_ms, now_ms) >= RECOVERY_TIME_MIN.max(2 * longest_gap);
        (crashes.len() >= LOOP_CRASHES_MIN && !has_recovered).then_some(crashes.len() as u32)
    }

    /// Returns the runs that began in the last day, each after the one before it.
    fn recent(&self, now_ms: u64) -> impl Iterator<Item = (Run, Run)> {
        let pairs = self.0.windows(2).map(|pair| (pair[0], pair[1]));
        pairs.filter(move |(_, run)| elapsed(run.started_ms, now_ms) <= RECENT_TIME)
    }
}

impl fmt::Display for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}")?;
        for Run { started_ms, has_stopped } in &self.0 {
            writeln!(f, "{started_ms} {}", if *has_stopped { "stopped" } else { "started" })?;
        }
        Ok(())
    }
}

fn elapsed(from_ms: u64, to_ms: u64) -> Duration {
    Duration::from_millis(to_ms.saturating_sub(from_ms))
}

const HEADER: &str = "graticule-starts 1";
const RUNS_MAX: usize = 1_000;
const RECENT_TIME: Duration = Duration::from_hours(24);
const LOOP_TIME: Duration = Duration::from_hours(1);
const LOOP_CRASHES_MIN: usize = 3;
const RECOVERY_TIME_MIN: Duration = Duration::from_mins(10);

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    /// Starts a node at these minutes, each time from the text of the run before.
    fn started(minutes: &[u64], stops_in_order: bool) -> Starts {
        let mut starts = Starts::default();
        for minute in minutes {
            if stops_in_order {
                starts.handle_stop();
            }
            starts = Starts::parse(&starts.to_string()).unwrap();
            starts.handle_start(minute * MINUTE);
        }
        starts
    }

    #[test]
    fn restarts_in_order_are_counted_but_no_loop() {
        let starts = started(&[0, 1, 2, 3, 4], true);
        let now = 5 * MINUTE;
        assert_eq!((starts.restarts(now).count(), starts.crashes(now).count()), (4, 0));
        assert_eq!((starts.crash_loop(now), starts.started_ms()), (None, Some(4 * MINUTE)));
        assert_eq!(starts.restarts((24 * 60 + 4) * MINUTE).count(), 1);
    }

    #[test]
    fn third_crash_is_a_loop_until_the_node_has_run_for_much_longer_than_before() {
        assert_eq!(started(&[0, 1, 2], false).crash_loop(2 * MINUTE), None);
        assert_eq!(started(&[0, 100, 200, 300], false).crash_loop(300 * MINUTE), None);
        let fast = started(&[0, 1, 2, 3], false);
        assert_eq!([12, 13].map(|minute| fast.crash_loop(minute * MINUTE)), [Some(3), None]);
        let slow = started(&[0, 20, 40, 60], false);
        assert_eq!([99, 100].map(|minute| slow.crash_loop(minute * MINUTE)), [Some(3), None]);
    }

    #[test]
    fn text_stays_within_its_limit_and_survives_a_clock_that_is_set_back() {
        let mut starts = Starts::default();
        (0..3_000).for_each(|number| starts.handle_start(1_800_000_000_000 + number));
        assert!(starts.to_string().len() <= Starts::BYTES_MAX);
        starts.handle_start(5);
        assert_eq!((starts.crash_loop(5), starts.started_ms()), (None, Some(5)));
        assert_eq!(Starts::parse("graticule-starts 1\nx started\n"), None);
    }
}
