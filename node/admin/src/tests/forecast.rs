//! Tests of the forecast for leaving nodes.

use super::*;

#[test]
fn forecast_lists_leaving_nodes_and_refused_tenants() {
    run(async {
        let mut server = start();
        let there = Arc::new(state().0);
        let sampled = there.observer();
        let _sampling = task::spawn("rates", async move { lists::sample_rates(&sampled).await });
        let answering = async {
            while let Some(RemoteCall { call, answer, .. }) = server.calls.recv().await {
                let _ = answer.send(Ok(answer_remote(Arc::clone(&there), call).await));
            }
        };
        let get = async |query: &str| {
            let path = format!("/v1/forecast{query}");
            let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
            let answer = raw(server.address, &request).await;
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
            (status, serde_json::from_str::<Value>(body).unwrap())
        };
        let calling = async {
            let (status, forecast) = get("?regions=us").await;
            assert_eq!(status, 200, "{forecast}");
            assert_eq!(forecast["nodes"], serde_json::json!(["edge-1"]));
            assert_eq!(forecast["refused"], serde_json::json!(["beta"]), "{forecast}");
            assert_eq!(
                forecast["unknown"],
                serde_json::json!([]),
                "rates are known from the second sample on"
            );
            assert_eq!(get("").await.1["nodes"], serde_json::json!(["node-1"]));
            for (query, expected) in
                [("?nodes=edge-9", "no node `edge-9`"), ("?regions=ap", "no live node of region `ap`")]
            {
                let (status, problem) = get(query).await;
                assert_eq!(status, 404);
                assert!(problem["detail"].as_str().unwrap().contains(expected), "{problem}");
            }
        };
        tokio::select! { () = answering => panic!("the calls have ended"), () = calling => {} }
    });
}
