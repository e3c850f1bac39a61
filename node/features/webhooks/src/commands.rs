//! What operators ask for: the status of each destination, and test events.

use futures_util::future::{BoxFuture, join_all};
use graticule_node_api::{Problem, WebhookStatus, WebhookTest, WebhookTestQuery};
use graticule_node_config::config::WebhooksConfig;
use graticule_node_control::problems::ProblemKind;
use tokio::sync::oneshot;

use crate::Webhooks;
use crate::handle::TestOrder;

pub fn statuses(webhooks: &Webhooks) -> BoxFuture<'_, Result<Vec<WebhookStatus>, Problem>> {
    Box::pin(async move {
        enabled(webhooks)?;
        // This publishes the first status. If it fails, the status says why.
        drop(webhooks.with(|_, _| ()).await);
        Ok(webhooks.reports.statuses())
    })
}

pub fn send_test(
    webhooks: &Webhooks,
    query: WebhookTestQuery,
) -> BoxFuture<'_, Result<Vec<WebhookTest>, Problem>> {
    Box::pin(async move {
        let mut tests = Vec::new();
        for (at, destination) in enabled(webhooks)?.destinations.iter().enumerate() {
            if query.destination.as_ref().is_none_or(|name| *name == destination.name) {
                let (reply, result) = oneshot::channel();
                // If too many tests wait, the order is dropped and has no result.
                drop(webhooks.tests.try_send(TestOrder { destination: at, reply }));
                tests.push(async move {
                    let result =
                        result.await.unwrap_or_else(|_| Err("too many tests are under way".to_owned()));
                    result.map_err(|error| format!("{}: {error}", destination.name))
                });
            }
        }
        if tests.is_empty() {
            let detail =
                format!("`{}` has no such destination; `graticule webhooks` lists them", webhooks.peers.node);
            return Err(ProblemKind::UnknownDestination.with(detail));
        }
        let results = join_all(tests).await;
        let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err().cloned()).collect();
        if !errors.is_empty() {
            return Err(ProblemKind::WebhookFailed.with(errors.join("; ")));
        }
        Ok(results.into_iter().flatten().collect())
    })
}

fn enabled(webhooks: &Webhooks) -> Result<&WebhooksConfig, Problem> {
    webhooks.config().ok_or_else(|| {
        let detail = format!(
            "`{}` sends no events; add `[[webhooks.destinations]]` to its node.toml",
            webhooks.peers.node
        );
        ProblemKind::NoWebhooks.with(detail)
    })
}
