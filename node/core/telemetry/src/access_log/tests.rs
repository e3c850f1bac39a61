//! Tests of access log lines, as a log consumer parses them.

use graticule_node_base::Reason;
use graticule_node_base::outcome::Role;
use proptest::prelude::*;
use serde::Deserialize;

use super::*;

const OUTCOME: Outcome = Outcome {
    role: Role::Edge,
    status: Some(503),
    reason: Some(Reason::NoCompliantRegion),
    attempts: 2,
    bytes_up: 10,
    bytes_down: 1_234_567,
    complete: false,
    grpc_status: None,
    interruption: None,
    served_here: false,
    cache: None,
    head: None,
    total: Duration::from_micros(1_234_567),
};

fn personal(path: &str) -> PersonalData<'_> {
    PersonalData {
        client: Some("203.0.113.77".parse().unwrap()),
        addresses: AddressMask::Network,
        method: "GET",
        host: "acme.example",
        path,
        request_id: Some(b"r-1"),
        trace_id: None,
        consumer: None,
        consumer_fault: None,
        model_calls: None,
    }
}

fn line(personal: Option<PersonalData<'_>>) -> String {
    let entry = Entry {
        ended_us: 1_500_000,
        node: "eu-1",
        outcome: &OUTCOME,
        protocol: Protocol::Http2,
        tenant: Some("acme"),
        regions: [Some("us"), Some("eu")],
        decision: "relay",
        backend: Some(LastBackend {
            pool: "api",
            address: "[2001:db8::7]:8080".parse().unwrap(),
            attempts: 2,
        }),
        accepted: Some(Duration::from_millis(3)),
        first_byte: None,
        waf: None,
        purpose: None,
        personal,
    };
    let mut out = Vec::new();
    entry.write(&mut Timestamps::default(), &mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn line_has_all_fields_in_order() {
    let expected = concat!(
        r#"{"time":"1970-01-01T00:00:01.500Z","node":"eu-1","role":"edge","protocol":"HTTP/2","tenant":"acme","#,
        r#""regions":["us","eu"],"decision":"relay","reason":"no-compliant-region","status":503,"#,
        r#""result":"server-error","attempts":2,"#,
        r#""pool":"api","backend":"[2001:db8::7]:8080","backend_attempts":2,"bytes_up":10,"#,
        r#""bytes_down":1234567,"complete":false,"duration_ms":1234.567,"accepted_ms":3.000,"#,
        r#""first_byte_ms":null,"client":"203.0.113.0/24","method":"GET","host":"acme.example","path":"/a","#,
        r#""request_id":"r-1","trace_id":null}"#,
        "\n"
    );
    assert_eq!(line(Some(personal("/a"))), expected);
}

#[test]
fn consumer_and_its_fault_are_appended_only_if_they_are_set() {
    let plain = line(Some(personal("/")));
    let with = |field: &str| plain.replace("}\n", &format!(",{field}}}\n"));
    assert!(!plain.contains("consumer"), "{plain}");
    let known = PersonalData { consumer: Some("mobile-app"), ..personal("/") };
    assert_eq!(line(Some(known)), with(r#""consumer":"mobile-app""#));
    let rejected = PersonalData { consumer_fault: Some("signature"), ..personal("/") };
    assert_eq!(line(Some(rejected)), with(r#""consumer_fault":"signature""#));
}

#[test]
fn line_without_personal_data_omits_its_fields() {
    let line = line(None);
    for key in ["client", "method", "host", "path", "request_id", "trace_id"] {
        assert!(!line.contains(&format!("\"{key}\"")), "{key} in {line}");
    }
    assert!(line.ends_with("\"first_byte_ms\":null}\n"), "{line}");
}

#[test]
fn client_address_is_omitted_if_the_tenant_forbids_it() {
    let silent = PersonalData { addresses: AddressMask::Nothing, ..personal("/") };
    assert!(!line(Some(silent)).contains("client"));
}

/// The fields that the property test deserializes.
#[derive(Deserialize)]
struct Read {
    path: String,
    duration_ms: f64,
}

proptest! {
    #[test]
    fn any_path_is_one_escaped_string_on_one_line(path in any::<String>()) {
        let line = line(Some(personal(&path)));
        prop_assert_eq!(line.matches('\n').count(), 1);
        // Parsed with another library, as an independent check of the escapes.
        let read: Read = serde_json::from_str(&line).unwrap();
        prop_assert_eq!(read.path, path);
        prop_assert!((read.duration_ms - 1_234.567).abs() < 1e-9);
    }
}
