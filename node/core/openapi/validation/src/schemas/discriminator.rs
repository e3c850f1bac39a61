//! Lets the tag of a `discriminator` select among alternatives, which often have no other difference.

use std::collections::BTreeMap;

use graticule_node_openapi::{Json, pointer};
use serde_json::{Map, Value, json};

use super::keywords::LENIENT;

/// Makes each referenced alternative refuse the tags of the others. A tag that names none of them decides nothing.
///
/// Returns the number of values that were read or added.
pub(super) fn apply(discriminator: &Json, written: &Json, schema: &mut Map<String, Value>) -> usize {
    let Some(member) = discriminator["propertyName"].as_str().filter(|name| is_short(name)) else { return 0 };
    let mut values = 0;
    for keyword in ["oneOf", "anyOf"] {
        let Some(Json::Array(references)) = written.get(keyword) else { continue };
        let Some(Value::Array(alternatives)) = schema.get_mut(keyword) else { continue };
        let mapping = &discriminator["mapping"];
        let mapped = mapping.as_object().map_or(0, |members| members.keys().len());
        let is_too_large = references.len() > TAGS_MAX || mapped > TAGS_MAX;
        // Without a mapping, backends often have other tags than the names of the schemas. Several alternatives may match then.
        if (is_too_large || mapped == 0)
            && let Some(Value::Object(first)) = alternatives.first_mut()
        {
            first.insert(LENIENT.into(), "".into());
        }
        if is_too_large {
            continue;
        }
        let targets: Vec<_> =
            references.iter().map(|one| one["$ref"].as_str().and_then(pointer::of_reference)).collect();
        let tags = tags(mapping, &targets);
        values += mapping
            .members()
            .map(|(_, to)| 1 + to.as_str().map_or(0, str::len) / NAME_BYTES_MAX)
            .sum::<usize>();
        for (alternative, target) in alternatives.iter_mut().zip(&targets) {
            let Some(target) = target else { continue };
            let others: Vec<_> = tags.iter().filter(|(_, own)| *own != target).map(|(tag, _)| *tag).collect();
            if !others.is_empty() {
                values += others.len();
                // With `not`, each error would have a copy of the list.
                let tag = json!({ "if": { "enum": others }, "then": false });
                let plain = alternative.take();
                *alternative = json!({ "allOf": [plain], "properties": { member: tag } });
            }
        }
    }
    values
}

/// Returns the pointer of the alternative that each tag selects. The name of a schema is a tag unless it is mapped.
fn tags<'a>(mapping: &'a Json, targets: &'a [Option<String>]) -> BTreeMap<&'a str, String> {
    let mut tags = BTreeMap::new();
    for target in targets.iter().flatten() {
        if let Some((SCHEMAS, name)) = target.rsplit_once('/') {
            tags.insert(name, target.clone());
        }
    }
    for (tag, to) in mapping.members() {
        let to = to.as_str().unwrap_or_default();
        tags.insert(tag, pointer::of_reference(to).unwrap_or_else(|| pointer::child(SCHEMAS, to)));
    }
    tags.retain(|tag, target| is_short(tag) && targets.iter().flatten().any(|one| *one == *target));
    tags
}

fn is_short(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
}

const SCHEMAS: &str = "/components/schemas";
/// The added values grow with its square.
const TAGS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 128;
