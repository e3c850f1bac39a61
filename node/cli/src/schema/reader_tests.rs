//! Compares the schemas with the readers, by trying values for every key of the tables that existing files have.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_config::config::NodeConfig;
use graticule_node_policy::document::load;
use graticule_node_policy::policy::Policy;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use serde_json::{Value, json};

use super::FileKind;

#[test]
fn readers_refuse_what_the_schemas_forbid_and_apply_their_defaults() {
    let mut tried = BTreeSet::new();
    for (kind, directory, name) in SAMPLES {
        let sample = Sample::new(kind, directory, name);
        let mut slots = Vec::new();
        add_slots(&kind.shape().schema(), &sample.file, "", &mut slots);
        sample.assert_defaults(&slots);

        // Reading takes milliseconds, so each key is tried in one place, together with the others at its depth.
        slots.retain(|(slot, schema)| tried.insert((slot.key.clone(), schema["description"].to_string())));
        let mut batches = BTreeMap::<_, Vec<Trial>>::new();
        for (slot, schema) in &slots {
            let depth = slot.table.matches('/').count();
            for (label, value) in forbidden_values(schema) {
                batches.entry((depth, label)).or_default().push((slot.clone(), value));
            }
        }
        for batch in batches.into_values() {
            sample.assert_refused(batch);
        }
    }
    assert!(tried.len() > 250, "the samples have only {} keys", tried.len());
}

/// The place of a key in a file, which need not have the key.
#[derive(Debug, Clone)]
struct Slot {
    /// The JSON pointer of its table.
    table: String,
    key: String,
}

impl Slot {
    fn path(&self) -> String {
        format!("{}/{}", self.table, self.key)
    }
}

/// A value to write at a place.
type Trial = (Slot, Value);

/// Adds the keys that the tables in `value` may have, each with its schema.
fn add_slots(schema: &Value, value: &Value, table: &str, slots: &mut Vec<(Slot, Value)>) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        add_slots(&schema["items"], item, &format!("{table}/{index}"), slots);
    }
    let Some(written) = value.as_object() else { return };
    let by_pattern = schema["patternProperties"].as_object().and_then(|patterns| patterns.values().next());
    let member = by_pattern.unwrap_or(&schema["additionalProperties"]);
    let mut keys: BTreeMap<_, _> = written.keys().map(|key| (key, member)).collect();
    keys.extend(schema["properties"].as_object().into_iter().flatten());
    for (key, inner) in keys.into_iter().filter(|(_, inner)| inner.is_object()) {
        let slot = Slot { table: table.to_owned(), key: key.clone() };
        add_slots(inner, &value[key], &slot.path(), slots);
        slots.push((slot, inner.clone()));
    }
}

/// Returns a value of each type that a schema forbids, and the numbers just outside its range, each with a label.
fn forbidden_values(schema: &Value) -> Vec<(&'static str, Value)> {
    let types = schema["type"].as_array().cloned().unwrap_or_else(|| vec![schema["type"].clone()]);
    let permits = |name: &str| types.contains(&json!(name));
    let mut values = vec![
        ("boolean", json!(true)),
        ("integer", json!(1)),
        ("number", json!(1.5)),
        ("string", json!("a")),
        ("array", json!([])),
        ("object", json!({})),
    ];
    values.retain(|(name, _)| !(permits(name) || *name == "integer" && permits("number")));
    for (bound, step) in [("minimum", -1), ("maximum", 1)] {
        let outside = schema[bound].as_i64().and_then(|number| number.checked_add(step));
        values.extend(outside.map(|number| (bound, json!(number))));
    }
    values
}

/// A valid file.
struct Sample {
    kind: FileKind,
    name: &'static str,
    file: Value,
    fleet: Source,
}

/// What a reader makes of a valid file.
#[derive(PartialEq)]
enum Meaning {
    Node(Box<NodeConfig>),
    /// The words that describe the fleet and its tenants. Digests and locations depend on the text, and are left out.
    Documents(Vec<String>),
}

impl Sample {
    fn new(kind: FileKind, directory: &str, name: &'static str) -> Self {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let read = |name: &str| std::fs::read_to_string(format!("{root}/{directory}/{name}")).unwrap();
        let fleet = Source::new("fleet.toml", read("fleet.toml"));
        Self { kind, name, file: toml::from_str(&read(name)).unwrap(), fleet }
    }

    /// Asserts that nothing changes if absent keys are written with their stated defaults.
    fn assert_defaults(&self, slots: &[(Slot, Value)]) {
        let defaults: Vec<Trial> = slots
            .iter()
            .filter(|(slot, _)| self.file.pointer(&slot.path()).is_none())
            .filter(|(slot, _)| !INAPPLICABLE.contains(&slot.path().as_str()))
            .filter_map(|(slot, schema)| Some((slot.clone(), schema.get("default")?.clone())))
            .collect();
        let original = self.read(&[]).unwrap();
        let changes = |trials: &[Trial]| self.read(trials).ok().as_ref() != Some(&original);
        assert!(
            !changes(&defaults),
            "the reader of {} does not have these defaults: {:?}",
            self.name,
            defaults.chunks(1).filter(|trial| changes(trial)).collect::<Vec<_>>()
        );
    }

    /// Asserts that each value is refused. None of their places may be within another.
    fn assert_refused(&self, mut trials: Vec<Trial>) {
        while !trials.is_empty() {
            let count = trials.len();
            let errors = self.read(&trials).err().unwrap_or_default();
            trials.retain(|(slot, _)| !errors.contains_key(&slot.path()));
            if trials.len() == count {
                // Their errors are at other keys, so only a trial of its own shows that a value causes one.
                for trial in trials.chunks(1) {
                    assert!(self.read(trial).is_err(), "only the schema of {} forbids {trial:?}", self.name);
                }
                return;
            }
        }
    }

    /// Reads the file with the values of `trials`. Fails with the errors, by the path of their key.
    fn read(&self, trials: &[Trial]) -> Result<Meaning, BTreeMap<String, String>> {
        let mut file = self.file.clone();
        for (slot, value) in trials {
            file.pointer_mut(&slot.table).unwrap()[&slot.key] = value.clone();
        }
        let mut entries = assignments(&file, "");
        // Networks keep the numbers of their lines, which added keys must not shift.
        entries.sort_by_key(|entry| !entry.starts_with("# /networks\n"));
        let text = entries.join("\n");
        let source = Source::new(self.name, text.as_str());
        let result = match self.kind {
            FileKind::Node => {
                let (config, diagnostics) = NodeConfig::parse(&source, &[]);
                config.map(|config| Meaning::Node(Box::new(config))).ok_or(diagnostics)
            }
            FileKind::Fleet => load(&source, &[]).map(|loaded| meaning(&loaded.policy)),
            FileKind::Tenant | FileKind::Plan => {
                load(&self.fleet, &[source]).map(|loaded| meaning(&loaded.policy))
            }
        };
        result.map_err(|diagnostics| {
            let lines: Vec<&str> = text.lines().collect();
            let path = |line: u32| lines.get((line as usize).checked_sub(2)?)?.strip_prefix("# ");
            let errors = diagnostics.into_iter().filter(Diagnostic::is_error);
            errors.map(|error| (path(error.line).unwrap_or_default().to_owned(), error.message)).collect()
        })
    }
}

fn meaning(policy: &Policy) -> Meaning {
    let text = format!("{:?} {:?}", policy.fleet, policy.tenants);
    let text = text.replace(" line: ", " @").replace(" column: ", " @");
    let is_digest = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let words = text.split([' ', ',', '(', ')', '[', ']', '{', '}']);
    let mut words: Vec<String> =
        words.filter(|word| !is_digest(word) && !word.starts_with('@')).map(str::to_owned).collect();
    // Hash maps have another order each time.
    words.sort_unstable();
    Meaning::Documents(words)
}

/// Returns the entries of a table in TOML. Each begins a line, below a comment with its path.
fn assignments(table: &Value, path: &str) -> Vec<String> {
    let assignment = |(key, value): (&String, &Value)| {
        let path = format!("{path}/{key}");
        format!("# {path}\n\"{key}\" = {}", inline(value, &path))
    };
    table.as_object().unwrap().iter().map(assignment).collect()
}

fn inline(value: &Value, path: &str) -> String {
    match value {
        Value::Object(_) => format!("{{\n{}\n}}", assignments(value, path).join(",\n")),
        Value::Array(items) => {
            let items =
                items.iter().enumerate().map(|(index, item)| inline(item, &format!("{path}/{index}")));
            format!("[{}]", items.collect::<Vec<_>>().join(", "))
        }
        scalar => scalar.to_string(),
    }
}

/// Each file with the directory that also has its `fleet.toml`. The small tenant is first, because it is quicker to read.
const SAMPLES: [(FileKind, &str, &str); 4] = [
    (FileKind::Node, "tests/fixtures/released/0.5.0", "node.toml"),
    (FileKind::Fleet, "docs/examples/complete", "fleet.toml"),
    (FileKind::Tenant, "tests/fixtures/released/0.1.0", "tenants/every-key.toml"),
    (FileKind::Tenant, "docs/examples/complete", "tenants/shop.toml"),
];

/// The places where a key is refused even with its default, because it belongs to another kind of table.
const INAPPLICABLE: [&str; 5] = [
    // A gRPC check has no path.
    "/pools/us-east/check/path",
    // Only consumers with client certificates have intermediates.
    "/consumers/mobile-app/intermediates_max",
    "/consumers/staff/intermediates_max",
    // Only consumers with passwords have a realm.
    "/consumers/mobile-app/realm",
    "/consumers/staff/realm",
];
