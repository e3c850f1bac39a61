//! Tells a node that is silent from one that works on a long call: only the second answers other calls meanwhile.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// The error for a node that has stopped answering, or never began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the admin API did not answer in time")]
pub struct Silent;

impl Silent {
    /// The time without a sign of life after which a node is left.
    pub const AFTER: Duration = Duration::from_secs(4);
}

/// Runs `work` for as long as the node answers. `probe` sends a cheap call, and returns whether it was answered.
/// Work that ends quickly causes no probe.
pub async fn unless_silent<T>(
    work: impl Future<Output = T>,
    probe: impl AsyncFn() -> bool,
) -> Result<T, Silent> {
    let sign_of_life = async || loop {
        sleep(PROBE_INTERVAL).await;
        if probe().await {
            break;
        }
    };
    let silence = async { while timeout(Silent::AFTER, sign_of_life()).await.is_ok() {} };
    tokio::select! {
        biased;
        result = work => Ok(result),
        () = silence => Err(Silent),
    }
}

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn long_call_goes_on_while_probes_are_answered_slowly() {
        let probe = async || {
            sleep(Duration::from_secs(2)).await;
            true
        };
        assert_eq!(unless_silent(sleep(Duration::from_mins(3)), probe).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn node_is_left_within_five_seconds_of_its_last_answer() {
        for (answers_for_s, hangs) in [(0, true), (0, false), (60, true), (60, false)] {
            let last = Instant::now() + Duration::from_secs(answers_for_s);
            let probe = async || Instant::now() <= last || hangs && pending::<bool>().await;
            assert_eq!(unless_silent(pending::<()>(), probe).await, Err(Silent));
            assert!((last..last + Duration::from_secs(5)).contains(&Instant::now()));
        }
    }
}
