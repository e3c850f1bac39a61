//! Compares small descriptions.

use serde_json::{Value, json};

use crate::{Description, breaking_changes};

/// Returns the changes between two versions of `POST /a`.
fn changes(old: &Value, new: &Value) -> String {
    let pet = |name: &str| json!({ "allOf": [to("Pet")], "properties": { name: { "type": "integer" } } });
    let [old, new] = [old, new].map(|operation| {
        let schemas = json!({ "Cat": pet("lives"), "Dog": pet("tricks"), "Pet": { "properties": { "friend": to("Pet") } } });
        let root = json!({ "openapi": "3.1.0", "paths": { "/a": { "post": operation } }, "components": { "schemas": schemas } });
        Description::read(root.to_string().as_bytes()).unwrap()
    });
    let texts: Vec<_> = breaking_changes(&old, &new, "").iter().map(ToString::to_string).collect();
    texts.join("; ").replace("POST /a ", "")
}

fn to(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn takes(schema: &Value) -> Value {
    json!({ "requestBody": { "content": { "application/json": { "schema": schema } } } })
}

fn returns(schema: &Value) -> Value {
    json!({ "responses": { "200": takes(schema)["requestBody"] } })
}

#[test]
fn narrower_requests_and_wider_responses_break_clients() {
    let of = |kind: &str| json!({ "type": kind });
    for (wide, narrow, cause) in [
        (of("number"), of("integer"), "the type number"),
        (json!({ "anyOf": [of("string"), of("null")] }), of("string"), "the type null"),
        (json!({ "enum": ["a", "b"] }), json!({ "const": "a" }), "the value \"b\""),
        (json!({ "type": "string", "maxLength": 5 }), json!({ "enum": ["a"] }), "outside the `enum`"),
        (json!({ "maximum": 9 }), json!({ "maximum": 5 }), "`maximum: 5`"),
        (json!({ "minimum": 0 }), json!({ "exclusiveMinimum": 0 }), "`exclusiveMinimum: 0`"),
        (json!({}), json!({ "minLength": 1 }), "`minLength: 1`"),
        (json!({}), json!({ "pattern": "^a" }), "`pattern: ^a`"),
        (json!({ "multipleOf": 0.1 }), json!({ "multipleOf": 0.3 }), "`multipleOf: 0.3`"),
        (json!({ "format": "int64" }), json!({ "format": "int32" }), "`format: int32`"),
        (json!({ "items": {} }), json!({ "items": { "maxItems": 2 } }), "`/*`"),
        (json!({ "prefixItems": [{}, {}] }), json!({ "prefixItems": [{}, of("null")] }), "`/1`"),
        (json!({}), json!({ "additionalProperties": of("string") }), "`/*`"),
        (json!({}), json!({ "not": { "const": 1 } }), "changes `not`"),
        (json!({}), json!({ "required": ["a"] }), "`/a`"),
        (json!({ "oneOf": [to("Dog"), to("Cat")] }), to("Cat"), "the alternative `Dog`"),
    ] {
        for found in [changes(&takes(&wide), &takes(&narrow)), changes(&returns(&narrow), &returns(&wide))] {
            assert!(found.contains(cause) && !found.contains(';'), "{cause}: {found}");
        }
        assert_eq!(changes(&takes(&narrow), &takes(&wide)), "");
        assert_eq!(changes(&returns(&wide), &returns(&narrow)), "");
    }
}

#[test]
fn another_spelling_of_a_schema_breaks_nobody() {
    let list = |kind: &str| json!({ "items": { "type": kind } });
    for (one, other) in [
        (json!({ "type": "string", "nullable": true }), json!({ "type": ["string", "null"] })),
        (json!({ "enum": [1, 2] }), json!({ "oneOf": [{ "const": 2.0 }, { "const": 1 }] })),
        (json!({ "type": "integer", "minimum": 1 }), json!({ "type": "integer", "exclusiveMinimum": 0 })),
        (json!({ "maximum": 1, "exclusiveMaximum": true }), json!({ "exclusiveMaximum": 1 })),
        (json!({ "minLength": 0, "uniqueItems": false }), json!({})),
        (to("Cat"), json!({ "properties": { "lives": { "type": "integer" }, "friend": to("Pet") } })),
        (
            json!({ "anyOf": [list("string"), list("null")] }),
            json!({ "anyOf": [list("null"), list("string")] }),
        ),
    ] {
        for operation in [takes, returns] {
            assert_eq!(changes(&operation(&one), &operation(&other)), "");
            assert_eq!(changes(&operation(&other), &operation(&one)), "");
        }
    }
}

#[test]
fn responses_keep_their_members_media_types_headers_and_successes() {
    let old = returns(
        &json!({ "properties": { "a": {}, "b": {}, "c": { "writeOnly": true } }, "required": ["a", "b"] }),
    );
    assert_eq!(
        changes(&old, &returns(&json!({ "properties": { "b": {}, "d": {} } }))),
        "no longer returns `/a` in the response 200; may omit `/b` in the response 200"
    );
    let ok = json!({ "content": { "text/csv": {} }, "headers": { "ETag": { "required": true } } });
    assert_eq!(
        changes(&json!({ "responses": { "200": ok, "201": {}, "404": {} } }), &returns(&json!({}))),
        "no longer returns the response 200 as text/csv; no longer returns the response 201; \
         no longer returns the header `etag` of the response 200"
    );
}

#[test]
fn range_includes_the_media_types_of_requests() {
    let body = |name: &str| json!({ "requestBody": { "content": { name: {} } } });
    assert_eq!(changes(&body("text/csv"), &body("text/*")), "");
    assert_eq!(changes(&body("text/*"), &body("text/csv")), "no longer takes the body as text/*");
}

#[test]
fn parameters_are_compared_as_text() {
    let query = |kind: &str, explode: bool| json!({ "parameters": [{ "name": "p", "in": "query", "explode": explode, "schema": { "type": kind } }] });
    assert_eq!(changes(&query("integer", true), &query("string", false)), "");
    assert_eq!(changes(&query("integer", true), &query("array", true)), "");
    assert_eq!(
        changes(&query("string", true), &query("integer", true)),
        "no longer takes the type string for the query parameter `p`"
    );
    assert!(changes(&query("array", true), &query("array", false)).contains("the previous style"));
    assert_eq!(changes(&query("array", true), &json!({})), "no longer takes the query parameter `p`");
}

#[test]
fn credentials_that_were_enough_must_stay_so() {
    let ascending = [
        json!([]),
        json!([{ "key": [] }, { "oauth": [] }]),
        json!([{ "oauth": [] }]),
        json!([{ "oauth": ["a"] }]),
    ];
    for pair in ascending.map(|security| json!({ "security": security })).windows(2) {
        assert_eq!(changes(&pair[0], &pair[1]), "requires other credentials or scopes");
        assert_eq!(changes(&pair[1], &pair[0]), "");
    }
}

#[test]
fn exponentially_many_variants_are_reported_as_uncompared() {
    let choices = json!({ "allOf": vec![json!({ "anyOf": [{}, {}] }); 60] });
    assert_eq!(
        changes(&takes(&choices), &takes(&json!({}))),
        "may have changes that are too complex to compare"
    );
}

#[test]
fn read_only_members_do_not_break_requests() {
    let old = json!({ "properties": { "id": { "type": "string", "readOnly": true } } });
    let new = json!({ "properties": { "id": { "type": "string", "readOnly": true, "pattern": "^x" } }, "required": ["id"] });
    assert_eq!(changes(&takes(&old), &takes(&new)), "");
}

#[test]
fn member_of_a_response_that_becomes_nullable_breaks_clients() {
    let time = json!({ "type": "string", "format": "date-time" });
    let with = |member: &Value| returns(&json!({ "properties": { "at": member } }));
    for nullable in [
        json!({ "anyOf": [time, { "type": "null" }] }),
        json!({ "type": "string", "format": "date-time", "nullable": true }),
    ] {
        let found = changes(&with(&time), &with(&nullable));
        assert!(found.contains("the type null") && !found.contains(';'), "{found}");
        assert_eq!(changes(&with(&nullable), &with(&time)), "");
    }
}
