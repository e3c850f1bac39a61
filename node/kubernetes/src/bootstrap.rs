//! `graticule-controller bootstrap`: the chart's Job, which creates missing keys and begins the history.
//!
//! Every step first looks at what exists, and stores a secret before anything depends on it. So the Job may be
//! interrupted and repeated. With `--repair`, it is the chart's `CronJob`, which looks after lost volumes.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use tokio::time::{Instant, sleep};

mod certificates;
mod documents;
mod history;
mod invitation;
mod keys;
mod obstacle;
mod port_forward;
mod program;
mod record;
mod repair;
mod sealing;
mod settings;
mod store;

use program::Program;
use settings::{InvalidSettings, Settings};
use store::Store;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The values of the release, as the chart writes them
    #[arg(long, value_name = "JSON")]
    settings: String,
    /// Only continue or replace a history whose volumes are lost, and only if that is safe
    #[arg(long)]
    repair: bool,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let settings: Settings = serde_json::from_str(&options.settings).context("invalid --settings")?;
    let store = Store::new(kube::Client::try_default().await.context("cannot find the API server")?);
    if !options.repair {
        retry(SETUP_TIME_MAX, async || set_up(&settings, &store).await).await?;
        tracing::info!("the release is set up");
        return Ok(ExitCode::SUCCESS);
    }
    let mut has_warned = false;
    let attempt = async || repair::attempt(&settings, &store, &mut has_warned).await;
    if let Err(error) = retry(REPAIR_TIME_MAX, attempt).await {
        store.announce(&settings.cluster.name, repair::NEEDED, &format!("{error:#}")).await?;
        return Err(error);
    }
    Ok(ExitCode::SUCCESS)
}

async fn retry(
    time_max: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + time_max;
    let mut logged = String::new();
    while let Err(error) = attempt().await {
        if error.is::<InvalidSettings>() || Instant::now() >= deadline {
            return Err(error);
        }
        let message = format!("{error:#}");
        if message != logged {
            tracing::info!(reason = message, "not finished; trying again");
            logged = message;
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

async fn set_up(settings: &Settings, store: &Store) -> anyhow::Result<()> {
    let program = Program::new()?;
    if let Some(secret) = &settings.invitation {
        invitation::accept(settings, store, secret).await?;
        keys::create_own(settings, store, &program).await
    } else {
        if settings.await_restore {
            keys::require_former(settings, store).await?;
        }
        let mesh = documents::create_first(settings, store).await?;
        certificates::issue_own(settings, store, &program, &mesh).await?;
        keys::create_shared(settings, store, &program).await?;
        keys::create_own(settings, store, &program).await?;
        history::reconcile(settings, store, &program).await
    }
}

/// Long enough for the volumes of new pods, or for an update of several.
const SETUP_TIME_MAX: Duration = Duration::from_mins(15);
/// Long enough for a pod to be replaced. The controller starts the Job again.
const REPAIR_TIME_MAX: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
