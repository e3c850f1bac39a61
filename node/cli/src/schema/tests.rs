//! Tests that the schemas agree with the readers.

use super::*;

mod comparison;
mod slot;

use comparison::Comparison;

#[test]
fn schemas_agree_with_the_readers() {
    let tables = tables().unwrap();
    let differences = Comparison::new(&tables).all_differences();
    assert!(
        differences.is_empty(),
        "correct the TOML files in node/cli/src/schema:\n{}",
        differences.join("\n")
    );
}

#[test]
fn every_kind_of_difference_is_found() {
    for (old, new, expected) in [
        ("\nparanoia =", "\n# paranoia =", "paranoia: only one side has this key"),
        ("\nparanoia =", "\nextra.type = 'string'\nparanoia =", "extra: only one side has this key"),
        ("integer = [1, 4]", "number = [1, 4]", "only the schema accepts 1.5"),
        ("integer = [1, 4]", "integer = [1, 5]", "only the schema accepts 5"),
        ("integer = [1, 4]", "integer = [1, 3]", "only the reader accepts 4"),
        ("integer = [1, 4]", "type = 'integer'", "expected an integer from 1 to 4"),
        ("[\"10ms\", \"30s\"]", "['10ms', '29s']", "only the reader accepts \"29001ms\""),
        ("[\"block\", \"detect\"]", "['block']", "only the reader accepts \"detect\""),
        ("[\"block\", \"detect\"]", "['block', 'detect', 'log']", "only the schema accepts \"log\""),
        ("max = 64,", "max = 65,", "the reader names the limit Some(64)"),
        ("default = 5,", "default = 6,", "no sample confirms the default 6"),
        ("default = 5,", "", "only the reader has the default 5"),
        ("default = 5,", "required = true,", "the samples contradict `required = true`"),
    ] {
        let tables: Tables = toml::from_str(&DECLARATIONS.replace(old, new)).unwrap();
        let differences = Comparison::new(&tables).differences("waf").join("\n");
        assert!(differences.contains(expected), "{expected} is not in:\n{differences}");
    }
}

#[test]
fn copied_files_get_the_missing_schemas_if_they_refer_to_one() {
    let directory = tempfile::tempdir().unwrap();
    crate::init::write_new(directory.path(), &[("schemas/node.json", "{}")]).unwrap();
    let added = |text: &str| -> Vec<String> {
        let files = ["fleet.toml", "schemas/plan.json"].map(|name| (name.to_owned(), text.to_owned()));
        let files = add_if_referred(directory.path(), files.to_vec()).unwrap();
        files.into_iter().skip(2).map(|(name, _)| name).collect()
    };
    assert_eq!(added("version = 1"), [""; 0]);
    assert_eq!(added("#:schema ./schemas/fleet.json"), ["schemas/tenant.json", "schemas/fleet.json"]);
}

#[test]
fn declarations_are_translated_to_json_schema() {
    let declarations = "
        [node]
        a = { values = [false], duration = ['1s', '1h'], about = 'A wait.', otherwise = 'none' }
        b = { list.values = ['x'], max = 2, required = true }
        '...'.table = 'more'
        [more]
        c = { map.integer = [1, 9], max = 3, default = {} }
        d = { map.type = 'string', names = '^4' }";
    let properties = json!({
        "a": {
            "type": ["boolean", "string"],
            "anyOf": [{ "enum": [false] }, { "type": ["string"] }],
            "pattern": "^([0-9]+(d|h|m|s|ms))+$",
            "description": "A wait. From 1s to 1h. Default: none.",
        },
        "b": { "type": "array", "items": { "type": "string", "enum": ["x"] }, "maxItems": 2 },
        "c": {
            "type": "object",
            "additionalProperties": { "type": "integer", "minimum": 1, "maximum": 9 },
            "maxProperties": 3,
            "default": {},
        },
        "d": { "type": "object", "patternProperties": { "^4": { "type": "string" } }, "additionalProperties": false },
    });
    let tables: Tables = toml::from_str(declarations).unwrap();
    assert_eq!(
        FileKind::Node.shape().schema(&tables),
        json!({ "type": "object", "properties": properties, "required": ["b"], "additionalProperties": false })
    );
}
