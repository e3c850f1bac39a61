//! The repairs and obstacles for three pods.

use serde_json::json;

use super::*;
use crate::bootstrap::obstacle::check_replaceable;
use crate::bootstrap::settings::InvalidSettings;

fn settings() -> Settings {
    let written = json!({
        "namespace": "edge", "mesh": "m", "adminPort": 9901, "meshSecret": "s", "configMaps": {}, "root": [],
        "cluster": {"name": "n", "region": "eu", "replicas": 3, "location": {}},
        "plans": {}, "signer": {}, "fleet": {}, "invited": [], "controllerName": "ours",
    });
    serde_json::from_value(written).unwrap()
}

fn record() -> Record {
    Record { claims: ["old".to_owned()].into(), ..Record::default() }
}

/// Returns one pod for each letter: a `v`oter with its disk, one that has `c`opied the history to a new volume, an `e`mpty
/// new volume, an `u`nmounted old one, and a `s`ilent pod.
fn pods(letters: &str) -> Vec<Pod> {
    let pod = |(number, letter): (usize, char)| {
        let voters = ["n-0", "n-1", "n-2"].map(str::to_owned).into();
        let history = match letter {
            'v' | 'c' => {
                Some(History { index: 9, voters, has_vote: Some(letter == 'v'), ..History::default() })
            }
            'e' | 'u' => Some(History::default()),
            _ => None,
        };
        let claim = if matches!(letter, 'c' | 'e') { "new" } else { "old" };
        Pod { name: format!("n-{number}"), claim: Some(claim.to_owned()), history }
    };
    letters.chars().enumerate().map(pod).collect()
}

#[test]
fn history_is_repaired_only_if_its_copies_are_provably_lost() {
    for (letters, expected) in [
        ("eee", Ok(Repair::Begin("n-0"))),
        ("cvc", Ok(Repair::Recover("n-1"))),
        ("eev", Ok(Repair::Recover("n-2"))),
        ("ccc", Ok(Repair::Recover("n-0"))),
        ("vvv", Err(Obstacle::VotersRemain)),
        ("vvc", Err(Obstacle::VotersRemain)),
        ("ees", Err(Obstacle::Silent("n-2".to_owned()))),
        ("eees", Err(Obstacle::Silent("n-3".to_owned()))),
        ("vcs", Err(Obstacle::Silent("n-2".to_owned()))),
        ("eue", Err(Obstacle::SameVolume("n-1".to_owned()))),
        ("vcu", Err(Obstacle::SameVolume("n-2".to_owned()))),
    ] {
        assert_eq!(decide(&settings(), &record(), &pods(letters)), expected, "{letters}");
    }
}

#[test]
fn kept_claim_is_reported_at_once_only_if_all_pods_are_empty() {
    assert_eq!(kept_claim(&settings(), &pods("eees")), Some(Obstacle::Silent("n-3".to_owned())));
    for letters in ["eee", "ees", "eess", "vvvs", "eeev"] {
        assert_eq!(kept_claim(&settings(), &pods(letters)), None, "{letters}");
    }
}

#[test]
fn newest_copy_is_continued_unless_the_histories_differ() {
    let mut pods = pods("vcc");
    pods[2].history.as_mut().unwrap().index = 10;
    assert_eq!(decide(&settings(), &record(), &pods), Ok(Repair::Recover("n-2")));
    pods[2].history.as_mut().unwrap().id = "other".to_owned();
    assert_eq!(decide(&settings(), &record(), &pods), Err(Obstacle::Conflict));
}

#[test]
fn history_that_another_member_may_have_is_left_alone() {
    let shared = Record { other_member: Some("us".to_owned()), ..record() };
    for letters in ["eee", "vcc"] {
        assert_eq!(decide(&settings(), &shared, &pods(letters)), Err(Obstacle::OtherMember("us".to_owned())));
    }
    assert_eq!(decide(&settings(), &record(), &pods("cc")), Err(Obstacle::OtherMember("n-2".to_owned())));
}

#[test]
fn tenants_of_others_are_restored_or_recovered_but_never_dropped() {
    let mixed = Record { irreplaceable: Some("tenants/a.toml".to_owned()), ..record() };
    let (empty, copied) = (pods("eee"), pods("vcc"));
    assert_eq!(
        decide(&settings(), &mixed, &empty),
        Err(Obstacle::Irreplaceable("tenants/a.toml".to_owned()))
    );
    assert_eq!(decide(&settings(), &mixed, &copied), Ok(Repair::Recover("n-0")));
    let archived = Settings { has_archive: true, ..settings() };
    assert_eq!(decide(&archived, &mixed, &empty), Ok(Repair::Restore("n-0")));
    let waiting = Settings { await_restore: true, ..archived };
    assert_eq!(decide(&waiting, &record(), &empty), Err(Obstacle::AwaitsRestore));
}

#[test]
fn upgrade_drops_tenants_or_members_only_with_consent() {
    assert!(check_replaceable(&settings(), &record()).is_ok());
    for lost in [
        Record { irreplaceable: Some("tenants/a.toml".to_owned()), ..record() },
        Record { other_member: Some("us".to_owned()), ..record() },
    ] {
        let error = check_replaceable(&settings(), &lost).unwrap_err();
        let command = "`kubectl annotate secret -n edge n-history graticule.example/accept-loss=true`";
        assert!(error.to_string().contains(command), "{error}");
        assert!(!error.is::<InvalidSettings>(), "the Job must wait for a restore");
        assert!(check_replaceable(&settings(), &Record { is_loss_accepted: true, ..lost }).is_ok());
    }
}

#[test]
fn record_names_what_a_new_history_would_lack() {
    let program = Program::new().unwrap();
    let record = || Record::new(&settings(), &program, "x", r#"{"nodes": []}"#, BTreeSet::new()).unwrap();
    let own = "metadata.controller = 'ours'\n";
    program.write("x/fleet.toml", "regions.eu = {}").unwrap();
    program.write("x/plans/gold.toml", "").unwrap();
    program.write("x/tenants/a.toml", own).unwrap();
    assert_eq!(record().documents.into_keys().collect::<Vec<_>>(), ["fleet.toml", "plans/gold.toml"]);
    assert_eq!((record().other_member, record().irreplaceable), (None, None));
    for foreign in ["", "metadata.controller = 'theirs'", &format!("{own}suspended = true")] {
        program.write("x/tenants/b.toml", foreign).unwrap();
        assert_eq!(record().irreplaceable.as_deref(), Some("tenants/b.toml"), "{foreign}");
    }
    program.write("x/fleet.toml", "regions = { eu = {}, us = {} }").unwrap();
    assert_eq!(record().other_member.as_deref(), Some("us"));
}
