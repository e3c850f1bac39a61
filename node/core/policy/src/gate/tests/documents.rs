//! Tests the errors in request policies, and the files that they name.

use super::*;
use crate::document::testing::Example;
use crate::policy::NetworkDenial;

#[rustfmt::skip]
const MISTAKES: &[(&str, &str)] = &[
    ("consumers.x = { keys = [] }", "1:1: error: there are consumers, but the tenant has no `access`"),
    ("access = 'anyon'", "did you mean `anyone`?"),
    ("access = false", "expected \"anyone\", \"consumers\", or a table"),
    ("access = { consumers = [] }\nconsumers.app.keys = []", "expected at least one item"),
    ("access = { GET = 'anyone' }", "1:10: error: there is no rule for the other methods"),
    ("access = { get = 'anyone', '*' = 'anyone' }", "expected one method in capitals"),
    ("access = { scopes = ['a b'] }\nconsumers.app.keys = []", "one scope without spaces"),
    ("consumers.x = { keys = [], issuer = 'https://a' }", "`issuer` does not apply to a consumer with `keys`"),
    ("consumers.x = { issuer = 'https://a' }", "missing key `audience`"),
    ("consumers.x = { issuer = 'https://a', audience = [] }", "expected at least one item"),
    ("consumers.x = { issuer = 'http://a', audience = ['a'] }", "1:26: error: expected a URL that begins with `https://`"),
    ("consumers.x = { issuer = 'a', audience = ['a'], jwks = 'http://a' }", "begins with `https://`"),
    ("consumers.x = { issuer = 'a', audience = ['a'], jwks = 'file:big.html' }", "the key set has more than"),
    ("consumers.x = { issuer = 'a', audience = ['a'], jwks = 'file:list.txt' }", "list.txt:1:1: error: expected a JSON Web"),
    ("consumers.x = { keys = ['secret'] }", "1:25: error: expected the SHA-256 digest of a key"),
    ("consumers.x = { keys = 'secret' }", "1:24: error: expected a list of digests"),
    ("consumers.x.keys = ['e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  -']", "digest of an empty key"),
    ("route = [{ path_prefix = '/a', respond.redirect = '/b' }, { path_prefix = '/b', respond.redirect = '/a' }]", "without end"),
    ("route = [{ path_prefix = '/a', rewrite = '/b/$1' }]", "there are no patterns"),
    ("consumers.x = { keys = ['file:list.txt'] }", "list.txt:2:1: error: expected the SHA-256 digest"),
    ("consumers = { x.keys = ['$app-key'], y.keys = ['$app-key'] }", "`x` and `y` have the same key"),
    ("consumers.App = { keys = [] }", "`App` is not a consumer name"),
    ("networks.deny = ['0.0.0.0/0', '::/0']", "these networks deny every client"),
    ("networks = { allow = ['10.1.0.0/16'], deny = ['10.0.0.0/8'] }", "these networks deny every client"),
    ("networks.allow = []", "these networks deny every client"),
    ("networks.deny = ['file:list.txt']", "list.txt:3:3: error: expected an address or a network"),
    ("networks.deny = ['file:none.txt']", "1:18: error: `none.txt` cannot be read"),
    ("networks.deny = ['file:../list.txt']", "without `..`"),
    ("networks.deny = ['list.txt']", "for a file, write `file:PATH`"),
    ("cors = { origins = ['*'], credentials = true }", "1:21: error: `*` with `credentials`"),
    ("cors.origins = ['https://a.example/']", "an origin has no path"),
    ("cors.origins = ['null']", "the origin `null` cannot be permitted"),
    ("cors.origins = ['a.example']", "expected an origin with its scheme"),
    ("headers.request.Connection = 'close'", "`connection` cannot be changed"),
    ("headers.response.content-length = false", "cannot be changed"),
    ("headers.request.host = 'a'", "cannot be changed"),
    ("headers.request.via = false", "cannot be changed"),
    ("headers.request.x_forwarded_for = 'a'", "cannot be changed"),
    ("headers.request.x-graticule-consumer = 'a'", "cannot be changed"),
    ("headers.request.a = \"b\\r\\nc: d\"", "on one line"),
    ("headers.request = { a = 'x', A = 'y' }", "`a` is written twice"),
    ("headers.request.a = 1", "write \"1\""),
    ("route = [{ path_prefix = '/a', respond = { redirect = '/a/b' } }]", "is redirected again, without end"),
    ("respond = { redirect = 'https://a.example/x' }", "is redirected again, without end"),
    ("route = [{ path_prefix = '/a', respond = { redirect = '//b.example' } }]", "expected a path such as"),
    ("respond = { status = 503, file = 'big.html' }", "the limit for a page is 65536"),
    ("respond = { status = 200, file = 'certificates/node.key' }", "one of the extensions"),
    ("respond = { status = 302 }", "a redirect needs a target"),
    ("respond = { body = 'x' }", "missing key `status`"),
    ("route = [{ path_prefix = '/a', respond = { status = 503 }, rewrite = '/b' }]", "`respond` and `rewrite` in one route"),
    ("route = [{ path_prefix = '/a', rewrite = '/b/../c' }]", "expected a path such as `/v2/orders`"),
    ("rewrite = '/b'", "unknown key `rewrite`"),
    ("redirect_host = 'b.example'", "1:17: error: no `[[match]]` claims exactly the host `b.example`"),
    ("ask = { pool = 'auth', path = '/' }", "unknown pool `auth`"),
    ("ask = { pool = 'auth', path = '/' }\nnamed_pools.auth.de.backends = ['10.0.0.2:80']", "there is no pool `auth` in `ch`"),
    ("error_pages.200 = 'a.html'", "expected a status from 400 to 599"),
];

#[test]
fn mistakes_are_reported_with_their_place_and_without_keys() {
    let files =
        [("list.txt", &b"# a comment\n192.0.2.1\n  10.0.0.0/33\n"[..]), ("big.html", &vec![b'x'; 300_000])];
    let is_missed = |(wrong, expected): &&(&str, &str)| {
        let errors = load(wrong, &files).err().unwrap_or_default();
        !errors.contains(expected) || !errors.contains("tenants/a.toml:1:") || errors.contains("secret")
    };
    let missed: Vec<_> =
        MISTAKES.iter().filter(is_missed).map(|(wrong, _)| (wrong, load(wrong, &files).err())).collect();
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn what_a_deleted_consumer_leaves_behind_loads_but_is_a_hazard() {
    for (policies, expected) in [
        ("access = { consumers = ['ap'] }\nconsumers.app.keys = []", "unknown consumer `ap`"),
        ("access = 'consumers'\nconsumers.x = { scopes = [] }", "this consumer has no credentials"),
        ("budgets.a = { rate = '1/s', per = 'consumer' }", "this budget needs consumers"),
        (
            "access = 'consumers'\nbudgets.a = { rate = '1/s', consumer = 'y' }\nconsumers.x.keys = []",
            "unknown consumer `y`",
        ),
    ] {
        let warnings = load(policies, &[]).unwrap().warnings;
        let is_reported = warnings.iter().any(|found| found.is_hazard() && found.message.contains(expected));
        assert!(is_reported, "{policies}: {}", shown(&warnings));
    }
}

/// A directory from which all files were deleted.
#[derive(Debug)]
struct Deleted;

impl crate::document::FileReader for Deleted {
    fn read(&self, _: &str, _: usize) -> Result<Bytes, crate::document::FileError> {
        Err(crate::document::FileError::Missing)
    }

    fn is_deleted(&self, _: &str) -> bool {
        true
    }
}

#[test]
fn deleted_file_admits_nobody_if_it_has_credentials_and_is_an_error_otherwise() {
    let load = |policies: &str| {
        let mut source = tenant("a", "allow = ['any']");
        source.text = format!("{policies}\n{}", String::from_utf8_lossy(&source.text)).into();
        load_with_files(&fleet_source(), &[source], Arc::new(Deleted))
    };
    let inline = crate::document::testing::key_digest("inline");
    let loaded = load(&format!(
        "access = 'consumers'\nconsumers.app.keys = ['{inline}', 'file:keys']\nconsumers.team.users = ['file:users']
        consumers.device.ca = 'ca.pem'\nconsumers.staff = {{ issuer = 'a', audience = ['a'], jwks = 'file:jwks' }}"
    ))
    .unwrap();
    assert_eq!(shown(&loaded.warnings).matches("does not exist, so it admits nobody").count(), 4);
    let consumers = &loaded.policy.tenants[0].gate.as_ref().unwrap().consumers;
    assert_eq!((consumers.keys().count(), consumers.with_key(b"inline")), (1, Some(0)));
    assert!(consumers.with_certificates().next().unwrap().1.authorities.is_empty());
    assert!(load("networks.deny = ['file:threats']").is_err());
}

#[test]
fn list_is_read_as_people_save_it() {
    let text = "# threats\n\n 198.51.100.0/24 ; SBL1\n192.0.2.77/24\t# host bits\n";
    let utf16: Vec<u8> =
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let saved = [
        text.to_owned(),
        format!("\u{feff}{text}"),
        text.replace('\n', "\r\n"),
        text.replace('\n', "\r"),
        text.trim().to_owned(),
        text.replacen('\n', "\r", 3),
    ];
    for contents in saved.map(String::into_bytes).into_iter().chain([utf16]) {
        let gate = gate_with_files(
            "networks.deny = ['file:lists/threats.txt']",
            &[("lists/threats.txt", &contents)],
        );
        let checked =
            gate.general.networks[0].table.check("192.0.2.1".parse().ok(), crate::policy::FeedLists::NONE);
        assert_eq!(checked, Err(NetworkDenial::Denied { file: Some("lists/threats.txt"), line: 4 }));
    }
}

#[test]
fn list_has_at_most_a_million_entries() {
    let load =
        |entries| load("networks.deny = ['file:a.txt']", &[("a.txt", "::1\n".repeat(entries).as_bytes())]);
    assert!(load(1_000_001).unwrap_err().contains("a.txt:1000001:1: error: more than 1000000 entries"));
}

#[test]
fn digest_covers_files_but_not_layout() {
    let digest = |policies: &str, list: &[u8]| load(policies, &[("a.txt", list)]).unwrap().policy.digest;
    let written = digest("networks.deny = ['file:a.txt', '::1']", b"::2");
    assert_eq!(written, digest("networks = { deny = [\"::1\", 'file:a.txt'] } # the same", b"::2"));
    assert_ne!(written, digest("networks.deny = ['file:a.txt', '::1']", b"::3"));
    assert!(load("", &[]).unwrap().policy.tenants[0].gate.is_none());
}

#[test]
fn rewrite_into_a_protected_route_is_a_warning() {
    let warnings = |target: &str| {
        let routes = format!(
            "{{ path_prefix = '/admin', access = 'consumers' }}, {{ path_prefix = '/a', rewrite = '{target}' }}"
        );
        shown(&load(&format!("{CONSUMERS}access = 'anyone'\nroute = [{routes}]"), &[]).unwrap().warnings)
    };
    assert!(warnings("/").contains("`/a/admin` reaches the same backend path as `/admin`"));
    assert!(warnings("/admin/x").contains("as `/admin/x`, but without `access`"));
    assert!(warnings("/Admin").contains("as `/Admin`, but without `access`"));
    assert_eq!(warnings("/v2"), "");
}

#[test]
fn valid_documents_load_with_the_expected_warnings() {
    let route = |prefix: &str, tables: &str| format!("{{ path_prefix = '{prefix}', {tables} }}");
    let routes = |one: String, other: String| format!("route = [{one}, {other}]");
    for (policies, expected) in [
        (
            routes(route("/a", "access = 'consumers'"), route("/a/b", "access = 'anyone', rewrite = '/a'")),
            "backend path as `/a`",
        ),
        (routes(route("/a", "respond.status = 403"), route("/b", "rewrite = '/'")), "backend path as `/a`"),
        (
            routes(route("/a", "access = 'consumers', rewrite = '/c'"), route("/b", "rewrite = '/c'")),
            "backend path as `/a`",
        ),
        (routes(route("/a", "access = 'consumers'"), route("/a/b", "rewrite = '/a'")), ""),
        (routes(route("/a", "ask = false"), route("/b", "rewrite = '/a'")), ""),
        (routes(route("/", "respond.redirect = '/app'"), route("/app", "respond = false")), ""),
        ("networks.allow = ['file:empty.txt']".to_owned(), "deny every client"),
        ("networks.deny = ['127.0.0.77/8']".to_owned(), "stands for all of `127.0.0.0/8`"),
    ] {
        let warnings = shown(
            &load(&format!("{CONSUMERS}access = 'anyone'\n{policies}"), &[("empty.txt", b"")])
                .unwrap()
                .warnings,
        );
        assert!(
            warnings.contains(expected) && warnings.is_empty() == expected.is_empty(),
            "{policies}: {warnings}"
        );
    }
    assert!(load("networks.deny = ['file:a.txt']", &[("a.txt", b"::1;::2")]).is_err());
}

#[test]
fn mistake_is_a_hazard_only_if_it_lets_clients_in() {
    let rule = |keys: &str| format!("content = [{{ {keys} }}]");
    let cors =
        |credentials: bool| format!("cors = {{ origins = ['https://**'], credentials = {credentials} }}");
    for (keys, is_hazard) in [
        ("networks.allow = ['192.0.2.1/8']".to_owned(), true),
        ("respond = { status = 503, except = ['192.0.2.1/8'] }".to_owned(), true),
        ("networks.deny = ['192.0.2.1/8']".to_owned(), false),
        ("route = [{ path_prefix = '/admin/*', respond.status = 403 }]".to_owned(), true),
        ("route = [{ path_prefix = '/admin/%2A', respond.status = 403 }]".to_owned(), false),
        (rule("path = '/admin/*', respond.status = 403"), true),
        ("headers.request.'x-internal-*' = false".to_owned(), true),
        (rule("path_regex = '~* [.]php$', respond.status = 403"), true),
        (rule("path_regex = '^admin', networks.allow = ['192.0.2.1'], pool = 'default'"), true),
        (rule("path_regex = '^admin', pool = 'default'"), false),
        (rule("path_regex = ';jsessionid', respond.status = 403"), false),
        (cors(true), true),
        (cors(false), false),
        (format!("route = [{{ path_prefix = '/a', {} }}]", cors(true)), true),
        (rule(&format!("path_prefix = '/a', pool = 'default', {}", cors(true))), false),
    ] {
        let found = Example::new(&keys).loaded().warnings;
        let hazards = found.iter().filter(|found| found.is_hazard()).count();
        assert_eq!(hazards, usize::from(is_hazard), "{keys}: {}", shown(&found));
    }
}
