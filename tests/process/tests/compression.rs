//! Compressed responses, from a backend of the edge's region and through a tunnel.

use std::fs;
use std::io::read_to_string;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use graticule_tests::{
    Connection, EU_CENTRAL, Fleet, Plan, TestRequest, US_EAST, ask, eventually, raw_backend, read_head, run,
    run_test,
};
use http::Method;
use http_body_util::BodyExt;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Notify;

#[test]
fn every_encoding_decodes_to_the_document() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        let document = document();
        for opening in connections(&fleet) {
            let mut connection = opening.await;
            for (encoding, path) in
                ["gzip", "br", "zstd"].into_iter().flat_map(|name| [(name, "/"), (name, "/chunked")])
            {
                let request = TestRequest::get("shop.example", path).header("accept-encoding", encoding);
                let response = connection.ask(&request).await.unwrap();
                assert_eq!(response.header("content-encoding"), Some(encoding), "{path}");
                let body = &response.body[..];
                assert!(body.len() < document.len() / 5, "{encoding} {path}: {} bytes", body.len());
                assert!(decoded(encoding, body) == document, "{encoding} {path}");
            }
        }
    });
}

#[test]
fn cache_keeps_a_copy_for_each_encoding_whichever_the_first_client_had() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        let document = document();
        for region in ["eu-central", "us-east"] {
            for encoding in ["br", "gzip", "zstd"] {
                let request = TestRequest::get("shop.example", "/stored").header("accept-encoding", encoding);
                eventually("a hit has the length of a copy", Duration::from_secs(20), async || {
                    let response = ask(fleet.edge(region), &request).await;
                    assert_eq!(response.header("etag"), Some(&*format!("\"v1-graticule-{encoding}\"")));
                    assert!(decoded(encoding, &response.body) == document, "{region} {encoding}");
                    response.header("content-length").map(drop).ok_or("it is compressed as it streams")
                })
                .await;
            }
            let plain = ask(fleet.edge(region), &TestRequest::get("shop.example", "/stored")).await;
            assert!(plain.header("cache-status").is_some_and(|status| status.contains("hit")), "{region}");
            assert!(plain.header("etag") == Some("\"v1\"") && plain.body == document, "{region}");
        }
    });
}

#[test]
#[ignore = "needs curl with HTTP/2, brotli and zstd; run .ci/suite shell"]
fn curl_decodes_every_encoding() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        for (region, version) in
            ["eu-central", "us-east"].into_iter().flat_map(|region| VERSIONS.map(|v| (region, v)))
        {
            for (encoding, path) in
                ["gzip", "br", "zstd"].into_iter().flat_map(|name| [(name, "/"), (name, "/chunked")])
            {
                let mut curl = Command::new("curl");
                curl.args([
                    "--silent",
                    "--noproxy",
                    "*",
                    "--compressed",
                    version,
                    "-H",
                    "host: shop.example",
                ]);
                curl.args(["--write-out", "%{stderr}%header{content-encoding} %{size_download}"]);
                curl.args([
                    "-H",
                    &format!("accept-encoding: {encoding}"),
                    &format!("http://{}{path}", fleet.edge(region)),
                ]);
                let output = tokio::task::spawn_blocking(move || curl.output())
                    .await
                    .unwrap()
                    .expect("curl is installed");
                let report = String::from_utf8(output.stderr).unwrap();
                let case = format!("{region} {version} {path}: {report}");
                assert!(output.status.success() && output.stdout == document().as_bytes(), "{case}");
                let (used, bytes) = report.split_once(' ').unwrap();
                assert!(used == encoding && bytes.parse::<usize>().unwrap() < document().len() / 5, "{case}");
            }
        }
    });
}

#[test]
fn head_and_not_modified_agree_with_get() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        for opening in connections(&fleet) {
            let mut connection = opening.await;
            let get = connection.ask(&request(Method::GET, "/")).await.unwrap();
            let head = connection.ask(&request(Method::HEAD, "/")).await.unwrap();
            let revalidation = request(Method::GET, "/").header("if-none-match", GZIP_TAG);
            let unchanged = connection.ask(&revalidation).await.unwrap();
            for response in [&get, &head, &unchanged] {
                let found =
                    ["etag", "vary", "content-length", "accept-ranges"].map(|name| response.header(name));
                assert_eq!(found, [Some(GZIP_TAG), Some("Accept-Encoding"), None, None]);
            }
            assert_eq!([&get, &head].map(|response| response.header("content-encoding")), [Some("gzip"); 2]);
            assert_eq!((unchanged.status.as_u16(), head.body.len()), (304, 0));
        }
    });
}

#[test]
fn tag_of_a_compressed_response_works_in_preconditions() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        for opening in connections(&fleet) {
            let mut connection = opening.await;
            let get = connection.ask(&request(Method::GET, "/")).await.unwrap();
            let tag = get.header("etag").unwrap();
            for path in ["/", "/plain"] {
                for (tag, status) in [(tag, 204), (&tag.replace("v1", "v0"), 412)] {
                    let write = request(Method::PUT, path).header("if-match", tag);
                    assert_eq!(connection.ask(&write).await.unwrap().status, status, "{path} {tag}");
                }
            }
            for (tag, status) in [(tag, 200), ("\"v1\"", 206)] {
                let rest = request(Method::GET, "/").header("range", "bytes=0-").header("if-range", tag);
                assert_eq!(connection.ask(&rest).await.unwrap().status, status, "{tag}");
            }
        }
    });
}

#[test]
fn usage_counts_the_bytes_of_the_backend_at_every_edge() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        let mut expected = 0;
        for region in ["eu-central", "us-east"] {
            for (path, bytes) in
                [("/", document().len()), ("/chunked", document().len()), ("/gone", 4), ("/gone-chunked", 4)]
            {
                let response =
                    ask(fleet.edge(region), &request(Method::GET, path).header("accept", "text/html")).await;
                assert_eq!(response.header("content-encoding"), Some("gzip"), "{path}");
                expected += bytes as u64;
            }
            let admin = fleet.node("eu-central-1").admin.to_string();
            eventually("the bytes are counted", Duration::from_secs(20), async || {
                let output = run(["usage", "--json", "--admin", &admin]).await.succeeded();
                let usage: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
                (usage["totals"][0]["bytes_down"] == expected).then_some(()).ok_or(output.stdout)
            })
            .await;
        }
    });
}

#[test]
fn excluded_responses_keep_their_bytes() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = fleet().await;
        for opening in connections(&fleet) {
            let mut connection = opening.await;
            let requests = ["/events", "/range", "/plain", "/strict", "/cached/no-transform"]
                .map(|path| request(Method::GET, path));
            for request in requests.into_iter().chain([TestRequest::get("shop.example", "/")]) {
                let response = connection.ask(&request).await.unwrap();
                let found = ["content-encoding", "etag"].map(|name| response.header(name));
                assert_eq!(found, [None, Some("\"v1\"")], "{request:?}");
                assert!(response.body == document(), "{request:?}");
            }
        }
    });
}

#[test]
fn paused_response_is_flushed_and_keeps_its_trailers_or_its_error() {
    run_test(Duration::from_mins(1), async {
        let (fleet, resume) = fleet().await;
        for path in ["/paused", "/broken"] {
            for opening in connections(&fleet) {
                let mut connection = opening.await;
                let request = request(Method::GET, path).header("te", "trailers");
                let response = connection.start(request.request()).await.unwrap();
                assert_eq!(response.headers()["content-encoding"], "gzip");
                let mut body = response.into_body();
                let mut received = Vec::new();
                while !received.ends_with(SYNC_FLUSH) {
                    received.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
                }
                resume.notify_one();
                let trailer =
                    body.collect().await.ok().map(|rest| rest.trailers().unwrap()["x-rows"].clone());
                assert_eq!(trailer, (path == "/paused").then(|| 1.into()));
            }
        }
    });
}

/// Starts a fleet. The returned value lets the backend continue a paused response.
async fn fleet() -> (Fleet, Rc<Notify>) {
    let resume = Rc::new(Notify::new());
    let paused = Rc::clone(&resume);
    let backend = raw_backend(move |stream| serve(stream, Rc::clone(&paused))).await;
    let rules = format!(
        "match = [{{ host = 'shop.example' }}]\nresidency.allow = ['any']\npools.eu-central.backends = ['{backend}']
        compression = true\nerror_pages.404 = 'gone.html'
        route = [{{ path_prefix = '/plain', compression = false }},
                 {{ path_prefix = '/stored', cache.default_ttl = '1h' }},
                 {{ path_prefix = '/strict', compression.encodings = ['br'] }},
                 {{ path_prefix = '/cached', headers.response.cache-control = 'max-age=60' }}]"
    );
    let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST]).tenant_in("shop", &rules, [])).await;
    fs::write(fleet.documents().join("gone.html"), "<p>Gone</p>".repeat(100))
        .expect("a directory of the test");
    for node in &mut fleet.nodes {
        node.configure_also("[usage]\nperiod = '1h'");
        node.start();
    }
    fleet.until_connected().await;
    (fleet, resume)
}

/// An HTTP/1.1 and an HTTP/2 connection to each region. Each opens when it is awaited, because nodes close unused ones.
fn connections(fleet: &Fleet) -> impl Iterator<Item = impl Future<Output = Connection>> {
    let open = |edge, is_http2| async move {
        let opened = if is_http2 { Connection::open_http2(edge).await } else { Connection::open(edge).await };
        opened.expect("a connection")
    };
    let edges = ["eu-central", "us-east"].map(|region| fleet.edge(region));
    edges.into_iter().flat_map(move |edge| [open(edge, false), open(edge, true)])
}

fn request(method: Method, path: &str) -> TestRequest {
    TestRequest::with(method, "shop.example", path, "").header("accept-encoding", "gzip")
}

fn decoded(encoding: &str, body: &[u8]) -> String {
    let text = match encoding {
        "gzip" => read_to_string(flate2::read::GzDecoder::new(body)),
        "br" => read_to_string(brotli::Decompressor::new(body, 4_096)),
        _ => zstd::Decoder::new(body).and_then(read_to_string),
    };
    text.expect("a complete stream of text")
}

fn document() -> String {
    let rows: Vec<_> =
        (0..10_000).map(|id| format!("{{\"id\":{id},\"customer\":\"customer-{}\"}}", id % 97)).collect();
    rows.join("\n")
}

/// Responds to one request according to its path.
async fn serve(mut stream: TcpStream, resume: Rc<Notify>) {
    let request = read_head(&mut stream).await;
    let path = request.split(' ').nth(1).expect("a request line");
    let document = document();
    let is_head = request.starts_with("HEAD");
    let whole = format!("content-length: {}\r\n\r\n{}", document.len(), if is_head { "" } else { &document });
    let chunk = |data: &str| format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n{data}\r\n", data.len());
    let json = "content-type: application/json\r\naccept-ranges: bytes";
    let (status, rest) = match path {
        _ if request.contains("if-none-match: \"v1\"") => (304, "\r\n".to_owned()),
        _ if request.contains("if-match: \"v1\"") => (204, "\r\n".to_owned()),
        _ if request.contains("if-match") => (412, "content-length: 0\r\n\r\n".to_owned()),
        "/gone" => (404, "content-length: 4\r\n\r\ngone".to_owned()),
        "/gone-chunked" => (404, format!("{}0\r\n\r\n", chunk("gone"))),
        "/cached/no-transform" => (200, format!("{json}\r\ncache-control: no-transform\r\n{whole}")),
        "/events" => (200, format!("content-type: text/event-stream\r\n{whole}")),
        _ if path == "/range" || request.contains("\nrange:") => {
            (206, format!("{json}\r\ncontent-range: bytes 0-{}/*\r\n{whole}", document.len() - 1))
        }
        "/chunked" => (200, format!("{json}\r\n{}0\r\n\r\n", chunk(&document))),
        "/paused" | "/broken" => (200, format!("{json}\r\n{}", chunk("first row"))),
        _ => (200, format!("{json}\r\n{whole}")),
    };
    let response = format!("HTTP/1.1 {status} Status\r\nconnection: close\r\netag: \"v1\"\r\n{rest}");
    stream.write_all(response.as_bytes()).await.expect("the node reads the response");
    if matches!(path, "/paused" | "/broken") {
        resume.notified().await;
    }
    if path == "/paused" {
        stream.write_all(b"0\r\nx-rows: 1\r\n\r\n").await.expect("the node reads the trailers");
    }
}

const GZIP_TAG: &str = "\"v1-graticule-gzip\"";
const VERSIONS: [&str; 2] = ["--http1.1", "--http2-prior-knowledge"];
/// The end of the empty block that follows flushed data in gzip.
const SYNC_FLUSH: &[u8] = &[0, 0, 0xff, 0xff];
