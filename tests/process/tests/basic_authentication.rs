//! Consumers with passwords, at the node of the backend and through a tunnel.

use std::fs;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use graticule_node_api::client;
use graticule_tests::{
    Fleet, SingleBackendFleet, TestRequest, TestResponse, ask, eventually, raw_backend, read_head, run_test,
    run_timing_test,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn users_sign_in_at_every_edge_and_backends_get_no_password() {
    // Passwords are hashed at low priority, and within a time limit.
    run_timing_test(Duration::from_mins(2), async {
        let fleet = start().await;
        for edge in EDGES {
            let refused = ask(fleet.edge(edge), &TestRequest::get(HOST, "/")).await;
            assert_eq!(refused.status, 401);
            assert_eq!(refused.header("www-authenticate"), Some(r#"Basic realm="Staff", charset="UTF-8""#));
            for user in ["ann", "bob"] {
                let head = text(&get(&fleet, edge, "/", &format!("{user}:secret")).await);
                assert!(head.contains(&format!("x-graticule-subject: {user}\r\n")), "{head}");
                assert!(head.contains("x-api-key: own") && !head.contains("authorization"), "{head}");
            }
            for login in ["ann:wrong", "ann:", "eve:secret", "ann"] {
                assert_eq!(get(&fleet, edge, "/", login).await.status, 401, "{login}");
            }
            assert!(text(&get(&fleet, edge, "/open", "app:own").await).contains("authorization: Basic"));

            let cached = async |login| get(&fleet, edge, "/cached", login).await;
            for _ in 0..2 {
                assert!(text(&cached("ann:secret").await).contains("subject: ann"));
                assert!(text(&cached("bob:secret").await).contains("subject: bob"));
                assert_eq!(cached("ann:wrong").await.status, 401);
            }
        }
        let mut statuses = Vec::new();
        for login in ["ann:secret", "ann:secret", "bob:secret"] {
            statuses.push(get(&fleet, "us-east", "/limited", login).await.status.as_u16());
        }
        assert_eq!(statuses, [200, 429, 200]);

        // They would time out if each needed a hash of its own. The cache keeps them from overflowing the backend's backlog.
        let all = join_all((0..300).map(|_| get(&fleet, "eu-central", "/cached", "slow:secret"))).await;
        assert_eq!(all.iter().map(|response| response.status).find(|status| *status != 200), None);
    });
}

#[test]
fn new_password_ends_only_the_open_requests_of_its_user() {
    run_test(Duration::from_mins(2), async {
        let fleet = start().await;
        let mut streams = Vec::new();
        for login in ["ann:secret", "bob:secret"] {
            let mut stream = TcpStream::connect(fleet.edge("us-east")).await.unwrap();
            let request =
                format!("GET /stream HTTP/1.1\r\nhost: {HOST}\r\nauthorization: {}\r\n\r\n", basic(login));
            stream.write_all(request.as_bytes()).await.unwrap();
            assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200"));
            streams.push(stream);
        }
        let file = fleet.documents().join("tenants/shop.toml");
        let changed = fs::read_to_string(&file).unwrap().replace("version = 1", "version = 2");
        fs::write(&file, changed.replace(BCRYPT, "{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI=")).unwrap();
        for edge in EDGES {
            eventually("the new password works", Duration::from_secs(30), async || {
                let status = get(&fleet, edge, "/", "ann:x").await.status;
                if status == 200 { Ok(()) } else { Err(status) }
            })
            .await;
            assert_eq!(get(&fleet, edge, "/", "ann:secret").await.status, 401);
        }
        let _ = streams[0].read_to_end(&mut Vec::new()).await;
        let ended =
            tokio::time::timeout(Duration::from_secs(2), streams[1].read_to_end(&mut Vec::new())).await;
        assert!(ended.is_err(), "the other user's request has ended");
    });
}

#[test]
fn old_copy_admits_no_removed_user_before_or_after_a_restart() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = start().await;
        let file = fleet.documents().join("tenants/shop.toml");
        let old = fs::read_to_string(&file).unwrap();
        let old_as = |version: u64| old.replace("version = 1", &format!("version = {version}"));
        let until_status = async |fleet: &Fleet, expected: u16| {
            eventually("the edge has decided about bob", Duration::from_secs(30), async || {
                let status = get(fleet, "us-east", "/", "bob:secret").await.status;
                if status == expected { Ok(()) } else { Err(status) }
            })
            .await;
        };
        fs::write(&file, old_as(2).replace(&format!("'bob:{APR1}', "), "")).unwrap();
        for node in &fleet.nodes {
            eventually("the node has seen the removal", Duration::from_secs(30), async || {
                let version = node.call(&client::tenants()).await.unwrap()[0].version;
                if version == 2 { Ok(()) } else { Err(version) }
            })
            .await;
        }
        for (version, expected) in [(1, 403), (2, 401), (3, 200)] {
            fs::write(&file, old_as(version)).unwrap();
            fleet.node_mut("us-east-1").restart().await;
            fleet.until_connected().await;
            until_status(&fleet, expected).await;
        }
    });
}

/// The backend returns the head that it has received. For `/stream`, it never ends its response.
async fn start() -> Fleet {
    let backend = raw_backend(async |mut stream| {
        let head = read_head(&mut stream).await;
        let length = head.len() + usize::from(head.starts_with("GET /stream"));
        let fields = format!("content-length: {length}\r\ncache-control: max-age=60\r\nconnection: close");
        let _ = stream.write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{head}").as_bytes()).await;
        let _ = stream.read(&mut [0]).await;
    });
    let rules = format!(
        "access = 'consumers'\n\
         consumers.staff = {{ realm = 'Staff', users = ['ann:{BCRYPT}', 'bob:{APR1}', 'slow:{SLOW}'] }}\n\
         budgets.each = {{ rate = '1/h', burst = 1, per = 'subject', path_prefix = '/limited' }}\n\
         route = [{{ path_prefix = '/open', access = 'anyone' }}, {{ path_prefix = '/cached', cache = true }}]"
    );
    SingleBackendFleet { rules: &rules, ..SingleBackendFleet::default() }.fleet("shop", backend.await).await
}

async fn get(fleet: &Fleet, edge: &str, path: &str, login: &str) -> TestResponse {
    let request =
        TestRequest::get(HOST, path).header("authorization", &basic(login)).header("x-api-key", "own");
    ask(fleet.edge(edge), &request).await
}

fn basic(login: &str) -> String {
    format!("Basic {}", STANDARD.encode(login))
}

fn text(response: &TestResponse) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

const HOST: &str = "shop.example";
const EDGES: [&str; 2] = ["eu-central", "us-east"];
/// Hashes of `secret`.
const BCRYPT: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
const SLOW: &str = "$2y$10$abcdefghijklmnopqrstuuqflPDzB6gcMhKa1rZqKiun2YGL5sa2u";
const APR1: &str = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
