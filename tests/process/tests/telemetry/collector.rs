//! The export by OTLP, with OpenTelemetry's collector and with collectors that fail.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use graticule_tests::{
    EU_CENTRAL, Fleet, Plan, TestRequest, ask, consecutive_ports, eventually, raw_backend, run_test,
    self_signed,
};
use serde_json::Value;
use tokio::net::TcpStream;

use super::{LIMIT, prepared, rules};

/// A collector process that writes received data to a file.
struct Collector {
    process: Child,
    address: SocketAddr,
    file: PathBuf,
}

impl Collector {
    fn start(binary: &str, directory: &Path) -> Self {
        Self::start_with(binary, directory, "http", "")
    }

    /// Starts a collector that requires TLS, a client certificate and a header, and writes their files to `directory`.
    fn start_secured(binary: &str, directory: &Path, protocol: &str) -> Self {
        fs::create_dir_all(directory).unwrap();
        self_signed(directory, "server", &["127.0.0.1"]);
        self_signed(directory, "client", &["node.example"]);
        let settings = format!(
            "auth: {{authenticator: header}}, \
             tls: {{cert_file: {0}/server.pem, key_file: {0}/server.key, client_ca_file: {0}/client.pem}}",
            directory.display()
        );
        Self::start_with(binary, directory, if protocol == "grpc" { "grpc" } else { "http" }, &settings)
    }

    fn start_with(binary: &str, directory: &Path, transport: &str, settings: &str) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, consecutive_ports(1)));
        let file = directory.with_extension("telemetry.json");
        let text = format!(
            r"
extensions: {{header: {{authorization: Bearer s3cret}}}}
receivers: {{otlp: {{protocols: {{{transport}: {{endpoint: '{address}', {settings}}}}}}}}}
exporters: {{file: {{path: {}, flush_interval: 100ms}}}}
service:
  extensions: [header]
  telemetry: {{metrics: {{level: none}}}}
  pipelines:
    traces: {{receivers: [otlp], exporters: [file]}}
    metrics: {{receivers: [otlp], exporters: [file]}}
    logs: {{receivers: [otlp], exporters: [file]}}
",
            file.display()
        );
        let config = directory.with_extension("collector.yaml");
        fs::write(&config, text).expect("the collector's configuration is written");
        let mut command = Command::new(binary);
        command.arg("--config").arg(&config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { process: command.spawn().expect("the collector can be run"), address, file }
    }

    async fn until_listening(&self) {
        eventually("the collector listens", Duration::from_mins(1), async || {
            TcpStream::connect(self.address).await
        })
        .await;
    }

    /// Returns all received data of one kind.
    fn got(&self, kind: &str) -> Vec<Value> {
        // The last line may be incomplete.
        let text = fs::read_to_string(&self.file).unwrap_or_default();
        let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter_map(|line| line.get(kind).cloned()).collect()
    }

    /// Returns all received spans.
    fn spans(&self) -> Vec<Value> {
        let resources =
            self.got("resourceSpans").into_iter().flat_map(|all| all.as_array().cloned().expect("a list"));
        let scopes =
            resources.flat_map(|resource| resource["scopeSpans"].as_array().cloned().expect("a list"));
        scopes.flat_map(|scope| scope["spans"].as_array().cloned().expect("a list")).collect()
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs OpenTelemetry's collector; run .ci/suite otlp"]
fn collector_receives_one_trace_for_two_nodes() {
    let binary = std::env::var("COLLECTOR_UNDER_TEST").expect(".ci/suite otlp sets COLLECTOR_UNDER_TEST");
    run_test(Duration::from_mins(4), async {
        let mut fleet = prepared().await;
        let collectors: Vec<_> =
            fleet.nodes.iter().map(|node| Collector::start(&binary, &fleet.scratch(&node.name))).collect();
        for (node, collector) in fleet.nodes.iter_mut().zip(&collectors) {
            // Nodes drop the spans that a collector does not accept.
            collector.until_listening().await;
            node.configure_also(&format!(
                "[otlp]\nendpoint = \"http://{}\"\ntraces_percent = 0",
                collector.address
            ));
            node.start();
        }
        fleet.until_connected().await;
        fleet.until_settled().await;
        let edge = fleet.edge("us-east");
        for tenant in ["free", "strict"] {
            let request = TestRequest::get(&format!("{tenant}.example"), "/private")
                .header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
            assert_eq!(ask(edge, &request).await.status, 200);
        }
        let [at_home, abroad] = collectors.as_slice() else { panic!("two nodes") };
        eventually("the spans have come", LIMIT, async || {
            let counts = (at_home.spans().len(), abroad.spans().len());
            if counts == (2, 1) { Ok(()) } else { Err(counts) }
        })
        .await;
        let edges = abroad.spans().remove(0);
        let serving = at_home.spans();
        assert_eq!(edges["parentSpanId"], "b7ad6b7169203331", "the parent is the span of the client");
        assert!(serving.iter().all(|span| span["traceId"] == "0af7651916cd43dd8448eb211c80319c"));
        let joined = serving.iter().find(|span| span["parentSpanId"] == edges["spanId"]);
        assert!(joined.is_some_and(|span| span.to_string().contains("free.example")), "{serving:?}");
        let alone = serving.iter().find(|span| span["parentSpanId"] == "b7ad6b7169203331");
        assert!(alone.is_some_and(|span| span.to_string().contains("strict.example")), "{serving:?}");

        eventually("the metrics have come", Duration::from_secs(30), async || {
            let metrics = abroad.got("resourceMetrics");
            let counted = |metric: &Value| metric.to_string().contains("graticule_requests_total");
            metrics.iter().any(counted).then_some(()).ok_or("none yet")
        })
        .await;
        let text = fs::read_to_string(&abroad.file).expect("what the collector has written");
        assert!(!text.contains("strict.example"), "data of the restricted tenant left its region");
    });
}

/// Prepares one node in Germany, with a tenant that is restricted to it and one without restrictions.
async fn one_node() -> Fleet {
    let plan = Plan::new([EU_CENTRAL])
        .tenant_in("strict", &rules("strict", "country:DE"), ["eu-central"])
        .tenant_in("free", &rules("free", "any"), ["eu-central"]);
    Fleet::prepare(plan).await
}

#[test]
#[ignore = "needs OpenTelemetry's collector; run .ci/suite otlp"]
fn collector_receives_all_signals_over_every_protocol_with_tls_and_a_header() {
    let binary = std::env::var("COLLECTOR_UNDER_TEST").expect(".ci/suite otlp sets COLLECTOR_UNDER_TEST");
    run_test(Duration::from_mins(5), async {
        for (protocol, has_variables) in
            [("grpc", true), ("grpc", false), ("http/protobuf", true), ("http/json", false)]
        {
            let mut fleet = one_node().await;
            let files = fleet.scratch("collector");
            let collector = Collector::start_secured(&binary, &files, protocol);
            collector.until_listening().await;
            let file = |name| files.join(name).display().to_string();
            let node = &mut fleet.nodes[0];
            node.configure_also("[otlp]\ncountry = 'US'");
            // Metrics are sent at the start and at the stop, so those of the requests show that there is a flush.
            node.set("otlp.metrics_interval=1h");
            let settings = [
                ("endpoint", "EXPORTER_OTLP_ENDPOINT", format!("https://{}", collector.address)),
                ("protocol", "EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
                ("ca", "EXPORTER_OTLP_CERTIFICATE", file("server.pem")),
                ("certificate", "EXPORTER_OTLP_CLIENT_CERTIFICATE", file("client.pem")),
                ("key", "EXPORTER_OTLP_CLIENT_KEY", file("client.key")),
            ];
            for (key, variable, value) in settings {
                if has_variables {
                    node.set_variable(&format!("OTEL_{variable}"), &value);
                } else {
                    node.set(&format!("otlp.{key}={value}"));
                }
            }
            if has_variables {
                node.set_variable("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20s3cret");
                node.set_variable("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip");
                node.set_variable("OTEL_LOGS_EXPORTER", "otlp");
                node.set_variable("OTEL_TRACES_SAMPLER", "parentbased_always_on");
            } else {
                fs::write(files.join("headers"), "Authorization: Bearer s3cret\n").unwrap();
                node.set(&format!("otlp.headers_file={}", file("headers")));
                node.set("otlp.signals=traces,metrics,logs");
                node.set("otlp.traces_percent=100");
            }
            node.set_variable("OTEL_SERVICE_NAME", "front-door");
            node.start();
            node.until_ready().await;
            for host in ["free.example", "strict.example"] {
                assert_eq!(
                    ask(fleet.edge("eu-central"), &TestRequest::get(host, "/private")).await.status,
                    200
                );
            }
            let node = &mut fleet.nodes[0];
            node.signal("TERM");
            assert!(node.until_ended(Duration::from_mins(1)).await.success());

            for (kind, expected) in [
                ("resourceSpans", "free.example"),
                ("resourceLogs", "free.example"),
                ("resourceMetrics", "\"free\""),
            ] {
                eventually(&format!("{kind} have come by {protocol}"), LIMIT, async || {
                    let got = Value::from(collector.got(kind)).to_string();
                    (got.contains(expected) && got.contains("front-door"))
                        .then_some(())
                        .ok_or_else(|| node.log())
                })
                .await;
            }
            let text = fs::read_to_string(&collector.file).unwrap();
            assert!(!text.contains("strict.example"), "data of the restricted tenant left its country");
            assert!(!node.log().contains("s3cret"));
        }
    });
}

#[test]
#[ignore = "needs OpenTelemetry's collector; run .ci/suite otlp"]
fn wrong_header_is_counted_and_logged_without_its_value() {
    let binary = std::env::var("COLLECTOR_UNDER_TEST").expect(".ci/suite otlp sets COLLECTOR_UNDER_TEST");
    run_test(Duration::from_mins(3), async {
        for (protocol, refusal) in [("grpc", "Unauthenticated"), ("http/protobuf", "401")] {
            let mut fleet = one_node().await;
            let files = fleet.scratch("collector");
            let collector = Collector::start_secured(&binary, &files, protocol);
            collector.until_listening().await;
            let node = &mut fleet.nodes[0];
            node.configure_also(&format!(
                "[otlp]\nendpoint = 'https://{}'\nprotocol = '{protocol}'\ncountry = 'DE'\n\
                 ca = '{files}/server.pem'\ncertificate = '{files}/client.pem'\nkey = '{files}/client.key'",
                collector.address,
                files = files.display(),
            ));
            node.set_variable("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=mistyped");
            node.start();
            node.until_ready().await;
            eventually("the loss is counted", LIMIT, async || {
                let failed = node.metric("graticule_otlp_metric_points_total{result=\"failed\"}");
                let is_logged = node.log().contains(refusal);
                (is_logged && failed.await > Some(0)).then_some(()).ok_or_else(|| node.log())
            })
            .await;
            assert!(!node.log().contains("mistyped"));
        }
    });
}

#[test]
fn silent_collector_delays_neither_requests_nor_the_stop_and_each_loss_is_counted() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = one_node().await;
        let silent = raw_backend(async |stream| {
            let _open = stream;
            std::future::pending::<()>().await;
        })
        .await;
        let node = &mut fleet.nodes[0];
        node.configure_also(&format!(
            "[otlp]\nendpoint = 'http://{silent}'\nsignals = ['traces', 'metrics', 'logs']\ntraces_percent = 100"
        ));
        // Nothing in this test may wait for the export of metrics, which stays pending.
        node.set_variable("OTEL_EXPORTER_OTLP_METRICS_TIMEOUT", "60000");
        node.set_variable("OTEL_EXPORTER_OTLP_TIMEOUT", "500");
        node.start();
        node.until_ready().await;
        for _ in 0..20 {
            assert_eq!(
                ask(fleet.edge("eu-central"), &TestRequest::get("free.example", "/")).await.status,
                200
            );
        }
        let node = &mut fleet.nodes[0];
        for family in ["graticule_spans_total", "graticule_otlp_log_records_total"] {
            eventually("the loss is counted", LIMIT, async || {
                let failed = node.metric(&format!("{family}{{result=\"failed\"}}")).await;
                if failed == Some(20) { Ok(()) } else { Err(failed) }
            })
            .await;
        }
        node.signal("TERM");
        assert!(node.until_ended(LIMIT).await.success());
        assert!(node.log().contains("did not accept the last telemetry in time"), "{}", node.log());
    });
}
