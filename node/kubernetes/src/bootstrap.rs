//! `graticule-controller bootstrap`: the chart's Job, which creates missing keys and begins the history.
//!
//! Every step first looks at what exists, and stores a secret before anything depends on it. So the Job may be
//! interrupted and repeated.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use tokio::time::{Instant, sleep};

mod certificates;
mod documents;
mod history;
mod invitation;
mod keys;
mod program;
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
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let settings: Settings = serde_json::from_str(&options.settings).context("invalid --settings")?;
    let store = Store::new(kube::Client::try_default().await.context("cannot find the API server")?);
    let deadline = Instant::now() + RETRY_TIME_MAX;
    let mut logged = String::new();
    while let Err(error) = attempt(&settings, &store).await {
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
    tracing::info!("the release is set up");
    Ok(ExitCode::SUCCESS)
}

async fn attempt(settings: &Settings, store: &Store) -> anyhow::Result<()> {
    let program = Program::new()?;
    if let Some(secret) = &settings.invitation {
        invitation::accept(settings, store, secret).await?;
        keys::create_own(settings, store, &program).await?;
    } else {
        if settings.await_restore {
            keys::require_former(settings, store).await?;
        }
        let mesh = documents::create_first(settings, store).await?;
        certificates::issue_own(settings, store, &program, &mesh).await?;
        keys::create_shared(settings, store, &program).await?;
        keys::create_own(settings, store, &program).await?;
        history::reconcile(settings, store, &program).await?;
    }
    // Last, because the controller's pods wait for it, and `helm install --wait` for them.
    keys::hand_to_controller(settings, store).await
}

/// Long enough for the volumes of new pods, or for an update of several.
const RETRY_TIME_MAX: Duration = Duration::from_mins(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
