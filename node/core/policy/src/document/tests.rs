//! Tests of whole sets of documents: all errors are reported together, and no input causes a panic.

use insta::assert_snapshot;
use proptest::prelude::*;

use super::testing::{FLEET, errors, fleet_source, loaded, shown, tenant};
use super::*;

#[test]
fn errors_in_all_documents_are_reported_together() {
    let fleet = Source::new(
        "fleet.toml",
        FLEET.replace("country = \"CH\"", "country = \"Suisse\"").replace("mesh", "mehs"),
    );
    let tenants = [
        tenant("a", "allow = [\"set:EUU\"]"),
        Source::new("tenants/b.toml", "version = 1\nid = \"b\"\nmatch = [{ host = \"a.example\" }]\n"),
    ];
    // Line 1 of the fleet is empty; `mesh` is in line 3, `ch` in line 6 with its country behind `ch = {
    // country = `.
    assert_snapshot!(shown(&load(&fleet, &tenants).unwrap_err()), @r#"
    fleet.toml:1:1: error: missing key `mesh`
      help: add `mesh = "example"`
    fleet.toml:3:1: error: unknown key `mehs`
      help: did you mean `mesh`?
    fleet.toml:6:18: error: `Suisse` is no country code: expected two capital letters (ISO 3166-1), such as `DE`
    tenants/a.toml:6:10: error: unknown set `EUU`
      help: did you mean `EU`?
    tenants/b.toml:1:1: error: missing key `residency`
      help: add `residency = { allow = ["set:EU"] }`
    tenants/b.toml:1:1: error: missing key `pools`
      help: add `pools = { eu-central = { backends = ["127.0.0.1:9001"] } }`
    tenants/b.toml:3:19: error: tenant `b` claims host `a.example`, which tenant `a` claims already
      help: the first claim is tenants/a.toml:4:8; give one of them another host, path_prefix or header value
    "#);
}

#[test]
fn syntax_errors_are_reported_together_with_errors_in_the_rest() {
    let text = "version = \nid = \"a\nmatch = [{ host = \"a.example\" }]\nresidency = { allow = [\"EU\"] }\nallow = 1\n";
    let found = errors(&[Source::new("a.toml", text)]);
    let places: Vec<&str> =
        found.lines().filter_map(|line| line.split_once(": error").map(|(at, _)| at)).collect();
    // The value of line 1, the open string of line 2, the place in line 4, the key in line 5.
    assert_eq!(places, ["a.toml:1:11", "a.toml:2:8", "a.toml:4:24", "a.toml:5:1"], "{found}");
}

#[test]
fn names_are_not_checked_against_a_fleet_document_with_syntax_errors() {
    let fleet = Source::new("fleet.toml", FLEET.replace("[sets]", "[sets"));
    let found = shown(&load(&fleet, &[tenant("a", "allow = [\"set:EU\"]")]).unwrap_err());
    assert!(!found.contains("tenants/a.toml"), "{found}");
}

#[test]
fn document_can_be_checked_by_itself() {
    let source = tenant("a", "allow = [\"set:EUU\"]");
    assert!(check_tenant(&source, None).0.is_some());
    let fleet = check_fleet(&fleet_source()).0;
    let (document, found) = check_tenant(&source, fleet.as_deref());
    assert!(document.is_none());
    assert!(shown(&found).contains("unknown set `EUU`"));
}

#[test]
fn encoding_line_endings_and_number_format_do_not_change_the_digest() {
    let source = tenant("a", "allow = [\"any\"]");
    let plain = String::from_utf8(source.text.clone()).unwrap();
    let digest = |text: Vec<u8>| {
        let (document, diagnostics) = check_tenant(&Source::new("tenants/a.toml", text), None);
        document.unwrap_or_else(|| panic!("{}", shown(&diagnostics))).digest()
    };
    let expected = digest(source.text);
    let marked = format!("\u{feff}{plain}");
    for text in [
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        plain.replace('\n', "\r\n").into_bytes(),
        plain.replace("version = 1", "version = 1.0").into_bytes(),
        plain.replace("version = 1", "version = 1e0").into_bytes(),
    ] {
        assert_eq!(digest(text), expected);
    }
}

#[test]
fn hostile_document_has_a_limited_number_of_diagnostics() {
    let keys: Vec<String> = (0..50_000).map(|at| format!("k{at}=1\n")).collect();
    let found = load(&fleet_source(), &[Source::new("a.toml", keys.concat())]).unwrap_err();
    assert_eq!(found.len(), 1_001);
    assert!(found[1_000].message.contains("more than 1000 diagnostics"));
}

#[test]
fn document_cannot_send_escape_sequences_to_the_terminal() {
    let found = errors(&[Source::new("a.toml", "\"\\u001b[31m\" = 1\n")]);
    assert!(!found.contains('\u{1b}'), "{found:?}");
}

#[test]
fn ten_thousand_tenants_load() {
    let tenants: Vec<Source> = (0..10_000).map(|at| tenant(&format!("t{at}"), "allow = [\"any\"]")).collect();
    assert_eq!(loaded(&tenants).policy.tenants.len(), 10_000);
}

/// Returns valid documents, for [`mutated`] to change.
fn originals() -> Vec<String> {
    let mut texts: Vec<String> = starter::files().into_iter().map(|(_, text)| text).collect();
    texts.push(FLEET.to_owned());
    texts
}

/// Generates one of the originals with parts removed, repeated or replaced.
fn mutated() -> impl Strategy<Value = Vec<u8>> {
    let change = (
        any::<prop::sample::Index>(),
        any::<prop::sample::Index>(),
        prop::option::of("[\\[\\]{}=.,\"'# \na0-]{0,6}"),
    );
    (prop::sample::select(originals()), prop::collection::vec(change, 1..6)).prop_map(|(text, changes)| {
        let mut bytes = text.into_bytes();
        for (from, length, replacement) in changes {
            let from = from.index(bytes.len().max(1)).min(bytes.len());
            let to = (from + length.index(24)).min(bytes.len());
            let part: Vec<u8> = bytes[from..to].to_vec();
            let new = replacement.map_or_else(|| part.repeat(2), String::into_bytes);
            bytes.splice(from..to, new);
        }
        bytes
    })
}

/// Checks that every diagnostic has a location that exists in the text.
fn check_places(text: &[u8], found: &[Diagnostic]) {
    let lines = text.split(|byte| *byte == b'\n').count() as u32;
    for diagnostic in found {
        let last = diagnostic.message.contains("diagnostics; the rest");
        assert!(last || diagnostic.line <= lines, "{diagnostic}");
        assert!((diagnostic.line == 0) == (diagnostic.column == 0), "{diagnostic}");
        assert!(!diagnostic.message.is_empty());
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_checked(text in prop::collection::vec(any::<u8>(), 0..400)) {
        let source = Source::new("x.toml", text);
        let (document, found) = check_fleet(&source);
        prop_assert!(document.is_none());
        check_places(&source.text, &found);
        let (document, found) = check_tenant(&source, None);
        prop_assert!(document.is_none());
        check_places(&source.text, &found);
    }

    #[test]
    fn mutated_documents_are_valid_or_have_errors(text in mutated()) {
        let source = Source::new("x.toml", text);
        let (document, found) = check_fleet(&source);
        prop_assert_eq!(document.is_none(), found.iter().any(Diagnostic::is_error));
        check_places(&source.text, &found);
        let (document, found) = check_tenant(&source, None);
        prop_assert_eq!(document.is_none(), found.iter().any(Diagnostic::is_error));
        check_places(&source.text, &found);
    }

    #[test]
    fn reload_never_loses_a_tenant_whose_file_exists(text in mutated()) {
        let before = loaded(&[tenant("a", "allow = [\"any\"]"), tenant("b", "allow = [\"any\"]")]);
        let changed = Source::new("tenants/a.toml", text);
        let tenants = [changed, tenant("b", "allow = [\"any\"]")];
        let after =
            load_or_keep_previous(Some(&before.documents), &fleet_source(), &tenants, &mut DocumentCache::default());
        let policy = after.loaded.unwrap().policy;
        prop_assert!(policy.tenant_by_id(&"b".parse().unwrap()).is_some());
        let reported = after.kept.len() + after.absent.len();
        prop_assert_eq!(policy.tenants.len() + after.absent.len() >= 2, true);
        prop_assert_eq!(reported > 0, after.diagnostics.iter().any(Diagnostic::is_error));
    }
}
