//! Tests of the routes for usage records.

use graticule_node_config::config::UsageConfig;
use graticule_node_policy::policy::Life;
use graticule_node_usage::store::Origin;
use graticule_node_usage_core::{Amounts, UsageKey};
use tempfile::TempDir;

use super::described::wrong;
use super::*;

/// Starts a server with one complete record.
async fn start_with_usage() -> (Server, TempDir) {
    let world = World::system();
    let data = tempfile::tempdir().unwrap();
    let config = UsageConfig { period: Duration::from_hours(1), records_max: 10 };
    let origin = Origin { node: "node-1".into(), region: "eu".into() };
    let log = UsageLog::new(&world, &DataDirectory::new(&world, data.path(), Threads::This), config, origin)
        .unwrap();
    let key = UsageKey {
        tenant: "acme".parse().unwrap(),
        life: Life::UNNAMED,
        plan: None,
        consumer: "app".parse().ok(),
        model: None,
    };
    log.queue().add([(key, Amounts { requests: 1, bytes_up: 2, bytes_down: 3, ..Amounts::default() })]);
    log.clone().finish().await;
    log.with_store(graticule_node_usage::store::UsageStore::complete_all).await.unwrap().unwrap();
    (start_with(LIMITS, |state| state.usage = Some(log)), data)
}

#[test]
fn responses_match_the_api_description() {
    run(async {
        let (server, _data) = start_with_usage().await;
        let (_, document) = server.get("/openapi.json").await;
        let call = async |method: &str, path: &str, query: &str| {
            let (status, answer) = server.ask(&method.to_uppercase(), &format!("{path}?{query}")).await;
            let described =
                &document["paths"][path][method]["responses"]["200"]["content"]["application/json"];
            assert!(described["schema"].is_object(), "{path}");
            assert_eq!((status, wrong(&document, &described["schema"], &answer)), (200, None), "{path}");
            answer
        };
        assert_eq!(call("get", "/v1/usage", "tenant=acme").await["unexported"], 1);
        let page = call("get", "/v1/usage/records", "").await;
        assert_eq!(page["records"][0]["consumer"], "app");
        let cursor = format!("cursor={}", page["cursor"].as_str().unwrap());
        assert_eq!(call("post", "/v1/usage/acknowledge", &cursor).await["removed"], 1);
    });
}

#[test]
fn bad_calls_are_refused_and_remove_nothing() {
    run(async {
        let (server, _data) = start_with_usage().await;
        for path in
            ["/v1/usage?month=12", "/v1/usage?tenant=a/b", "/v1/usage?x=1", "/v1/usage/records?after=1"]
        {
            assert_eq!(server.get(path).await.0, 400, "{path}");
        }
        assert_eq!(server.ask("POST", "/v1/usage/acknowledge").await.0, 400);
        let foreign = format!("/v1/usage/acknowledge?cursor=1-{}", "0".repeat(32));
        assert_eq!(server.ask("POST", &foreign).await.0, 409);
        let (_, page) = server.get("/v1/usage/records").await;
        let path = format!("/v1/usage/acknowledge?cursor={}", page["cursor"].as_str().unwrap());
        let head = "host: localhost\r\norigin: https://page.example\r\nconnection: close";
        let answer = raw(server.address, &format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n")).await;
        assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
        assert_eq!(server.get("/v1/usage/records").await, (200, page));
    });
}
