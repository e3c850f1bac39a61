//! Tests how long a request looks for a leader, and what it blames if it finds none.

use graticule_node_runtime::task::Threads;

use super::*;

fn led_by(leader: Option<&str>) -> HistoryStatus {
    HistoryStatus {
        leader: leader.map(|name| name.parse().unwrap()),
        has_started: true,
        ..HistoryStatus::default()
    }
}

fn confirmed() -> Response {
    Response::Confirmed(Progress::default())
}

fn silent_voters() -> Response {
    Response::Refused(SubmitError::NoMajority("of the voters has responded".to_owned()))
}

/// Asks for a confirmation. Both functions get the seconds since then; a call without an `answer` stays open.
async fn confirm(
    status: impl Fn(u64) -> HistoryStatus,
    answer: impl Fn(u64) -> Option<Response>,
) -> Response {
    let (history, mut channels) =
        HistoryHandle::new(Arc::new(Background::start("test", Threads::This).unwrap()));
    let started_at = Instant::now();
    let driver = async {
        let mut open = Vec::new();
        loop {
            let seconds = started_at.elapsed().as_secs();
            channels
                .state
                .send_replace(Arc::new(HistoryState { status: status(seconds), ..HistoryState::default() }));
            while let Ok(HistoryCall::Request { reply, .. }) = channels.calls.try_recv() {
                match answer(seconds) {
                    Some(response) => drop(reply.send(response)),
                    None => open.push(reply),
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        response = driver => response,
        response = history.request(Request::Confirm) => response,
    }
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_a_leader_that_is_starting() {
    let answer = |seconds| Some(if seconds < 15 { Response::ask_again() } else { confirmed() });
    assert_eq!(confirm(|_| led_by(Some("a")), answer).await, confirmed());
}

#[tokio::test(start_paused = true)]
async fn request_is_repeated_when_its_leader_is_elected_again() {
    let status = |seconds| led_by((seconds != 2).then_some("a"));
    assert_eq!(confirm(status, |seconds| (seconds > 2).then(confirmed)).await, confirmed());
}

#[tokio::test(start_paused = true)]
async fn request_outlasts_the_restart_of_a_voter_that_the_majority_needs() {
    let answer = |seconds| Some(if seconds < 8 { silent_voters() } else { confirmed() });
    assert_eq!(confirm(|_| led_by(None), answer).await, confirmed());
}

#[tokio::test(start_paused = true)]
async fn majority_is_blamed_only_if_no_node_names_a_leader() {
    let cut_off = || HistoryStatus { unreachable_leader: "a".parse().ok(), ..led_by(None) };
    let cases: [(&dyn Fn(u64) -> HistoryStatus, bool); 5] = [
        (&|_| led_by(None), true),
        (&|seconds| if seconds < 12 { cut_off() } else { led_by(None) }, true),
        (&|_| cut_off(), false),
        (&|_| led_by(Some("a")), false),
        (&|_| HistoryStatus::default(), false),
    ];
    for (status, expected) in cases {
        for answer in [Some(Response::ask_again()), Some(silent_voters()), None] {
            let response = confirm(status, |_| answer.clone()).await;
            assert!(
                matches!(&response, Response::Refused(error) if matches!(error, SubmitError::NoMajority(_)) == expected),
                "{response:?}"
            );
        }
    }
}
