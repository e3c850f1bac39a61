//! Arbitrary tokens, key sets, lists and request targets never cause a panic, and no token without a valid signature
//! is accepted.
#![cfg_attr(not(test), no_main)]

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_policy::document::load_with_files;
use graticule_node_policy::gate::{issuer, prepare_with_rule, rewritten_target, verify_token};
use graticule_node_policy::policy::{Content, Gate, KeySet};
use graticule_node_reader::source::Source;
use http::uri::PathAndQuery;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte selects what the rest is.
pub(crate) fn fuzz(input: &[u8]) {
    match input {
        [b't', parts @ ..] => token(parts),
        [b'k', json @ ..] => key_set(json),
        [b'l', list @ ..] => drop(load(list)),
        [b'/', ..] => target(input),
        _ => {}
    }
}

/// Verifies the input as it is, and with each of its lines encoded as one part.
fn token(input: &[u8]) {
    let parts: Vec<_> = input.split(|byte| *byte == b'\n').map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
    for token in [input, parts.join(".").as_bytes()] {
        assert!(verify_token(&GATE, token, None, |_| None).is_err());
    }
}

fn key_set(json: &[u8]) {
    let _ = issuer::key_set_url("https://login.example", json);
    let Ok(keys) = KeySet::parse(json) else { return };
    for algorithm in ["RS256", "PS512", "ES256", "ES384", "EdDSA"] {
        let _ = keys.verify(algorithm, None, b"message", &URL_SAFE_NO_PAD.encode([7; 64]));
    }
}

/// A rewritten target stays under the new prefix.
fn target(input: &[u8]) {
    let Ok(target) = PathAndQuery::try_from(input) else { return };
    let Ok(path) = path::read(target.path()) else { return };
    let mut headers = Headers::new();
    let query = target.query().unwrap_or_default();
    let content = Content { method: &http::Method::GET, path: &path.path, query, headers: &headers };
    let Some(routes) = GATE.unambiguous_request(&content, &path.alternatives) else { return };
    if let Some(rule) = GATE.rule(&routes) {
        let mut sent = target.clone();
        let mut authority = http::uri::Authority::from_static("a.example");
        prepare_with_rule(GATE.route(routes.exact), rule, &mut authority, &mut sent, &mut headers);
        assert_eq!(path::read(sent.path()).unwrap().path, path.path.replacen("/c/d", "/v3", 1));
    }
    let rewritten = rewritten_target(GATE.route(routes.exact), &target);
    assert_eq!(rewritten.is_some(), format!("{}/", path.path).starts_with("/a/b/"));
    if let Some(rewritten) = rewritten {
        assert_eq!(path::read(rewritten.path()).unwrap().path, path.path.replacen("/a/b", "/v2", 1));
    }
}

fn load(list: &[u8]) -> Option<Arc<Gate>> {
    let files = [("list.txt", list), ("keys.json", KEYS.as_bytes())];
    let files =
        BTreeMap::from(files.map(|(path, contents)| (path.to_owned(), Bytes::copy_from_slice(contents))));
    let loaded =
        load_with_files(&Source::new("fleet.toml", FLEET), &[Source::new("a.toml", TENANT)], Arc::new(files));
    loaded.ok()?.policy.tenants[0].gate.clone()
}

static GATE: LazyLock<Arc<Gate>> = LazyLock::new(|| load(b"").unwrap());

const FLEET: &str = "version = 1\nmesh = 'm'\nregions.de = { country = 'DE', latitude = 50, longitude = 8 }";
const TENANT: &str = "version = 1\nid = 'a'\nmatch = [{ host = 'a.example' }]\nresidency.allow = ['any']
pools.de.backends = ['127.0.0.1:1']\naccess = 'consumers'\nnetworks.deny = ['file:list.txt']
consumers.staff = { issuer = 'i', audience = ['a'], claims.realm.roles = 'r', jwks = 'file:keys.json' }
route = [{ path_prefix = '/a/b', rewrite = '/v2' }]
content = [{ path_prefix = '/c/d', query = { name = 'v', value = '3' }, rewrite = '/v3', pool = 'default' }]";
const KEYS: &str =
    r#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
