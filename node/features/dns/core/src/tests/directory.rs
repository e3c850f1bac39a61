//! Tests of what a name server knows about other nodes over time.

use super::*;

#[test]
fn region_is_unreached_after_three_seconds_of_silence() {
    let policy = policy();
    let de = policy.fleet.region_by_name(&"de".parse().unwrap()).unwrap();
    let mut reach = Reach::default();
    for (second, responds, is_unreached) in [
        (0, false, false),
        (2, true, false),
        (3, false, false),
        (5, false, false),
        (6, false, true),
        (7, true, false),
    ] {
        let unreached = reach.update(
            &policy.fleet,
            |region| responds || region != de,
            Moment::from_millis(second * 1_000),
        );
        assert_eq!(unreached, Vec::from_iter(is_unreached.then(|| key("de"))), "at {second} s");
    }
}

#[test]
fn key_of_a_region_is_the_same_in_every_release() {
    assert_eq!(format!("{:x?}", key("foobar")), "RegionKey(bf9cf968)");
}

#[test]
fn standing_follows_lasting_changes_only() {
    let policy = policy();
    let mut directory = Directory::default();
    // The fleet document revokes `eu-1`, and lacks `mars`.
    for (node, region) in [("n", "de"), ("eu-1", "de"), ("m", "mars")] {
        let description = Description {
            addresses: vec![GERMAN_RESOLVER.into()],
            has_joined: true,
            ..Description::default()
        };
        directory.handle_description(&node.parse().unwrap(), &region.parse().unwrap(), description, START);
    }
    for (second, condition, region_load, expected) in [
        (0, Condition::Usable, 0.0, Some(Healthy)),
        (2, Condition::Suspect, 0.0, Some(Healthy)),
        (3, Condition::Suspect, 0.0, Some(Unreachable)),
        (4, Condition::Usable, 0.9, Some(Healthy)),
        (6, Condition::Usable, 1.0, Some(Healthy)),
        (7, Condition::Usable, 1.0, Some(Overloaded)),
        (8, Condition::Usable, 0.9, Some(Overloaded)),
        (9, Condition::Usable, 0.7, Some(Healthy)),
        (10, Condition::Draining, 0.0, Some(Draining)),
        (11, Condition::Unreachable, 0.0, Some(Draining)),
        (12, Condition::Usable, 0.0, Some(Starting)),
        (3_611, Condition::Unreachable, 0.0, Some(Unreachable)),
        (3_612, Condition::Unreachable, 0.0, None),
    ] {
        let observation = Observation { condition, is_cordoned: false, region_load };
        directory.update(&policy.fleet, |_, _| Some(observation), Moment::from_millis(second * 1_000));
        assert_eq!(
            directory.edges().map(|edge| edge.standing).collect::<Vec<_>>(),
            expected.as_slice(),
            "at {second} s"
        );
    }
}
