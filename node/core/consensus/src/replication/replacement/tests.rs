//! Tests of who gets whose vote.

use super::*;
use crate::history::testing::node;

/// Returns the choice as `old>new`, or nothing, after this situation has lasted so many seconds. A name begins with its
/// region. A voter can be `:leaving`, `:suspect`, `:dead`, `:forgotten`, `:cut` off with its region, or a vacancy `_`.
fn choice(voters: &str, spares: &str, seconds: u64) -> String {
    let time = Duration::from_secs(seconds);
    let regions: [RegionName; 4] = ["eu", "us", "ap", "sa"].map(|name| name.parse().unwrap());
    let region =
        |node: &NodeName| regions.iter().find(|region| node.as_str().starts_with(region.as_str())).unwrap();
    let listed = voters.split(' ').filter(|word| *word != "_");
    let listed = listed.map(|word| word.split_once(':').unwrap_or((word, "")));
    let listed: Vec<_> = listed.map(|(name, state)| (node(name), state)).collect();
    let spares: Vec<_> = spares.split_whitespace().map(node).collect();
    let seats = (0..).zip(&listed).map(|(id, (node, state))| Voter {
        id: VoterId(id),
        node,
        region: (*state != "forgotten").then(|| region(node)),
        presence: match *state {
            "" => Presence::Staying,
            "leaving" => Presence::Leaving,
            "suspect" => Presence::Suspect,
            _ => Presence::Absent,
        },
        silence: time,
    });
    let spares = (10..).zip(&spares).map(|(id, node)| Spare {
        id: VoterId(id),
        node,
        region: region(node),
        stable_for: time,
        is_suspect: false,
    });
    let electorate = Electorate {
        voters: seats.collect(),
        spares: spares.collect(),
        regions: &regions,
        wanted: voters.split(' ').count(),
        has_outage: voters.contains(":cut"),
    };
    electorate.choose().map_or_else(String::new, |Replacement { successor, replaced }| {
        format!("{}>{}", replaced.as_ref().map_or("_", |(_, node)| node.as_str()), successor.1)
    })
}

#[test]
fn restart_moves_no_vote() {
    assert_eq!(choice("eu1:leaving us1 ap1", "eu2", 600), "");
    assert_eq!(choice("eu1:dead us1 ap1", "eu2", 14), "");
}

#[test]
fn lost_voter_is_replaced_from_its_region_and_later_from_another() {
    assert_eq!(choice("eu1 us1:dead ap1", "sa1 us2", 15), "us1>us2");
    assert_eq!(choice("eu1 us1:dead ap1", "sa1 us2", 300), "us1>us2");
    assert_eq!(choice("eu1 us1:cut ap1", "eu2 sa1", 299), "");
    assert_eq!(choice("eu1 us1:cut ap1", "eu2 sa1", 300), "us1>sa1");
    assert_eq!(choice("eu1 us1:forgotten ap1", "eu2 us2", 15), "us1>us2");
}

#[test]
fn outage_never_collects_the_majority_in_one_region() {
    for voters in ["eu1 us1:cut ap1", "eu1 us1:forgotten ap1", "eu1 us1:cut ap1:leaving"] {
        assert_eq!(choice(voters, "eu2", 100_000), "", "{voters}");
    }
}

#[test]
fn voter_that_returns_empty_gets_its_own_vote_and_no_other() {
    assert_eq!(choice("eu2:dead us1 ap1", "eu1 eu2", 4), "");
    assert_eq!(choice("eu2:dead us1 ap1", "eu1 eu2", 5), "eu2>eu2");
    assert_eq!(choice("eu1:dead eu2:dead us1 us2 ap1", "eu2", 60), "eu2>eu2");
}

#[test]
fn vote_moves_at_once_if_a_shutdown_would_end_the_majority() {
    assert_eq!(choice("eu1:leaving", "us1", 0), "eu1>us1");
    assert_eq!(choice("eu1:leaving us1", "ap1 eu2", 0), "eu1>eu2");
    assert_eq!(choice("eu1:leaving us1:dead ap1", "eu2 us2", 0), "us1>us2");
    assert_eq!(choice("eu1:leaving us1:suspect ap1", "eu2 us2", 0), "eu1>eu2");
    assert_eq!(choice("eu1:leaving us1:cut ap1", "ap2 eu2", 0), "eu1>eu2");
}

#[test]
fn nothing_changes_without_a_successor_or_a_majority() {
    assert_eq!(choice("eu1:dead us1 ap1", "", 600), "");
    assert_eq!(choice("eu1:dead us1:dead ap1:leaving", "eu2 us2 ap2", 600), "");
}

#[test]
fn vacancies_are_spread_over_the_regions() {
    assert_eq!(choice("eu1 _ _", "us1", 600), "");
    assert_eq!(choice("eu1 _ _", "eu2 us1", 5), "_>us1");
    assert_eq!(choice("eu1 us1 _", "eu2", 299), "");
    assert_eq!(choice("eu1 us1 _", "eu2", 300), "_>eu2");
}
