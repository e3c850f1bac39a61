//! Drain requests in flight. If the connection is lost, each of them still gets a result.

use std::cell::RefCell;

use graticule_node_api::{DrainQuery, Drained};

use crate::fleet::{CallError, DrainResult};
use crate::subscriptions::{Command, target};

/// The requests of one drain or undrain command.
#[derive(Debug, Default)]
pub(super) struct DrainRequests(RefCell<Vec<Order>>);

#[derive(Debug)]
struct Order {
    target: String,
    /// `None` until the response arrives.
    result: Option<Result<Vec<Drained>, CallError>>,
}

impl DrainRequests {
    /// Starts tracking the requests of a command.
    pub(super) fn begin(&self, queries: &[DrainQuery]) {
        self.0.replace(queries.iter().map(|query| Order { target: target(query), result: None }).collect());
    }

    /// Stores the result of the first request that has none.
    pub(super) fn answered(&self, result: Result<Vec<Drained>, CallError>) {
        if let Some(order) = self.0.borrow_mut().iter_mut().find(|order| order.result.is_none()) {
            order.result = Some(result);
        }
    }

    /// Ends the command, and returns the result of each request.
    pub(super) fn take(&self) -> Vec<DrainResult> {
        // The first request without a response may have been received.
        let mut unknown = CallError::Unanswered;
        let reply = |Order { target, result }| {
            let result = result.unwrap_or_else(|| Err(std::mem::replace(&mut unknown, CallError::NotSent)));
            DrainResult { target, result }
        };
        self.0.take().into_iter().map(reply).collect()
    }

    /// Cancels this command and those that are `waiting`, and returns the results of each.
    pub(super) fn cancel_all(&self, waiting: impl Iterator<Item = Command>) -> Vec<Vec<DrainResult>> {
        let refused = |command| match command {
            Command::Drain(_, queries) => {
                let reply = |query| DrainResult { target: target(query), result: Err(CallError::NotSent) };
                Some(queries.iter().map(reply).collect())
            }
            Command::Forecast(_) => None,
        };
        [self.take()]
            .into_iter()
            .chain(waiting.filter_map(refused))
            .filter(|replies| !replies.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::DrainAction;

    #[test]
    fn lost_connection_leaves_no_order_without_a_reply() {
        let query = |node: &str| DrainQuery { node: node.parse().ok(), region: None };
        let orders = DrainRequests::default();
        orders.begin(&["a", "b", "c"].map(query));
        orders.answered(Ok(Vec::new()));
        let waiting = [
            Command::Forecast(graticule_node_api::ForecastQuery::default()),
            Command::Drain(DrainAction::Drain, vec![query("d")]),
        ];
        let replies: Vec<_> = orders.cancel_all(waiting.into_iter()).into_iter().flatten().collect();
        let errors: Vec<_> =
            replies.iter().map(|reply| (reply.target.as_str(), reply.result.clone().err())).collect();
        let not_sent = Some(CallError::NotSent);
        assert_eq!(
            errors,
            [("a", None), ("b", Some(CallError::Unanswered)), ("c", not_sent.clone()), ("d", not_sent)]
        );
        assert!(orders.cancel_all(std::iter::empty()).is_empty());
    }
}
