//! The peak memory of importing and compiling a description. No other test may share this process.

#![cfg(target_os = "linux")]

use graticule_node_openapi_import::import_text;
use graticule_node_validation::{Formats, Validator};

/// At this rate, the largest description takes 256 MiB. A single tree of `serde_json` would take more.
const BYTES_PER_VALUE_MAX: usize = (256 << 20) / graticule_node_openapi::VALUES_MAX;
/// For the code, the meta-schemas, and one batch of schemas.
const FIXED_BYTES_MAX: usize = 32 << 20;
const OPERATIONS: usize = 1_000;
const FIELDS: usize = 100;

#[test]
fn small_schemas_take_little_memory() {
    let operation = |at: usize| {
        let fields: Vec<_> =
            (0..FIELDS).map(|field| format!(r#""f{at}_{field}":{{"type":"string"}}"#)).collect();
        let schema = format!(r#"{{"schema":{{"properties":{{{}}}}}}}"#, fields.join(","));
        format!(r#""/{at}":{{"post":{{"requestBody":{{"content":{{"application/json":{schema}}}}}}}}}"#)
    };
    let paths = (0..OPERATIONS).map(operation).collect::<Vec<_>>().join(",");
    let text = format!(r#"{{"openapi":"3.1.0","paths":{{{paths}}}}}"#);
    let bytes_max = peak_bytes() + FIXED_BYTES_MAX + 2 * OPERATIONS * FIELDS * BYTES_PER_VALUE_MAX;
    let description = import_text("api", text).unwrap().description;
    assert!(peak_bytes() < bytes_max, "the import took {} of {bytes_max} bytes", peak_bytes());
    Validator::new(&description, Formats::Lenient).unwrap();
    assert!(peak_bytes() < bytes_max, "compiling took {} of {bytes_max} bytes", peak_bytes());
}

fn peak_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("the status of this process");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    kib.and_then(|kib| kib.trim().parse::<usize>().ok()).expect("the peak in kB") << 10
}
