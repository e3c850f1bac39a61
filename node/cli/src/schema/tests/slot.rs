//! Puts values into sample files, and returns what the readers make of them.

use graticule_node_config::config::NodeConfig;
use graticule_node_policy::document::{LoadedDocuments, load};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use serde_json::{Value, json};

/// The place of one value in a sample.
#[derive(Clone)]
pub(super) struct Slot {
    /// The sample's files, by kind.
    files: Value,
    pointer: String,
}

impl Slot {
    /// Returns the root of each sample.
    pub(super) fn samples() -> Vec<Self> {
        let all: Value = toml::from_str(include_str!("samples.toml")).unwrap();
        let complete = |sample: &Value| {
            let mut files = json!({ "fleet": all["base"]["fleet"] });
            for (kind, fragment) in sample.as_object().unwrap() {
                files[kind] = all["base"][kind].clone();
                merge(&mut files[kind], fragment);
            }
            Self { files, pointer: String::new() }
        };
        all["sample"].as_array().unwrap().iter().map(complete).collect()
    }

    pub(super) fn value(&self) -> Option<&Value> {
        self.files.pointer(&self.pointer)
    }

    /// Returns the slot of a key or an index in this one.
    pub(super) fn child(&self, key: &str) -> Self {
        Self { files: self.files.clone(), pointer: format!("{}/{key}", self.pointer) }
    }

    /// Returns the slots of the items, if the value is a list.
    pub(super) fn items(&self) -> Vec<Self> {
        let length = self.value().and_then(Value::as_array).map_or(0, Vec::len);
        (0..length).map(|index| self.child(&index.to_string())).collect()
    }

    /// Returns the keys, if the value is a table.
    pub(super) fn keys(&self) -> Vec<&str> {
        self.value().and_then(Value::as_object).into_iter().flatten().map(|(key, _)| key.as_str()).collect()
    }

    /// Sets the value. `null` stands for a date, which no reader accepts.
    pub(super) fn with(&self, value: &Value) -> Self {
        self.edited(|parent, key| match parent {
            Value::Array(items) => items[key.parse::<usize>().unwrap()] = value.clone(),
            table => table[key] = value.clone(),
        })
    }

    pub(super) fn without(&self) -> Self {
        self.edited(|parent, key| {
            parent.as_object_mut().unwrap().remove(key);
        })
    }

    fn edited(&self, edit: impl FnOnce(&mut Value, &str)) -> Self {
        let (parent, key) = self.pointer.rsplit_once('/').unwrap();
        let mut slot = self.clone();
        edit(slot.files.pointer_mut(parent).unwrap(), key);
        slot
    }

    pub(super) fn errors(&self) -> Vec<Diagnostic> {
        let diagnostics = match self.files.get("node") {
            Some(node) => NodeConfig::parse(&source("node.toml", node), &[]).1,
            None => self.documents().err().unwrap_or_default(),
        };
        diagnostics.into_iter().filter(Diagnostic::is_error).collect()
    }

    /// Returns the messages of the errors, without the values that they quote.
    pub(super) fn messages(&self) -> Vec<String> {
        self.errors().iter().map(|error| error.message.split(", found ").next().unwrap().to_owned()).collect()
    }

    /// Returns the words of what is read from valid files, without the digests and locations of their texts.
    pub(super) fn meaning(&self) -> Option<Vec<String>> {
        let text = if let Some(node) = self.files.get("node") {
            let config = NodeConfig::parse(&source("node.toml", node), &[]).0?;
            format!("{config:?}").split_once(" places: ").unwrap().0.to_owned()
        } else {
            let loaded = self.documents().ok()?;
            // These fields of a plan are not part of the policy.
            let plans = format!("{:?}", loaded.documents.plans);
            let fields = plans.split_once("is_binding").and_then(|(_, rest)| rest.split_once("digest"));
            format!("{:?} {}", loaded.policy, fields.unwrap_or_default().0)
        };
        let is_digest = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let text = text.replace("Text { line: ", "@").replace(" column: ", " @");
        let words =
            text.split([' ', ',', '(', ')']).filter(|word| !is_digest(word) && !word.starts_with('@'));
        Some(words.map(str::to_owned).collect())
    }

    fn documents(&self) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        let plan = self.files.get("plan");
        let subscriber = plan.map(|_| json!({ "version": 1, "id": "shop", "plan": "free" }));
        let tenant = self.files.get("tenant").or(subscriber.as_ref());
        let files = [("plans/free.toml", plan), ("tenants/shop.toml", tenant)];
        let sources: Vec<_> =
            files.into_iter().filter_map(|(name, file)| Some(source(name, file?))).collect();
        load(&source("fleet.toml", &self.files["fleet"]), &sources)
    }
}

fn merge(lower: &mut Value, upper: &Value) {
    match upper.as_object() {
        Some(table) if lower.is_object() => {
            for (key, value) in table {
                merge(&mut lower[key], value);
            }
        }
        _ => lower.clone_from(upper),
    }
}

fn source(name: &str, file: &Value) -> Source {
    Source::new(name, assignments(file).join("\n"))
}

fn assignments(table: &Value) -> Vec<String> {
    table.as_object().unwrap().iter().map(|(key, value)| format!("\"{key}\" = {}", inline(value))).collect()
}

fn inline(value: &Value) -> String {
    match value {
        Value::Null => "2000-01-01".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(_) => format!("{{ {} }}", assignments(value).join(", ")),
        scalar => scalar.to_string(),
    }
}
