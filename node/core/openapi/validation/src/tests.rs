//! Validates requests against small descriptions.

use graticule_node_openapi::Description;
use serde_json::{Value, json};

use crate::{Body, Effort, Formats, MISTAKES_MAX, Request, SchemaError, Validator, Verdict};

struct Api {
    description: Description,
    validator: Validator,
}

impl Api {
    fn compile(version: &str, paths: &Value, schemas: &Value) -> Result<Self, SchemaError> {
        let info = json!({ "title": "t", "version": "1" });
        let text =
            json!({ "openapi": version, "info": info, "paths": paths, "components": { "schemas": schemas } });
        let description = Description::read(text.to_string().as_bytes()).unwrap();
        Ok(Self { validator: Validator::new(&description, Formats::Lenient)?, description })
    }

    /// `POST /a` takes the schema `A`.
    fn with_schemas(version: &str, schemas: &Value) -> Result<Self, SchemaError> {
        let one = json!({ "schema": to("A") });
        let body =
            json!({ "required": true, "content": { "application/json": one, "application/a+json": one } });
        Self::compile(version, &json!({ "/a": { "post": { "requestBody": body } } }), schemas)
    }

    fn with_body(version: &str, schema: &Value) -> Self {
        Self::with_schemas(version, &json!({ "A": schema })).unwrap()
    }

    fn verdict(&self, line: &str, headers: &[(&str, &str)], body: &str, effort: Effort) -> Verdict {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers: Vec<_> =
            headers.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let request = Request {
            prefix: "/",
            method,
            path,
            path_forms: &[],
            query,
            headers: &headers,
            is_gateway_header: &|_| false,
        };
        let body = if body.is_empty() { Body::Empty } else { Body::Read(body.as_bytes()) };
        self.validator.check(&self.description, &request, body, effort)
    }

    fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> String {
        match self.verdict(line, headers, body, Effort::Long) {
            Verdict::Valid => "valid".into(),
            Verdict::Undecided => "undecided".into(),
            Verdict::Invalid(refusal) => {
                let mut all: Vec<_> =
                    refusal.mistakes.iter().map(|one| format!("{} {}", one.pointer, one.detail)).collect();
                all.sort();
                format!("{} {}", refusal.status, all.join("; "))
            }
        }
    }

    fn post(&self, body: &str) -> String {
        self.send("POST /a", &JSON, body)
    }
}

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

fn to(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

#[test]
fn paths_and_methods_are_checked_and_preflights_pass() {
    let api = Api::compile("3.1.0", &json!({ "/a": { "get": {} } }), &json!({})).unwrap();
    assert_eq!(api.send("HEAD /a", &[], ""), "valid");
    assert_eq!(api.send("GET /b", &[], ""), "404 /path matches no operation");
    assert_eq!(api.send("OPTIONS /a", &[], ""), "405 /method must be one of GET, HEAD");
    let preflight = [("origin", "https://a.example"), ("access-control-request-method", "GET")];
    assert_eq!(api.send("OPTIONS /a", &preflight, ""), "valid");
    assert!(api.send("GET /a", &JSON, r#"{"a":1}"#).starts_with("415"));
}

#[test]
fn json_is_validated_in_every_spelling_of_its_media_type() {
    let api = Api::with_body("3.1.0", &json!({ "type": "object" }));
    for name in
        ["application/json; charset=utf-8", "Application/JSON;charset=\"UTF-8\"", "application/a+json"]
    {
        assert_eq!(api.send("POST /a", &[("content-type", name)], "\u{feff}{}"), "valid");
        assert_eq!(api.send("POST /a", &[("content-type", name)], "1"), "400 /body must be of type object");
    }
    for name in ["text/plain", "application/json; charset=utf-7", "application/json, text/plain", ""] {
        assert!(api.send("POST /a", &[("content-type", name)], "{}").starts_with("415"), "{name}");
    }
    assert!(api.send("POST /a", &[JSON[0], ("content-type", "text/plain")], "{}").starts_with("415"));
    assert_eq!(api.post(""), "400 /body is required");
    assert_eq!(api.post("{} x"), "400 /body is not valid JSON in line 1, column 4");
}

#[test]
fn body_may_match_any_version_of_its_media_type() {
    let of = |name: &str| json!({ "schema": { "type": name } });
    let content = json!({ "application/json;v=1": of("array"), "application/json;v=2": of("object") });
    let paths = json!({ "/a": { "post": { "requestBody": { "content": content } } } });
    let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
    assert_eq!([api.post("[]"), api.post("{}")], ["valid", "valid"]);
    assert_eq!(api.post("1"), "400 /body must be of type array or object");
}

#[test]
fn keywords_of_3_0_have_their_meaning() {
    let schemas = json!({
        "Id": { "type": "integer", "readOnly": true },
        "Base": { "properties": { "id": to("Id") } },
        "A": { "allOf": [to("Base"), { "required": ["id", "n"], "properties": {
            "n": { "type": "number", "minimum": 0, "exclusiveMinimum": true, "maximum": 9, "exclusiveMaximum": false },
            "s": { "type": "string", "nullable": true },
            "e": { "type": "string", "enum": ["a"], "nullable": true },
            "r": { "allOf": [to("Id")], "nullable": true },
            "i": { "$ref": "#/components/schemas/Id", "maximum": 1 },
            "nullable": { "type": "integer", "format": "int32" },
        } }] },
    });
    let api = Api::with_schemas("3.0.3", &schemas).unwrap();
    assert_eq!(api.post(r#"{"n":9,"s":null,"e":null,"r":null,"i":2,"nullable":2147483647}"#), "valid");
    assert_eq!(api.post(r#"{"n":0,"id":1}"#), "400 /body/n must be greater than 0");
    assert_eq!(
        api.post(r#"{"e":"b"}"#),
        "400 /body/e must be one of the allowed values; /body/n is required"
    );
    assert_eq!(api.post(r#"{"n":null}"#), "400 /body/n must be of type number");
    assert_eq!(api.post(r#"{"n":1,"nullable":2147483648}"#), "400 /body/nullable must have the format int32");
}

#[test]
fn parameters_are_read_in_their_styles() {
    let number = json!({ "type": "integer", "maximum": 9 });
    let list = json!({ "type": "array", "items": number, "minItems": 2 });
    let object = json!({ "type": "object", "properties": { "x": number, "l": list }, "required": ["x"] });
    let either = json!({ "anyOf": [number, { "type": "string", "minLength": 3 }] });
    let flag = json!({ "type": "boolean" });
    for (location, style, explode, schema, valid, invalid) in [
        ("path", "simple", false, &number, "%307", "1.0"),
        ("path", "simple", false, &either, "100", "10"),
        ("path", "simple", false, &list, "1,2", "1,a"),
        ("path", "simple", false, &object, "x,1", "x,1,y"),
        ("path", "simple", true, &object, "x=1,y=a", "x=10"),
        ("path", "label", false, &list, ".1,2", "1,2"),
        ("path", "label", true, &list, ".1.2", ".1"),
        ("path", "matrix", false, &list, ";p=1,2", ";q=1,2"),
        ("path", "matrix", true, &list, ";p=1;p=2", ";p=1;p=20"),
        ("path", "matrix", true, &object, ";x=1", ";y=1"),
        ("query", "form", true, &number, "other=a&%70=-1", "p=1&p=2"),
        ("query", "form", true, &number, "p=0", "p="),
        ("query", "form", true, &flag, "p=True", "p=2"),
        ("query", "form", true, &flag, "p=1", "p=01"),
        ("query", "form", true, &list, "p=1&p=2", "p=1,2"),
        ("query", "form", false, &list, "p=1%2C2", "p=1"),
        ("query", "form", true, &object, "x=1&l=1&l=2", "l=1&l=2"),
        ("query", "spaceDelimited", false, &list, "p=1+2%203", "p=1,2"),
        ("query", "pipeDelimited", false, &list, "p=1%7C2", "p=1|b"),
        ("query", "deepObject", true, &object, "p%5Bx%5D=1&p[l][]=1&p[l][]=2", "p[x]=1&p[x]=2"),
        ("query", "deepObject", true, &object, "p[x]=1&p[l][0]=1&p[l][1]=2", "p[x]=1&p[x][y]=2"),
        ("header", "simple", false, &list, "1, 2", "1;2"),
        ("cookie", "form", true, &number, "a=b; p=\"1\"; p=2", "p=1; p=a"),
        ("cookie", "form", true, &number, "p=1", "q=1"),
    ] {
        let parameter = json!({ "name": "p", "in": location, "style": style, "explode": explode, "schema": schema, "required": true });
        let template = if location == "path" { "/a/{p}" } else { "/a" };
        let paths = json!({ template: { "get": { "parameters": [parameter] } } });
        let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
        let send = |text: &str| match location {
            "path" => api.send(&format!("GET /a/{text}"), &[], ""),
            "query" => api.send(&format!("GET /a?{text}"), &[], ""),
            "header" => api.send("GET /a", &[("P", text)], ""),
            _ => api.send("GET /a", &[("cookie", text)], ""),
        };
        assert_eq!(send(valid), "valid", "{style} {valid}");
        assert!(send(invalid).starts_with(&format!("400 /{location}/p")), "{style} {invalid}");
    }
}

#[test]
fn duplicate_members_are_refused_in_any_spelling() {
    let api = Api::with_body("3.1.0", &json!({}));
    assert_eq!(api.post(r#"{"a":[0,{"b":1,"\u0062":2}]}"#), "400 /body/a/1/b must not be repeated");
    let many: Vec<_> = (0..40).map(|at| format!(r#""m{}":1"#, at % 39)).collect();
    assert_eq!(api.post(&format!("{{{}}}", many.join(","))), "400 /body/m0 must not be repeated");
    assert_eq!(api.post(r#"{"a":{"a":1},"b":{"a":1}}"#), "valid");
}

#[test]
fn mistakes_are_limited_and_logs_get_no_names_of_the_client() {
    let api = Api::with_body("3.1.0", &json!({ "additionalProperties": { "items": { "required": ["n"] } } }));
    let body = format!(r#"{{"a@b.example":[{}]}}"#, vec![r#"{"v":"secret"}"#; 50_000].join(","));
    let Verdict::Invalid(refusal) = api.verdict("POST /a", &JSON, &body, Effort::Long) else { panic!() };
    assert_eq!(refusal.mistakes.len(), MISTAKES_MAX);
    assert_eq!(refusal.mistakes[1].pointer, "/body/a@b.example/1/n");
    assert_eq!(refusal.mistakes[1].logged_pointer, "/body/*/1/n");
    assert!(!format!("{refusal:?}").contains("secret"));
    let long_name = body.replace("a@b.example", &"a".repeat(100_000));
    assert_eq!(api.post(&long_name), "400 /body does not match its schema");
}

#[test]
fn mistake_is_found_in_the_alternative_that_is_meant() {
    let kind = |name: &str| json!({ "type": "object", "properties": { "kind": { "const": name }, name: { "type": "integer" } } });
    let api = Api::with_body("3.1.0", &json!({ "oneOf": [kind("cat"), kind("dog"), { "type": "null" }] }));
    assert_eq!(api.post(r#"{"kind":"dog","dog":"x"}"#), "400 /body/dog must be of type integer");
    assert_eq!(api.post("1"), "400 /body must be of type null or object");
}

#[test]
fn pattern_that_needs_backtracking_is_reported_and_refuses_nothing() {
    let schemas = json!({
        "P": { "type": "string", "pattern": r"^(a+)\1$" },
        "A": { "additionalProperties": false, "patternProperties": { "(?<!a)x": {} }, "properties": {
            "one": { "oneOf": [to("P"), { "type": "string", "pattern": "^b" }] },
            "not": { "not": to("P") },
        } },
    });
    let api = Api::with_schemas("3.1.0", &schemas).unwrap();
    assert_eq!(api.validator.unchecked().len(), 2);
    assert_eq!(Validator::review(&api.description).unwrap(), api.validator.unchecked());
    assert_eq!(api.validator.unchecked()[1].pointer, "/components/schemas/P/pattern");
    assert_eq!(api.post(r#"{"one":"b","not":"b","x":1}"#), "valid");
    assert_eq!(api.post(r#"{"one":1}"#), "400 /body/one must be of type string");
}

#[test]
fn discriminator_selects_among_alternatives_that_overlap() {
    let pet = |name: &str| json!({ "properties": { name: { "type": "integer" } } });
    let mapping = json!({ "hound": "Dog", "kitten": "#/components/schemas/Cat" });
    let discriminator = json!({ "propertyName": "kind", "mapping": mapping });
    for keyword in ["oneOf", "anyOf"] {
        let either = json!({ keyword: [to("Cat"), to("Dog")], "discriminator": discriminator });
        let schemas = json!({ "A": either, "Cat": pet("lives"), "Dog": pet("tricks") });
        let api = Api::with_schemas("3.0.3", &schemas).unwrap();
        for kind in ["Cat", "kitten", "Dog", "hound"] {
            assert_eq!(api.post(&json!({ "kind": kind, "lives": 9 }).to_string()), "valid");
        }
        assert_eq!(api.post(r#"{"kind":"Cat","lives":"x"}"#), "400 /body/lives must be of type integer");
        assert_eq!(api.post(r#"{"kind":"other","lives":"x"}"#), "valid");
    }
}

#[test]
fn escaped_angle_brackets_in_patterns_are_characters() {
    let api = Api::with_body("3.0.3", &json!({ "pattern": r"^\<a\\>\>$" }));
    assert_eq!(api.post(r#""<a\\>>""#), "valid");
    assert!(api.post(r#""a""#).starts_with("400"));
    let names = json!({ "patternProperties": { r"^\<a\>$": {} }, "additionalProperties": false });
    let api = Api::with_body("3.1.0", &names);
    assert_eq!(api.post(r#"{"<a>":1}"#), "valid");
    assert!(api.post(r#"{"a":1}"#).starts_with("400"));
}

#[test]
fn read_only_member_of_a_branch_refuses_no_valid_request() {
    let stored = json!({ "properties": { "id": { "readOnly": true } }, "required": ["id"] });
    let new = json!({ "required": ["name"] });
    for schema in [
        json!({ "oneOf": [to("Stored"), new] }),
        json!({ "not": stored }),
        json!({ "if": stored, "then": false }),
    ] {
        let api = Api::with_schemas("3.1.0", &json!({ "A": schema, "Stored": stored })).unwrap();
        assert_eq!(api.post(r#"{"name":"a"}"#), "valid", "{schema}");
    }
    let closed = Api::with_body("3.1.0", &json!({ "allOf": [stored], "unevaluatedProperties": false }));
    assert_eq!(closed.post("{}"), "valid");
    assert!(closed.post(r#"{"name":"a"}"#).starts_with("400"));
}

#[test]
fn item_of_a_list_may_contain_an_encoded_comma() {
    let names = json!({ "type": "array", "items": { "enum": ["a,b", "c", "d"] } });
    let parameter = json!({ "name": "p", "in": "query", "explode": false, "schema": names });
    let paths = json!({ "/a": { "get": { "parameters": [parameter] } } });
    let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
    for valid in ["a%2Cb", "a%2Cb,c", "c%2Cd"] {
        assert_eq!(api.send(&format!("GET /a?p={valid}"), &[], ""), "valid", "{valid}");
    }
    assert!(api.send("GET /a?p=a,b", &[], "").starts_with("400"));
}

#[test]
fn map_in_a_query_leaves_the_members_of_an_exploded_object() {
    let map = json!({ "type": "object", "additionalProperties": { "type": "integer" } });
    let page = json!({ "type": "object", "properties": { "after": { "type": "string" } } });
    let parameters = json!([{ "name": "m", "in": "query", "schema": map }, { "name": "p", "in": "query", "schema": page }]);
    let paths = json!({ "/a": { "get": { "parameters": parameters } } });
    let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
    assert_eq!(api.send("GET /a?x=1&after=a", &[], ""), "valid");
    assert_eq!(api.send("GET /a?x=a&after=a", &[], ""), "400 /query/m/x must be of type integer");
}

#[test]
fn map_in_a_query_leaves_the_members_of_a_deep_object() {
    let map = json!({ "type": "object", "additionalProperties": { "type": "integer" } });
    let deep = json!({ "name": "f", "in": "query", "style": "deepObject", "schema": { "type": "object" } });
    let parameters = json!([{ "name": "m", "in": "query", "schema": map }, deep]);
    let paths = json!({ "/a": { "get": { "parameters": parameters } } });
    let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
    assert_eq!(api.send("GET /a?x=1&f[c]=a", &[], ""), "valid");
    assert_eq!(api.send("GET /a?fx=a", &[], ""), "400 /query/m/fx must be of type integer");
}

#[test]
fn negations_and_dependencies_apply() {
    let schema =
        json!({ "properties": { "a": { "not": { "const": 1 } } }, "dependentRequired": { "a": ["b"] } });
    let api = Api::with_body("3.1.0", &schema);
    assert_eq!(api.post(r#"{"a":2,"b":0}"#), "valid");
    assert_eq!(api.post(r#"{"a":1}"#), "400 /body/a is not allowed; /body/b is required");
}

#[test]
fn invalid_schema_is_named() {
    let error = Api::with_schemas("3.1.0", &json!({ "A": { "items": { "type": "text" } } })).err().unwrap();
    assert_eq!(error.pointer, "/components/schemas/A/items/type");
}

#[test]
fn recursive_schemas_overflow_no_stack() {
    let nested = |depth: usize, inner: &str| ["[".repeat(depth), inner.into(), "]".repeat(depth)].concat();
    let api = Api::with_body("3.1.0", &json!({ "type": "array", "items": to("A") }));
    assert_eq!(api.post(&nested(100, "")), "valid");
    assert_eq!(api.post(&nested(2, "1")), "400 /body/0/0 must be of type array");
    assert_eq!(api.post(&nested(100_000, "")), "400 /body must not be nested more than 100 deep");

    let cycle = json!({ "A": { "oneOf": [to("B")] }, "B": { "allOf": [to("A"), { "required": ["b"] }] } });
    let api = Api::with_schemas("3.0.3", &cycle).unwrap();
    assert_eq!((&*api.post(r#"{"b":1}"#), &api.post("{}")[..3]), ("valid", "400"));

    let mut chain = json!({ "A": to("0"), "5000": { "type": "null" } });
    for at in 0..5_000 {
        chain[at.to_string()] = json!({ "properties": { "a": to(&(at + 1).to_string()) } });
    }
    assert_eq!(Api::with_schemas("3.1.0", &chain).unwrap().post(r#"{"a":{}}"#), "valid");

    let mut tall = json!({ "A": to("0"), "45": { "type": "array", "items": to("A") } });
    for at in 0..45 {
        tall[at.to_string()] = json!({ "anyOf": [to(&(at + 1).to_string()), { "type": "null" }] });
    }
    assert_ne!(Api::with_schemas("3.1.0", &tall).unwrap().post(&nested(100, "1")), "valid");
}

#[test]
fn exponential_work_ends() {
    let mut doubling = json!({ "A": to("0"), "40": { "type": "null" } });
    for at in 0..40 {
        let next = to(&(at + 1).to_string());
        doubling[at.to_string()] = json!({ "oneOf": [next, next] });
    }
    assert!(Api::with_schemas("3.1.0", &doubling).err().unwrap().problem.contains("apply to one value"));

    let branch = |name: &str| json!({ "type": "object", "properties": { "a": to("A") }, "required": [name] });
    let api = Api::with_body("3.1.0", &json!({ "oneOf": [branch("a"), branch("b"), branch("c")] }));
    let body = [r#"{"a":"#.repeat(90), "1".into(), "}".repeat(90)].concat();
    assert!(api.post(&body).starts_with("400 /body"));
}

#[test]
fn unique_items_are_compared_by_value_in_long_arrays() {
    let api = Api::with_body("3.1.0", &json!({ "uniqueItems": true }));
    let close: Vec<_> = (0..40_000).map(|at| (u64::MAX - at).to_string()).collect();
    let close = format!("[{}]", close.join(","));
    assert_eq!(api.post(&close), "valid");
    assert!(matches!(api.verdict("POST /a", &JSON, &close, Effort::Short), Verdict::Undecided));
    assert_eq!(api.post(r#"[1,"1",[1],{"1":1},true,[[]],[[],[]]]"#), "valid");
    for equal in ["[1,1.0]", "[0,-0.0]", r#"[{"a":1,"b":[2]},{"b":[2],"a":1}]"#] {
        assert_eq!(api.post(equal), "400 /body must not have equal items");
    }
}

#[test]
fn each_operation_of_a_large_description_has_its_own_and_the_shared_schemas() {
    let path = |at: usize| {
        let own: Value = (at * 8_000..(at + 1) * 8_000).collect();
        let schema = json!({ "properties": { "own": { "enum": own }, "shared": to("A") } });
        let body = json!({ "content": { "application/json": { "schema": schema } } });
        (format!("/{at}"), json!({ "post": { "requestBody": body } }))
    };
    let schemas = json!({ "A": { "type": "array", "items": to("A") } });
    let api = Api::compile("3.1.0", &(0..7).map(path).collect(), &schemas).unwrap();
    for at in 0..7 {
        let post = |body: Value| api.send(&format!("POST /{at}"), &JSON, &body.to_string());
        assert_eq!(post(json!({ "own": at * 8_000, "shared": [[]] })), "valid");
        assert_eq!(
            post(json!({ "own": (at + 1) * 8_000, "shared": [1] })),
            "400 /body/own must be one of the allowed values; /body/shared/0 must be of type array"
        );
    }
}

#[test]
fn formats_have_the_spellings_of_common_libraries_unless_they_are_strict() {
    for (format, standard, common, invalid) in [
        (
            "date",
            "2024-02-29|2000-02-29",
            "2026-12-01T00:00:00",
            "2026-02-29|1900-02-29|2026-12-01T10:00:00Z|202ä-1",
        ),
        (
            "date-time",
            "2026-12-01t10:00:00.5z|2016-12-31T23:59:60Z",
            "2026-12-01T10:00:00.000000+0000|2026-12-01 10:00:00|2026-12-01T10:00+01:00[Europe/Paris]|2026-12-01",
            "tomorrow|2026-13-01T10:00:00|2026-12-01T|2026-12-01T10:00:00Zx|",
        ),
        ("time", "09:00:00-03:30", "09:00:00|09:00|09:00:00.5+01", "24:00:00|09:60|9|09:00:00.|09:00+25"),
        (
            "duration",
            "P1Y2M3DT4H5M6S|P2W",
            "PT1.5S|PT1H30S|-P1Y3D|PT-1S|1 day, 2:00:00|1.02:00:00|1h30m",
            "P|PT|P1DT|P1H|PT1S1H|5|soon",
        ),
        (
            "email",
            "a+b@c.example|\"a b\"@c.example|a@[127.0.0.1]",
            "a@münchen.example",
            "a|@b|a@|a b@c|a@b@c|a..b@c",
        ),
        ("uri", "urn:a", "https://a.example/ä?b[]=1", "/a|a.example|1:a|a:\n"),
        ("uuid", "123e4567-e89b-12d3-a456-426614174000", "123E4567E89B12D3A456426614174000", "123e4567"),
    ] {
        let mut api = Api::with_body("3.1.0", &json!({ "format": format }));
        for formats in [Formats::Lenient, Formats::Strict] {
            api.validator = Validator::new(&api.description, formats).unwrap();
            for (texts, is_valid) in
                [(standard, true), (common, formats == Formats::Lenient), (invalid, false)]
            {
                for text in texts.split('|') {
                    assert_eq!(api.post(&json!(text).to_string()) == "valid", is_valid, "{formats:?} {text}");
                }
            }
        }
    }
}

#[test]
fn lenient_formats_may_overlap_in_alternatives() {
    let api = Api::with_body("3.1.0", &json!({ "oneOf": [{ "format": "date" }, { "format": "date-time" }] }));
    assert_eq!(api.post(r#""2026-12-01""#), "valid");
    assert!(api.post(r#""today""#).starts_with("400"));
}

#[test]
fn nullable_applies_in_3_1() {
    let text = json!({ "type": "string", "nullable": true });
    assert_eq!(Api::with_body("3.1.0", &text).post("1"), "400 /body must be of type null or string");
    for schema in [json!({ "oneOf": [text, { "type": "null" }] }), text] {
        assert_eq!(Api::with_body("3.1.0", &schema).post("null"), "valid");
    }
}

#[test]
fn empty_object_passes_where_no_body_is_described() {
    let api = Api::compile("3.1.0", &json!({ "/a": { "post": {} } }), &json!({})).unwrap();
    assert_eq!(["{}", "{ }\n", "null"].map(|body| api.post(body)), ["valid"; 3]);
    for body in ["{}{}", "{", "0"] {
        assert!(api.post(body).starts_with("415"), "{body}");
    }
}

#[test]
fn children_inherit_the_discriminator_of_their_parent() {
    let either = json!({ "oneOf": [to("Cat"), to("Dog")] });
    for is_open in [true, false] {
        let child = |name: &str| {
            let own =
                json!({ "properties": { name: { "type": "integer" } }, "additionalProperties": is_open });
            json!({ "allOf": [to("Pet"), own] })
        };
        let discriminator = json!({ "propertyName": "kind", "mapping": { "cat": "Cat", "dog": "Dog" } });
        let parent = json!({ "discriminator": discriminator, "properties": { "name": {} }, "additionalProperties": is_open });
        let mut schemas = json!({ "Pet": parent, "Cat": child("lives"), "Dog": child("tricks") });
        for body in [to("Pet"), to("Cat"), either.clone()] {
            schemas["A"] = body;
            let api = Api::with_schemas("3.0.3", &schemas).unwrap();
            assert_eq!(api.post(r#"{"kind":"cat","name":"a","lives":9}"#), "valid");
            assert_eq!(api.post(r#"{"kind":"cat","admin":true}"#) == "valid", is_open);
        }
        let api = Api::with_schemas("3.0.3", &schemas).unwrap();
        assert_eq!(api.post(r#"{"kind":"cat","lives":"x"}"#), "400 /body/lives must be of type integer");

        schemas["Pet"]["discriminator"] = json!({ "propertyName": "kind" });
        assert_eq!(Api::with_schemas("3.0.3", &schemas).unwrap().post(r#"{"kind":"CAT"}"#), "valid");
        schemas["Pet"]["oneOf"] = either["oneOf"].clone();
        assert_eq!(Api::with_schemas("3.0.3", &schemas).unwrap().post(r#"{"kind":"Cat"}"#), "valid");
    }
}

#[test]
fn values_of_a_large_body_are_limited() {
    let api = Api::with_body("3.1.0", &json!({}));
    let values = "0,".repeat(4_000_000);
    assert_eq!(api.post(&format!("[{values}0]")), "400 /body must have at most 4000000 values");
    assert_eq!(api.post(&format!(r#""\"{values}""#)), "valid");
}

#[test]
fn keys_of_a_map_may_be_described_as_numbers() {
    let with_keys = |keys: Value| {
        let map = json!({ "propertyNames": to("Key"), "additionalProperties": { "type": "integer" } });
        Api::with_schemas("3.1.0", &json!({ "A": map, "Key": keys })).unwrap()
    };
    for keys in [json!({ "type": "integer", "enum": [1, 2] }), json!({ "enum": [1, "a"] })] {
        let api = with_keys(keys);
        assert_eq!(api.post(r#"{"1":5}"#), "valid");
        assert!(api.post(r#"{"1":"x"}"#).starts_with("400"));
        assert_eq!(api.validator.unchecked().len(), 1);
    }
    let api = with_keys(json!({ "type": "string", "enum": ["a"] }));
    assert_eq!(api.post(r#"{"a":5}"#), "valid");
    assert!(api.post(r#"{"1":5}"#).starts_with("400"));
}

#[test]
fn prices_are_multiples_of_a_cent() {
    let api = Api::with_body("3.1.0", &json!({ "type": "number", "multipleOf": 0.01 }));
    for price in ["0.07", "0.58", "2.34", "283.66", "1", "-19.99"] {
        assert_eq!(api.post(price), "valid", "{price}");
    }
    assert!(api.post("2.345").starts_with("400"));
}

#[test]
fn decimals_and_nested_unions_of_pydantic_pass() {
    let text = json!({ "type": "string", "pattern": r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$" });
    let decimal = Api::with_body("3.1.0", &json!({ "anyOf": [{ "type": "number" }, text] }));
    assert_eq!(decimal.post(r#""1E-7""#), "valid");

    let pet = |kind: &str, colour: &str| json!({ "properties": { "kind": { "const": kind }, "colour": { "const": colour } } });
    let cats = json!({
        "oneOf": [to("Black"), to("White")],
        "discriminator": { "propertyName": "colour", "mapping": { "black": "Black", "white": "White" } },
    });
    // Its mapping has the inner union itself in place of a reference.
    let pets = json!({
        "oneOf": [cats, to("Dog")],
        "discriminator": { "propertyName": "kind", "mapping": { "cat": cats, "dog": "Dog" } },
    });
    let schemas = json!({ "A": pets, "Black": pet("cat", "black"), "White": pet("cat", "white"), "Dog": pet("dog", "black") });
    let api = Api::with_schemas("3.1.0", &schemas).unwrap();
    assert_eq!(api.post(r#"{"kind":"cat","colour":"white"}"#), "valid");
    assert_eq!(api.post(r#"{"kind":"dog","colour":"black"}"#), "valid");
    assert!(api.post(r#"{"kind":"dog","colour":"white"}"#).starts_with("400"));
}

#[test]
fn times_in_a_query_pass_if_pydantic_reads_them() {
    let parameter = |format: &str| json!({ "name": format, "in": "query", "schema": { "type": "string", "format": format } });
    let paths = json!({ "/a": { "get": { "parameters": [parameter("date"), parameter("date-time")] } } });
    let api = Api::compile("3.1.0", &paths, &json!({})).unwrap();
    for (query, is_valid) in [
        ("date=2026-11-27T00:00:00.000Z", true),
        ("date=2026-11-27T10:00:00.000Z", false),
        ("date-time=2026-11-12T11:00:00%2B01:00", true),
        ("date-time=2026-11-12T11:00:00+01:00", false),
        ("date-time=2026-01-01+00:00:00+%2B0000+UTC", false),
    ] {
        assert_eq!(api.send(&format!("GET /a?{query}"), &[], "") == "valid", is_valid, "{query}");
    }
}
