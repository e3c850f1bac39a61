//! Tests of imports.

use std::fmt::Write;
use std::io;

use graticule_node_openapi::{DEPTH_MAX, Fault};
use serde_json::{Value, json};

use crate::*;

struct Folder<'a>(&'a [(&'a str, &'a str)]);

impl Files for Folder<'_> {
    fn read(&mut self, path: &str) -> io::Result<Vec<u8>> {
        let file = self.0.iter().find(|(name, _)| *name == path);
        file.map(|(_, text)| text.as_bytes().to_vec()).ok_or(io::ErrorKind::NotFound.into())
    }
}

/// Imports `main`, which follows one line with the version.
fn bundled(main: &str, files: &[(&str, &str)]) -> Result<Value, ImportError> {
    let main = format!("openapi: 3.1.0\n{main}");
    let imported = import("api.yaml", main.as_bytes(), &mut Folder(files), |_| Ok(Vec::new()))?;
    let again = import_text("api.json", imported.description.text().as_bytes())?;
    assert_eq!(again.description.text(), imported.description.text(), "a bundle is its own import");
    Ok(imported.description.document().root().to_value())
}

fn error(main: &str, files: &[(&str, &str)]) -> String {
    bundled(main, files).unwrap_err().to_string()
}

#[test]
fn encodings_and_line_ends_give_the_same_bundle() {
    let yaml = "# pets\n---\nopenapi: 3.0.3\ninfo:\n  title: |\n    Größe 🐕\npaths: {}\n";
    let json = "{\n\t\"openapi\": \"3.0.3\",\n\t\"info\": {\"title\": \"Größe \\ud83d\\udc15\\n\"}, \"paths\": {}\n}\n";
    let expected = r#"{"openapi":"3.0.3","info":{"title":"Größe 🐕\n"},"paths":{}}"#;
    for (form, bytes) in [yaml, json].into_iter().flat_map(graticule_node_base::testing::saved_forms) {
        assert_eq!(&**import_text("api", bytes).unwrap().description.text(), expected, "{form}");
    }
    for text in [&b"o\0p\0"[..], b"openapi: 3.1.0\0"] {
        assert!(import_text("api", text).unwrap_err().to_string().ends_with("save it as UTF-8"));
    }
    let latin1 = import_text("api", b"openapi: 3.0.3\ninfo: \xe4\n").unwrap_err();
    assert_eq!(latin1.to_string(), "api:2:7: the text is not UTF-8; save it as UTF-8");
}

#[test]
fn bundle_keeps_the_order_of_its_author() {
    let main =
        b"openapi: 3.1.0\npaths: {/z: {$ref: z.json}, /a: {put: {}, <<: {post: {}, head: {}}, get: {}}}";
    let files = [("z.json", r#"{"post": {}, "get": {}}"#)];
    let description = import("api.yaml", main, &mut Folder(&files), |_| Ok(Vec::new())).unwrap().description;
    let mut operations: Vec<_> = description.operations().iter().collect();
    operations.sort_by_key(|operation| operation.rank);
    let names: Vec<_> = operations.iter().map(|operation| &*operation.name).collect();
    assert_eq!(names, ["POST /z", "GET /z", "PUT /a", "POST /a", "HEAD /a", "GET /a"]);
}

#[test]
fn unquoted_scalars_keep_their_meaning() {
    let text = "openapi: 3.0\ninfo: {version: 1.10}\npaths: {/a: {get: {responses: {200: {}}}}}\ncomponents:\n  schemas:\n    \
                A: {type: [string, null], enum: [NO, on, 007, 2024-01-02, !!str 1, 9223372036854775807, -1.5e3, true, ~, inf]}";
    let root = import_text("api", text.as_bytes()).unwrap().description.document().root().to_value();
    assert_eq!([&root["openapi"], &root["info"]["version"]], ["3.0", "1.10"]);
    assert_eq!(root["paths"]["/a"]["get"]["responses"], json!({ "200": {} }));
    let values = json!(["NO", "on", "007", "2024-01-02", "1", i64::MAX, -1500.0, true, null, "inf"]);
    assert_eq!(root["components"]["schemas"]["A"], json!({ "type": ["string", "null"], "enum": values }));
}

#[test]
fn long_blocks_may_be_commented_out() {
    let comments = "      # größer\r\n".repeat(100);
    let main = format!(
        "x-a: |\n  # text\n# end\n{comments}paths: # all\n{comments}  /a: {{get: {{summary: 'a #1'}}}}\n"
    );
    let root = bundled(&main, &[]).unwrap();
    assert_eq!([&root["x-a"], &root["paths"]["/a"]["get"]["summary"]], ["# text\n", "a #1"]);
    assert!(error(&format!("{main}  b: {{}}"), &[]).starts_with("api.yaml:207:3: invalid path template"));
}

#[test]
fn own_members_win_over_merged_ones() {
    let root = bundled(
        "paths: {}\nx-a: &a {p: 1, q: 1}\nx-b: &b {q: 2, r: 2}\nx-c: {p: 3, <<: [*a, *b], s: *a}",
        &[],
    );
    assert_eq!(root.unwrap()["x-c"], json!({ "p": 3, "q": 1, "r": 2, "s": { "p": 1, "q": 1 } }));
}

#[test]
fn aliases_and_nesting_are_bounded() {
    let mut bomb = format!("x-0: &a0 {}\n", "a".repeat(1000));
    let mut tower = "x-0: &a0 []\n".to_owned();
    for level in 1..=DEPTH_MAX {
        writeln!(bomb, "x-{level}: &a{level} [{}]", format!("*a{},", level - 1).repeat(9)).unwrap();
        writeln!(tower, "x-{level}: &a{level} [*a{}]", level - 1).unwrap();
    }
    assert_eq!(bundled(&bomb, &[]).unwrap_err().cause, Cause::Aliases);
    for deep in [tower, format!("x-a: {}", "[".repeat(100_000)), format!("x-a:\n{}a", "- ".repeat(100_000))] {
        assert_eq!(bundled(&deep, &[]).unwrap_err().cause, Fault::TooDeep.into());
    }
    assert!(error("x-a: &a [*a]", &[]).contains("inside its own anchor"));
}

#[test]
fn other_formats_are_named() {
    let error = |text: &str| import_text("api", text.as_bytes()).unwrap_err().to_string();
    assert!(error("info: {}\nswagger: '2.0'").starts_with("api:2:1: this is Swagger 2.0; convert it"));
    assert!(error("openapi: 3.2.0").contains("OpenAPI 3.2.0 is not supported"));
    for text in ["", "<html></html>", "[1]", "a: b"] {
        assert!(error(text).contains("not an OpenAPI description"), "{text}");
    }
    assert!(error("openapi: 3.0.0\n---\na: b").starts_with("api:3:1: invalid YAML: a second document"));
    assert!(error("{\"openapi\": \"3.0.0\",\n}").starts_with("api:2:1: invalid JSON"));
}

#[test]
fn files_with_cycles_become_components() {
    let files = [
        (
            "paths/pets.yaml",
            "post: {requestBody: {content: {application/json: {schema: {$ref: ../schemas/pet.yaml}}}}}",
        ),
        (
            "schemas/pet.yaml",
            "properties: {owner: {$ref: 'my%20people.json#/Id'}, id: {$ref: '../api.yaml#/components/schemas/Id'}}\n\
                              discriminator: {mapping: {a: ./pet.yaml, b: Id}}",
        ),
        (
            "schemas/my people.json",
            r##"{"Id": {"items": {"$ref": "pet.yaml"}, "not": {"$ref": "#/Id"}}, "Unused": {"$ref": "a"}}"##,
        ),
        ("intro.md", "# Pets"),
    ];
    let main = "info: {description: {$ref: intro.md}}\npaths: {/pets: {$ref: paths/pets.yaml}}\n\
                components: {schemas: {Id: {type: integer}, Pet: {$ref: ./schemas/pet.yaml}}}";
    let root = bundled(main, &files).unwrap();
    let to = |name| json!({ "$ref": format!("#/components/schemas/{name}") });
    assert_eq!(root["info"]["description"], "# Pets");
    assert_eq!(
        root["paths"]["/pets"]["post"]["requestBody"]["content"]["application/json"]["schema"],
        to("Pet")
    );
    let expected = json!({
        "Id": { "type": "integer" },
        "Id_2": { "items": to("Pet"), "not": to("Id_2") },
        "Pet": {
            "properties": { "owner": to("Id_2"), "id": to("Id") },
            "discriminator": { "mapping": { "a": "#/components/schemas/Pet", "b": "Id" } },
        },
    });
    assert_eq!(root["components"]["schemas"], expected);
}

#[test]
fn whole_sections_may_be_in_other_files() {
    let files = [
        ("all.yaml", "A: {$ref: a.yaml}\nB: {items: {$ref: '#/A'}}"),
        ("a.yaml", "not: {$ref: 'api.yaml#/components/schemas/B'}"),
    ];
    let root = bundled("components: {schemas: {$ref: all.yaml}}", &files).unwrap();
    let expected = json!({ "A": { "not": { "$ref": "#/components/schemas/B" } }, "B": { "items": { "$ref": "#/components/schemas/A" } } });
    assert_eq!(root["components"]["schemas"], expected);
}

#[test]
fn identifiers_and_anchors_become_pointers() {
    let main = "components:\n  schemas:\n    A: {$id: 'https://a.example/s/a', $defs: {n: {$anchor: n}}, allOf: [{$ref: '#n'}, {$ref: '#/$defs/n'}]}\n    \
                B: {$id: 'https://a.example/s/b', allOf: [{$ref: 'a#n'}, {$ref: 'https://a.example/s/a#/$defs/n'}]}";
    let root = bundled(main, &[]).unwrap();
    let target = json!({ "$ref": "#/components/schemas/A/$defs/n" });
    assert_eq!(root["components"]["schemas"]["A"]["allOf"], json!([target, target]));
    assert_eq!(root["components"]["schemas"]["B"], json!({ "allOf": [target, target] }));
}

#[test]
fn references_stay_in_the_folder() {
    let files = [("loop.yaml", "$ref: loop.yaml")];
    for (reference, expected) in [
        ("https://a.example/a.yaml", "is a URL, which is never fetched"),
        ("//a.example/a.yaml", "is a URL"),
        ("file:///a.yaml", "is a URL"),
        ("../a.yaml", "leaves the folder"),
        ("a/%2e%2e/..\\a.yaml", "leaves the folder"),
        ("/a.yaml", "leaves the folder"),
        ("a.yaml", "cannot read `a.yaml`"),
        ("loop.yaml#/a", "has no target"),
    ] {
        let error = error(&format!("paths:\n  /a:\n    $ref: '{reference}'"), &files);
        assert!(error.starts_with("api.yaml:4:5: ") && error.contains(expected), "{error}");
    }
    for main in ["paths: {/a: {$ref: loop.yaml}}", "components: {schemas: {A: {not: {$ref: loop.yaml}}}}"] {
        assert!(error(main, &files).contains("in a cycle"), "{main}");
    }
    let alone = import_text("api", b"openapi: 3.0.0\npaths: {$ref: a.yaml}").unwrap_err();
    assert_eq!(alone.cause, Cause::OtherFile("a.yaml".into()));
}

#[test]
fn long_references_count_each_time_they_are_resolved() {
    let long = format!("x-{}", "a".repeat(1 << 20));
    let paths = |to: &str| (0..100).map(|at| (format!("/{at}"), json!({ "$ref": to }))).collect::<Value>();
    let chain = json!({ "paths": paths("#/x-a"), "x-a": { "$ref": format!("#/{long}") }, long.as_str(): {} });
    let base = json!({ "paths": paths("api#/x-a"), "x-a": {}, "$id": long });
    for mut root in [chain, base] {
        root["openapi"] = "3.1.0".into();
        let error = import_text("api", root.to_string().as_bytes()).unwrap_err();
        assert!(error.to_string().contains("more than 64 MiB of references"), "{error}");
    }
}

#[test]
fn mistakes_name_the_file_that_has_them() {
    let main = "paths: {/a: {$ref: a.yaml}}";
    let in_a = |text| error(main, &[("a.yaml", text), ("b.json", "{\"p\":\n  {\"in\": \"body\"}}")]);
    assert!(
        in_a("# ä\nget:\n  parameters:\n    - {in: query, name: a}\n    - in: query")
            .starts_with("a.yaml:5:7: `name` is missing")
    );
    assert!(in_a("get: {parameters: [$ref: 'b.json#/p']}").starts_with("b.json:2:10: expected `path`"));
    assert!(in_a("get: {}\nget: {}").starts_with("a.yaml:2:1: the key `get` appears twice"));
    assert!(in_a("# ä\nget: a: b").starts_with("a.yaml:2:7: invalid YAML"));
    assert!(in_a("get:\n  requestBody:\n    $ref: #/a").contains("needs quotes"));
}

#[test]
fn shared_ids_and_shapes_are_warned_about() {
    let text = "openapi: 3.0.0\npaths:\n  /{a}: {get: {operationId: x}}\n  /{b}: {get: {operationId: x}}";
    let warnings = import_text("api", text.as_bytes()).unwrap().warnings;
    assert!(warnings[0].contains("operationId `x`"));
    assert!(warnings[1].starts_with("GET /{b} matches the same requests as GET /{a}"));
}

#[test]
fn misspelt_key_of_an_operation_is_warned_about() {
    let text = "openapi: 3.0.0\npaths:\n  /a: {post: {requestbody: {}, x-own: 1, summary: s}}";
    let warnings = import_text("api", text.as_bytes()).unwrap().warnings;
    assert_eq!(warnings, ["POST /a has the unknown key `requestbody`, which is ignored"]);
}

#[test]
fn unknown_keys_of_a_shared_operation_are_examined_within_a_limit() {
    let operation: Value = (0..1_000).map(|at| (at.to_string(), 0)).collect();
    let paths: Value = (0..10).map(|at| (format!("/{at}"), json!({ "$ref": "#/webhooks/a" }))).collect();
    let root = json!({ "openapi": "3.1.0", "paths": paths, "webhooks": { "a": { "get": operation } } });
    let warnings = import_text("api", root.to_string()).unwrap().warnings;
    assert_eq!(warnings[10..], [format!("{} more warnings are not shown", 10 * 64 - 10)]);
}

#[test]
fn mark_that_hides_nothing_is_warned_about_with_its_place() {
    let body = |schema: &str| format!("requestBody: {{content: {{a/b: {{schema: {schema}}}}}}}");
    let post = |members: &str| format!("paths: {{/a: {{post: {{{members}}}}}}}");
    let marked = "\ncomponents: {schemas: {A: {x-internal: true}}}";
    for (text, problem, at) in [
        (post("x-internal: yes"), "with this value", "/post/x-internal"),
        (post("x-internal: 1"), "with this value", "/post/x-internal"),
        (post("x-Internal: true"), "this key", "/post/x-Internal"),
        (post("x-scalar-ignore: true"), "in the search", "/post/x-scalar-ignore"),
        (post("") + "\ntags: [{name: a, x_internal: true}]", "this key", "/tags/0/x_internal"),
        (post("") + "\nx-internal: true", "not supported", " /x-internal"),
        (post("") + "\ninfo: {x-internal: true}", "not supported", "/info/x-internal"),
        (post("") + "\ncomponents: {schemas: {A: {x-internal: on}}}", "with this value", "/A/x-internal"),
        (post("requestBody: {x-internal: true, content: {}}"), "nor a body", "/requestBody/x-internal"),
        (
            post("parameters: [{name: a, in: query, required: true, x-internal: true}]"),
            "required",
            "/0/x-internal",
        ),
        (post(&body("{required: [a], properties: {a: {x-internal: true}}}")), "required", "/a/x-internal"),
        (
            post(&body("{properties: {a: {$ref: '#/components/schemas/A'}}}")) + marked,
            "needs",
            "/A/x-internal",
        ),
        (
            post(&body("{discriminator: {mapping: {a: '#/components/schemas/A'}}}")) + marked,
            "needs",
            "/A/x-internal",
        ),
    ] {
        let warnings = import_text("api", format!("openapi: 3.1.0\n{text}")).unwrap().warnings;
        let [warning] = &warnings[..] else { panic!("{text}: {warnings:?}") };
        assert!(warning.contains(problem) && warning.ends_with(&format!("{at})")), "{text}: {warning}");
    }
}

#[test]
fn mark_that_works_is_not_warned_about() {
    let text = "openapi: 3.1.0
tags: [{name: staff, x-internal: true}]
servers: [{url: /, x-internal: true}]
paths:
  /a:
    get:
      x-internal: false
      parameters: [{name: a, in: query, x-internal: 'true'}, {name: b, in: query, schema: {x-internal: true}}]
      responses:
        '200':
          headers: {X-Internal: {schema: {}}}
          content: {a/b: {schema: {properties: {a: {$ref: '#/components/schemas/A', x-internal: true}}}}}
        '500': {x-internal: true}
    put: {x-internal: true, requestBody: {$ref: '#/components/requestBodies/A'}}
    post: {tags: [staff], requestBody: {$ref: '#/components/requestBodies/A'}}
components:
  requestBodies: {A: {x-internal: true, content: {}}}
  schemas: {A: {x-internal: true}, B: {items: {$ref: '#/components/schemas/B'}}}";
    assert_eq!(import_text("api", text).unwrap().warnings, [""; 0]);
}
