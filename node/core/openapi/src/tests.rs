//! Tests of reading, matching and comparing descriptions.

use serde_json::{Value, json};

use crate::*;

fn read(mut root: Value) -> Result<Description, Invalid> {
    root["openapi"] = "3.1.0".into();
    Description::read(root.to_string().as_bytes())
}

/// Returns a description with operations such as `get /pets`.
fn with_operations(operations: &[&str]) -> Description {
    let mut root = json!({ "paths": {} });
    for (method, path) in operations.iter().map(|operation| operation.split_once(' ').unwrap()) {
        root["paths"][path][method] = json!({});
    }
    read(root).unwrap()
}

/// Returns the name and values of the operation for a request such as `GET /pets`, or the status.
fn found(description: &Description, prefix: &str, request: &str) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    match description.find(prefix, method, path) {
        Ok(found) => format!("{} {}", found.operation.name, found.values.join(" ")).trim_end().to_owned(),
        Err(Mismatch::Path) => "404".to_owned(),
        Err(Mismatch::Method { allowed }) => format!("405 {allowed}"),
    }
}

#[test]
fn literal_wins_over_variable_in_any_order() {
    let (mine, any) = (r#""/pets/mine":{"get":{}}"#, r#""/pets/{id}":{"get":{}}"#);
    for (first, second) in [(mine, any), (any, mine)] {
        let text = format!(r#"{{"openapi":"3.0.3","paths":{{{first},{second}}}}}"#);
        let description = Description::read(text.as_bytes()).unwrap();
        assert_eq!(found(&description, "/", "GET /pets/mine"), "GET /pets/mine");
        assert_eq!(found(&description, "/", "GET /pets/%6Dine"), "GET /pets/mine");
        assert_eq!(found(&description, "/", "GET /pets/mines"), "GET /pets/{id} mines");
    }
}

#[test]
fn requests_find_their_operations() {
    let description = with_operations(&[
        "get /",
        "get /pets/mine",
        "delete /pets/{id}",
        "get /pets/{id}/toys",
        "get /files/{name}.{ext}",
        "get /files/{name}",
        "post /jobs/{id}:cancel",
        "post /jobs/{id}",
        "get /v{major}/größe",
        "get /proxy/{rest+}",
        "get /search{?q}",
    ]);
    for (request, expected) in [
        ("GET /v2", "GET /"),
        ("GET /v2/", "GET /"),
        ("GET /v2x", "404"),
        ("HEAD /v2/pets/mine", "GET /pets/mine"),
        ("DELETE /v2/pets/mine", "DELETE /pets/{id} mine"),
        ("GET /v2/pets/mine/toys", "GET /pets/{id}/toys mine"),
        ("PUT /v2/pets/mine", "405 GET, HEAD, DELETE"),
        ("GET /v2/pets/mine/", "404"),
        ("GET /v2/pets//toys", "404"),
        ("GET /v2/pets/../toys", "404"),
        ("DELETE /v2/pets/a%2Fb", "DELETE /pets/{id} a%2Fb"),
        ("GET /v2/files/a.tar.gz", "GET /files/{name}.{ext} a.tar gz"),
        ("GET /v2/files/a%2e%41", "GET /files/{name}.{ext} a %41"),
        ("GET /v2/files/.profile", "GET /files/{name} .profile"),
        ("GET /v2/files/ä.", "GET /files/{name} ä."),
        ("POST /v2/jobs/7:cancel", "POST /jobs/{id}:cancel 7"),
        ("POST /v2/jobs/7%3Acancel", "POST /jobs/{id}:cancel 7"),
        ("POST /v2/jobs/7:pause", "POST /jobs/{id} 7:pause"),
        ("GET /v2/v3/gr%C3%B6%c3%9fe", "GET /v{major}/größe 3"),
        ("GET /v2/proxy/a/b", "GET /proxy/{rest+} a/b"),
        ("GET /v2/proxy/a/../..", "404"),
        ("GET /v2/search", "GET /search{?q}"),
        ("OPTIONS *", "404"),
    ] {
        assert_eq!(found(&description, "/v2", request), expected, "{request}");
    }
}

#[test]
fn prefix_is_not_repeated_if_the_description_has_it() {
    for (server, template, prefix, path) in [
        ("https://a.example", "/pets", "/v2", "/v2/pets"),
        ("https://a.example/", "/v2/pets", "/v2", "/v2/pets"),
        ("https://a.example/v2/", "/pets", "/v2/", "/v2/pets"),
        ("https://a.example/api/{version}", "/pets", "/", "/api/v3/pets"),
        ("//a.example/api", "/v2/pets", "/api/v2", "/api/v2/pets"),
        ("a.example/internal", "/v2/pets", "/v2", "/v2/pets"),
        ("{scheme}://{host}/v1", "/pets", "/", "/v1/pets"),
        ("/v1", "/pets", "/shop", "/shop/pets"),
        ("/", "/{owner}/pets", "/v2", "/v2/7/pets"),
    ] {
        let servers = json!([{ "url": server, "variables": { "version": { "default": "v3" } } }]);
        let description = read(json!({ "servers": servers, "paths": { template: { "get": {} } } })).unwrap();
        assert!(description.find(prefix, "GET", path).is_ok(), "{server} {template} {prefix}");
        assert!(description.find(prefix, "GET", &format!("{prefix}{path}")).is_err(), "{server} {template}");
    }
}

#[test]
fn templates_of_one_shape_keep_their_own_variables() {
    let description = with_operations(&["get /a/{x}", "get /a/{y}", "put /a/{z}"]);
    let operation = |method| description.find("", method, "/a/1").unwrap().operation;
    assert_eq!(operation("GET").variables, ["x"]);
    assert_eq!(operation("GET").alternatives, [1]);
    assert_eq!(operation("PUT").variables, ["z"]);
}

#[test]
fn operation_without_unique_id_is_named_by_method_and_path() {
    let id = |id| json!({ "operationId": id });
    let paths = json!({ "/a": { "get": id("same"), "post": id("own\n"), "put": id("same"), "delete": {} } });
    let description = read(json!({ "paths": paths })).unwrap();
    let names: Vec<_> = description.operations().iter().map(|operation| &*operation.name).collect();
    assert_eq!(names, ["GET /a", "own ", "PUT /a", "DELETE /a"]);
}

#[test]
fn parameters_are_merged_and_resolved() {
    let description = read(json!({
        "paths": { "/a/{id}": {
            "parameters": [{ "name": "X-A", "in": "header" }, { "name": "id", "in": "path" }, { "name": "gone", "in": "path" }],
            "get": { "parameters": [{ "$ref": "#/components/parameters/a" }, { "name": "Accept", "in": "header" }] },
        } },
        "components": { "parameters": { "a": { "name": "x-a", "in": "header", "required": true, "schema": {} } } },
    }))
    .unwrap();
    let [header, id] = description.operations()[0].parameters.as_slice() else { panic!("expected two") };
    assert!(header.required && id.required);
    assert_eq!(header.schema.as_deref(), Some("/components/parameters/a/schema"));
}

#[test]
fn mistakes_have_their_place() {
    let place = |paths: &str| {
        let text = format!("{{\"openapi\": \"3.0.0\",\n\"paths\":\n{paths}}}");
        let invalid = Description::read(text.as_bytes()).unwrap_err();
        let place = invalid.place.unwrap();
        format!("{}:{} {invalid}", place.line, place.column)
    };
    assert_eq!(place("[]"), "3:1 expected an object (at /paths)");
    assert_eq!(place(r#"{"a": {}}"#), "3:7 invalid path template: it must begin with `/` (at /paths/a)");
    assert_eq!(place(r#"{"/ä": {}, "/ä": {}}"#), "3:12 the key `/ä` appears twice; remove one");
    assert_eq!(place("{,}"), "3:2 invalid JSON: key must be a string");
    assert!(place(r#"{"/a": {"GET": {}}}"#).starts_with("3:16 expected a method in lower case"));
    assert!(
        place(r#"{"/a": {"get": {"parameters": [{"in": "query"}]}}}"#).starts_with("3:32 `name` is missing")
    );
    assert!(place(r##"{"/a": {"$ref": "#/b"}}"##).starts_with("3:17 the reference `#/b` has no target"));
    assert!(place(r#"{"/a": {"$ref": "http://a.example/"}}"#).contains("never fetched"));
    assert!(place(r##"{"/a": {"$ref": "#/paths/~1a"}}"##).contains("in a cycle"));
}

#[test]
fn data_that_looks_like_a_reference_is_none() {
    let foreign = json!({ "$ref": "other.json" });
    let schema = |schema| read(json!({ "components": { "schemas": { "A": schema } }, "x-a": foreign }));
    assert!(schema(json!({ "example": foreign, "enum": [foreign], "properties": { "$ref": {} } })).is_ok());
    for schema in
        [schema(json!({ "properties": { "example": foreign } })), schema(json!({ "$ref": "#/x-a" }))]
    {
        assert_eq!(schema.unwrap_err().fault, Fault::ForeignReference("other.json".into()));
    }
}

#[test]
fn limits_are_exact() {
    let fault = |extension: &str| {
        let text = format!(r#"{{"openapi":"3.0.0","paths":{{}},"x-a":{extension}}}"#);
        Description::read(text.as_bytes()).err().map(|invalid| invalid.fault)
    };
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert_eq!(fault(&nested(DEPTH_MAX - 1)), None);
    assert_eq!(fault(&nested(DEPTH_MAX)), Some(Fault::TooDeep));
    assert_eq!(fault(&format!("\"\\\"{}\"", "[".repeat(DEPTH_MAX))), None);
    assert_eq!(fault(&format!("[{}0]", "0,".repeat(VALUES_MAX - 4))), Some(Fault::TooManyValues));
    assert_eq!(fault(&" ".repeat(BYTES_MAX)), Some(Fault::TooLarge));
}

#[test]
fn removed_operations_and_new_requirements_are_breaking() {
    let version = |is_new: bool| {
        let (id, required) =
            if is_new { ("/pets/{pet}", json!(["name", "id"])) } else { ("/pets/{id}", json!([])) };
        let pet = json!({ "$ref": "#/components/schemas/Pet" });
        let mut root = json!({
            "paths": {
                id: { "get": { "parameters": [{ "name": "view", "in": "query", "required": is_new }] } },
                "/pets": { "post": { "requestBody": { "required": is_new, "content": { "application/json": { "schema": pet } } } } },
            },
            "components": { "schemas": { "Pet": { "allOf": [{ "required": required }], "properties": {
                "id": { "readOnly": true },
                "parent": pet,
                "toys": { "anyOf": [{ "items": { "required": required } }, { "type": "null" }] },
            } } } },
        });
        if is_new {
            root["components"]["schemas"]["Pet"]["properties"]["owner"] = json!({ "required": ["name"] });
        }
        root["paths"][if is_new { "/new" } else { "/old" }] = json!({ "get": {} });
        read(root).unwrap()
    };
    let changes = |old, new| {
        breaking_changes(&version(old), &version(new), "/v2")
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    let expected = [
        "GET /old is removed",
        "POST /pets requires a body",
        "POST /pets requires `/name` in the body",
        "POST /pets requires `/toys/*/id` in the body",
        "POST /pets requires `/toys/*/name` in the body",
        "GET /pets/{id} requires the query parameter `view`",
    ];
    assert_eq!(changes(false, true), expected);
    assert_eq!(
        changes(true, false),
        ["GET /new is removed", "POST /pets no longer takes `/owner` in the body"]
    );
}

#[test]
fn every_broken_operation_is_listed_but_details_are_limited() {
    let version = |members: usize| {
        let required: Value = (0..members).map(|at| at.to_string()).collect();
        let body = json!({ "content": { "application/json": { "schema": { "required": required } } } });
        let paths: Value = (0..300).map(|at| (format!("/{at}"), json!({ "$ref": "#/x-a" }))).collect();
        read(json!({ "paths": paths, "x-a": { "post": { "requestBody": body } } })).unwrap()
    };
    assert_eq!(breaking_changes(&version(0), &version(50), "").len(), 200 * 50 + 100);
}
