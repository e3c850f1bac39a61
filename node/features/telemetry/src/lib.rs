//! The telemetry of a node: log lines on standard error, the access log, metrics and traces.

use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_config::config::{LogFormat, LogLevel, NodeConfig};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

mod access_log;
mod log_lines;
mod metrics;
mod otlp;
mod problem_metrics;

use log_lines::LogLines;

pub use access_log::{AccessLog, LogCounts};
pub use metrics::{ExportCounters, Metrics, MetricsSources};
pub use otlp::{CredentialsError, Export, ExportSenders, ExportSources, Exporter};
pub use problem_metrics::ProblemMetrics;

/// The reason why logging cannot be started or changed.
pub type LogError = Box<dyn std::error::Error + Send + Sync>;

/// Changes the log level. When this is dropped, it waits until the last lines are written.
#[derive(derive_more::Debug)]
#[debug("LogControl")]
pub struct LogControl {
    reload: Box<dyn Fn(EnvFilter) -> Result<(), LogError>>,
    lines: LogLines,
}

impl LogControl {
    /// Sets the log level. Messages below `level` are dropped.
    pub fn set_level(&self, level: LogLevel) -> Result<(), LogError> {
        (self.reload)(filter(level)?)
    }
}

impl Drop for LogControl {
    fn drop(&mut self) {
        self.lines.finish();
    }
}

/// Returns how many log lines of this process were lost, because the queue was full or they could not be
/// written.
pub(crate) fn log_lines_lost() -> u64 {
    LOG_LINES_LOST.load(Ordering::Relaxed)
}

static LOG_LINES_LOST: AtomicU64 = AtomicU64::new(0);

/// Starts logging with the configured level and format.
pub fn start(config: &NodeConfig) -> Result<LogControl, LogError> {
    let builder = tracing_subscriber::fmt().with_env_filter(filter(config.log.level)?);
    let lines = LogLines::start(std::io::stderr(), &LOG_LINES_LOST)?;
    let builder = builder.with_writer(lines.clone());
    let reload: Box<dyn Fn(_) -> _> = match config.log.format {
        LogFormat::Text => {
            let builder = builder.with_ansi(false).with_filter_reloading();
            let handle = builder.reload_handle();
            builder.try_init()?;
            Box::new(move |filter| Ok(handle.reload(filter)?))
        }
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            builder.try_init()?;
            Box::new(move |filter| Ok(handle.reload(filter)?))
        }
    };
    Ok(LogControl { reload, lines })
}

fn filter(level: LogLevel) -> Result<EnvFilter, ParseError> {
    let level = match level {
        LogLevel::Error => "error",
        LogLevel::Warn => "warn",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    };
    // Libraries do not know where which data may be recorded, and their messages below warnings can
    // contain paths and hosts. The gossip library warns of each message that it cannot read, and the
    // HTTP library of each client that floods it; metrics count both.
    let libraries = if level == "error" { level } else { "warn" };
    EnvFilter::try_new(format!("{libraries},chitchat=error,h2=error,graticule={level}"))
}

#[cfg(test)]
mod tests {
    use tracing::level_filters::LevelFilter;
    use tracing::{Level, enabled};

    use super::*;

    fn at<T>(level: LogLevel, check: impl FnOnce() -> T) -> T {
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter(level).unwrap()).finish();
        tracing::subscriber::with_default(subscriber, check)
    }

    #[test]
    fn libraries_never_log_below_warnings_because_that_can_reveal_requests() {
        at(LogLevel::Trace, || {
            assert_eq!(filter(LogLevel::Trace).unwrap().max_level_hint(), Some(LevelFilter::TRACE));
            assert!(enabled!(target: "graticule::gateway", Level::DEBUG));
            assert!(enabled!(target: "graticule_node_proxy::pipeline", Level::DEBUG));
            assert!(enabled!(target: "graticule_gossip", Level::DEBUG));
            assert!(enabled!(target: "hyper", Level::WARN));
            assert!(!enabled!(target: "hyper", Level::INFO));
            assert!(!enabled!(target: "h2", Level::WARN), "clients can cause these warnings");
        });
        at(LogLevel::Error, || assert!(!enabled!(target: "hyper", Level::WARN)));
    }
}
