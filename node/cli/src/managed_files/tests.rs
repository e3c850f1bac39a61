//! Tests which files of managed tenants count as exported, and which of their tenants can be restored.

use graticule_node_editing::unmanaged;
use serde_json::json;

use super::*;
use crate::published::testing::Directory;

const PATH: &str = "tenants/beta.toml";

/// Returns a text as the tenant API writes it.
fn managed(version: u64, allowed: &str) -> String {
    let document = json!({ "plan": "free", "residency": { "allow": [allowed] } });
    to_toml("beta", version, document.as_object().unwrap())
}

fn successor(version: u64) -> String {
    with_life(&managed(version, "any"), &"2".parse().unwrap())
}

/// Judges a file in a fleet that keeps these versions, the newest first. `exported` is its text in the base.
fn judge(file: &str, kept: &[(u64, Option<String>)], exported: Option<&str>) -> Option<(bool, Presence)> {
    let mut published = Directory::new().found();
    let base = exported.map(|text| {
        let mut earlier = published.clone();
        earlier.set(PATH, Some(text));
        ExportBase::of(&earlier)
    });
    if let Some((_, text)) = kept.first() {
        published.set(PATH, text.as_deref());
    }
    let kept = kept.iter().cloned().map(|(version, text)| DocumentText {
        version,
        text,
        signer: String::new(),
        change: None,
        accepted_ms: None,
        note: String::new(),
    });
    let evidence =
        Evidence { published: &published, base: base.as_ref(), path: &PATH.parse().unwrap(), text: file };
    let kept: Vec<_> = kept.filter(|_| evidence.needs_kept_texts()).collect();
    let ManagedFile { is_exported, tenant, .. } = evidence.judge(&kept);
    (!evidence.is_in_force()).then_some((is_exported, tenant))
}

#[test]
fn outdated_export_is_recognised_with_and_without_its_base_and_with_any_line_ends() {
    let exported = managed(1, "any");
    let kept = [(3, Some(managed(3, "set:EU"))), (1, Some(exported.clone()))];
    for file in [exported.clone(), exported.replace('\n', "\r\n"), exported.trim_end().to_owned()] {
        // The history may have forgotten the version.
        for kept in [&kept[..], &kept[..1]] {
            assert_eq!(judge(&file, kept, None), Some((true, Presence::Existing)), "{file}");
        }
        assert_eq!(judge(&file, &kept, Some(&exported)), Some((true, Presence::Existing)));
        assert_eq!(judge(&file, &kept[1..], None), None);
    }
}

#[test]
fn written_and_edited_files_are_no_exports_even_if_an_earlier_version_said_the_same() {
    let exported = managed(3, "any");
    let kept = [(3, Some(exported.clone())), (1, Some(managed(1, "set:EU")))];
    for file in [managed(3, "set:EU"), managed(4, "set:EU"), unmanaged(&managed(1, "set:EU")).to_owned()] {
        for base in [None, Some(&*exported)] {
            assert_eq!(judge(&file, &kept, base), Some((false, Presence::Existing)), "{file}");
        }
    }
    assert_eq!(judge(unmanaged(&exported), &kept, None), None, "it is in force");
}

#[test]
fn edit_of_a_forgotten_version_shows_in_the_base_or_in_the_layout() {
    let kept = [(301, Some(managed(301, "any")))];
    let written = Some((false, Presence::Existing));
    assert_eq!(judge(&managed(1, "set:EU"), &kept, Some(&managed(1, "any"))), written);
    assert_eq!(judge(&managed(1, "any").replace("plan =", "suspended = true\nplan ="), &kept, None), written);
}

#[test]
fn only_a_life_whose_texts_were_not_erased_is_missing() {
    let file = managed(1, "any");
    let presence = |kept: &[_]| judge(&file, kept, Some(&file)).unwrap().1;
    let first = (1, Some(file.clone()));
    assert_eq!(presence(&[]), Presence::Missing);
    assert_eq!(presence(&[(3, None), first.clone()]), Presence::Missing);
    assert_eq!(presence(&[(7, None), (5, Some(successor(5))), (3, None), first]), Presence::Missing);
    assert_eq!(presence(&[(5, None)]), Presence::Erased);
    assert_eq!(presence(&[(9, None), (7, Some(successor(7)))]), Presence::Erased);
    assert_eq!(presence(&[(7, Some(successor(7)))]), Presence::Existing);
}

#[test]
fn file_of_a_tenant_that_the_fleet_never_had_is_exported_only_according_to_a_base() {
    assert_eq!(judge(&managed(1, "any"), &[], None), Some((false, Presence::Missing)));
}

#[test]
fn restored_text_stays_managed_and_names_its_life() {
    for (exported, life) in [(managed(1, "any"), "first"), (successor(5), "2")] {
        let text = restored_text(&exported.replace('\n', "\r\n"));
        assert!(is_managed(text.as_bytes()) && has_same_keys(&text, &exported) && !text.contains('\r'));
        assert_eq!(written_life(&text).unwrap().to_string(), life);
    }
}
