//! Tests of drain and undrain calls.

use std::sync::Arc;

use graticule_node_control::peer_calls::{RemoteCall, TransportError};
use graticule_node_link::testing::run;
use graticule_node_mesh::shutdown::{ShutdownOutput, ShutdownStage};
use graticule_node_state::testing::raw;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use super::*;
use crate::LIMITS;
use crate::tests::{Server, answer_remote, member, start, start_with, state};

impl Server {
    async fn post(&self, path: &str) -> (u16, Value) {
        self.ask("POST", path).await
    }
}

/// Responds to calls to other nodes until the channel is closed.
async fn answer_as_others(calls: &mut mpsc::Receiver<RemoteCall>) {
    let (other, _calls) = state();
    let other = Arc::new(other);
    while let Some(RemoteCall { call, answer, .. }) = calls.recv().await {
        answer.send(Ok(answer_remote(Arc::clone(&other), call).await)).unwrap();
    }
}

#[test]
fn drain_and_undrain_apply_to_this_node_by_default() {
    run(async {
        let server = start();
        let warning = "no other node of region `eu` is left: its backends get no requests until one is back";
        let drained = json!([{"node": "node-1", "stage": "draining", "error": null, "warning": warning}]);
        assert_eq!(server.post("/v1/drain").await, (200, drained));
        assert_eq!(server.state.drain_control.next().await, ShutdownOutput::Announce);
        let stays = json!([{"node": "node-1", "stage": "serving", "error": null}]);
        assert_eq!(server.post("/v1/undrain?node=node-1").await, (200, stays));
        assert_eq!(server.state.drain_control.next().await, ShutdownOutput::Retract);
    });
}

#[test]
fn drain_warns_only_if_no_other_node_stays_in_region() {
    run(async {
        let warning_with_neighbour = |draining: bool| {
            let server = start_with(LIMITS, |state| {
                let mut view = (**state.peers.view.borrow()).clone();
                let mut member = member("node-2", "eu", true);
                member.announcement.draining = draining;
                view.members.insert(member.announcement.node.clone(), member);
                state.peers.view = watch::channel(Arc::new(view)).1;
            });
            async move { server.post("/v1/drain").await.1[0]["warning"].clone() }
        };
        assert_eq!(warning_with_neighbour(false).await, Value::Null);
        assert!(warning_with_neighbour(true).await.is_string(), "the neighbour is draining too");
    });
}

#[test]
fn undrain_after_signal_fails_with_reason() {
    run(async {
        let server = start();
        server.state.drain_control.tell(ShutdownInput::Signal).unwrap();
        let (status, drained) = server.post("/v1/undrain").await;
        assert_eq!((status, &drained[0]["stage"]), (200, &"draining".into()));
        assert!(
            drained[0]["error"].as_str().unwrap().contains("a signal told the process to end"),
            "{drained}"
        );
    });
}

#[test]
fn drain_of_another_node_is_forwarded() {
    run(async {
        let mut server = start();
        let address = server.address;
        let here = server.state.drain_control.clone();
        let calling = raw(
            address,
            "POST /v1/drain?node=edge-1 HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n",
        );
        let answer = tokio::select! {
            answer = calling => answer,
            () = answer_as_others(&mut server.calls) => unreachable!(),
        };
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"stage\":\"draining\""), "{answer}");
        assert_eq!(here.stage(), ShutdownStage::Staying);
    });
}

#[test]
fn drain_of_region_applies_to_every_live_node() {
    run(async {
        let mut server = start();
        let region = "POST /v1/drain?region=us HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        let failing = async {
            let RemoteCall { node, answer, .. } = server.calls.recv().await.unwrap();
            answer.send(Err(TransportError::NoTunnel("edge-1".parse().unwrap()))).unwrap();
            node
        };
        let (answer, called_node) = tokio::join!(raw(server.address, region), failing);
        assert_eq!(called_node.as_str(), "edge-1", "old-1 is dead");
        assert!(
            answer.starts_with("HTTP/1.1 200") && answer.contains("there is no tunnel to `edge-1`"),
            "{answer}"
        );
        assert!(server.calls.try_recv().is_err(), "no other node is called");
    });
}

#[test]
fn invalid_query_drains_no_node() {
    run(async {
        let server = start();
        for (path, status, kind) in [
            ("/v1/drain?region=mars", 404, "unknown-region"),
            ("/v1/drain?node=mars-1", 404, "unknown-node"),
            ("/v1/undrain?node=mars-1", 404, "unknown-node"),
            ("/v1/drain?node=x&region=us", 400, "bad-query"),
            ("/v1/drain?node=No%20node", 400, "bad-query"),
        ] {
            let (got, problem) = server.post(path).await;
            assert_eq!(
                (got, &problem["type"]),
                (status, &format!("urn:graticule:admin:{kind}").into()),
                "{path}"
            );
        }
        assert_eq!(server.get("/v1/drain").await.0, 405);
        let page = "POST /v1/drain HTTP/1.1\r\nhost: localhost\r\norigin: https://evil.example\r\nconnection: close\r\n\r\n";
        let answer = raw(server.address, page).await;
        assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
        assert_eq!(server.state.drain_control.stage(), ShutdownStage::Staying);
    });
}
