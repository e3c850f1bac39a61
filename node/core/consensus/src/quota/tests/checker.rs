//! Checks the documented bound. It knows only what clients and operators see: responses, and when something failed.

use std::collections::BTreeMap;

/// One response. Times are milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct Response {
    pub(super) node: usize,
    pub(super) time: u64,
    pub(super) waited: u64,
    pub(super) amount: u64,
    pub(super) status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Admitted,
    Exceeded,
    Unavailable,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Failure {
    Crash {
        node: usize,
        time: u64,
    },
    /// The node could not reach a leader in this time.
    CutOff {
        node: usize,
        from: u64,
        until: u64,
    },
}

/// Returns the first violation of a quota of `limit` per minute in a fleet of `nodes`.
pub(super) fn violation(
    responses: &[Response],
    failures: &[Failure],
    limit: u64,
    nodes: u64,
) -> Option<String> {
    let mut minutes = BTreeMap::<_, Vec<_>>::new();
    for response in responses {
        minutes.entry(response.time / 60_000).or_default().push(*response);
    }
    for (minute, responses) in minutes {
        let admitted = |node: Option<usize>, from: u64, until: u64| -> u64 {
            let selected = responses.iter().filter(|response| {
                response.status == Status::Admitted
                    && node.is_none_or(|node| node == response.node)
                    && (from..=until).contains(&response.time)
            });
            selected.map(|response| response.amount).sum()
        };
        let total = admitted(None, 0, u64::MAX);
        let mut bound = limit;
        for failure in failures {
            bound += match *failure {
                Failure::Crash { node, time } => admitted(Some(node), time - 1_000, time) + limit / 512,
                Failure::CutOff { node, from, until } => {
                    let spent = admitted(Some(node), from + 1_000, until);
                    if spent > limit / nodes {
                        return Some(format!("minute {minute}: {spent} admitted during {failure:?}"));
                    }
                    admitted(Some(node), from - 1_000, until + 3_000) + limit / 512
                }
            };
        }
        if total > bound {
            return Some(format!(
                "minute {minute}: {total} admitted, and the bound is {bound}: {failures:?}"
            ));
        }
        let mut sum = 0;
        for moment in responses.chunk_by(|one, other| one.time == other.time) {
            let (admitted, refused): (Vec<&Response>, Vec<_>) =
                moment.iter().partition(|response| response.status == Status::Admitted);
            sum += admitted.iter().map(|response| response.amount).sum::<u64>();
            let is_wrong = |response: &&Response| match response.status {
                Status::Unavailable => failures.is_empty(),
                _ => sum + response.amount <= limit,
            };
            if let Some(response) = refused.into_iter().find(is_wrong) {
                return Some(format!("minute {minute}: {response:?} is refused after {sum} of {limit}"));
            }
        }
    }
    None
}
