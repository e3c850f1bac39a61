//! Tests of the operations that faults perform on a fleet, alone and when they overlap.

use crate::run::testing::{TestRun, ms};

fn run(faults: &[&str]) -> TestRun {
    let faults: Vec<_> = faults.iter().map(|fault| format!("{{ {fault} }}")).collect();
    TestRun::new(&[&format!("fault = [{}]", faults.join(", "))])
}

/// Returns all operations on the fleet until the end of the scenario.
fn calls(faults: &[&str]) -> Vec<String> {
    run(faults).advance_to(ms(100_000)).fleet().calls.clone()
}

#[test]
fn fault_without_a_duration_lasts_until_the_end() {
    let run = run(&["kind = 'crash', at = '1s', nodes = ['region:eu']"]);
    assert_eq!(run.advance_to(ms(100_000)).fleet().calls, ["1s crash eu-1", "1s crash eu-2"]);
    let fault = run.outcome().faults.remove(0);
    assert_eq!((fault.at_ms, fault.ended_ms, &*fault.kind), (1_000, None, "crash"));
}

#[test]
fn each_repetition_is_recorded_with_its_times() {
    let run = run(&["kind = 'stall', at = '1s', for = '2s', every = '10s', until = '21s', nodes = ['us-1']"]);
    let faults = run.advance_to(ms(100_000)).outcome().faults;
    let times: Vec<_> = faults.iter().map(|fault| (fault.at_ms, fault.ended_ms)).collect();
    assert_eq!(times, [(1_000, Some(3_000)), (11_000, Some(13_000))]);
}

#[test]
fn node_is_restarted_until_it_starts_and_the_error_is_traced_once() {
    let run = run(&["kind = 'crash', at = '1s', for = '1s', nodes = ['us-1']"]);
    run.fleet().failing_starts = 2;
    run.advance_to(ms(100_000));
    assert_eq!(run.fleet().calls, ["1s crash us-1", "2s start us-1", "3s start us-1", "4s start us-1"]);
    assert_eq!(run.outcome().trace.iter().filter(|line| line.what.starts_with("cannot start")).count(), 1);
}

#[test]
fn overlapping_crashes_stalls_and_drains_end_with_the_last_one() {
    let overlapping = |kind: &str| {
        let fault = |at: u32| format!("kind = '{kind}', at = '{at}s', for = '3s', nodes = ['us-1']");
        calls(&[&fault(1), &fault(2)])
    };
    assert_eq!(overlapping("crash"), ["1s crash us-1", "5s start us-1"]);
    assert_eq!(overlapping("stall"), ["1s stall us-1", "5s resume us-1"]);
    let undrained: Vec<_> =
        overlapping("drain").into_iter().filter(|call| call.contains("undrain")).collect();
    assert_eq!(undrained, ["5s undrain us-1"]);
}

#[test]
fn node_that_is_down_can_neither_stall_nor_drain() {
    let calls = calls(&[
        "kind = 'crash', at = '1s', for = '5s', nodes = ['us-1']",
        "kind = 'stall', at = '2s', for = '9s', nodes = ['us-1']",
        "kind = 'drain', at = '3s', for = '9s', nodes = ['us-1']",
    ]);
    assert_eq!(calls, ["1s crash us-1", "6s start us-1"]);
}

#[test]
fn overlapping_cordons_end_with_the_last_one_through_a_running_node() {
    let calls = calls(&[
        "kind = 'cordon', at = '1s', for = '3s', nodes = ['us-1']",
        "kind = 'cordon', at = '2s', for = '3s', nodes = ['us-1']",
        "kind = 'crash', at = '3s', nodes = ['eu-1']",
    ]);
    assert_eq!(
        calls[1..],
        ["2s eu-1 /v1/cordon?node=us-1", "3s crash eu-1", "5s eu-2 /v1/uncordon?node=us-1"]
    );
}

#[test]
fn end_of_a_dial_restores_the_older_one() {
    let calls = calls(&[
        "kind = 'dial', at = '1s', for = '3s', region = 'us', percent = 25",
        "kind = 'dial', at = '2s', for = '1s', region = 'us'",
    ]);
    let expected = [(1, 25), (2, 100), (3, 25), (4, 0)]
        .map(|(at, percent)| format!("{at}s eu-1 /v1/dial?over_s=0&percent={percent}&region=us"));
    assert_eq!(calls, expected);
}

#[test]
fn crash_ends_a_stall() {
    let calls = calls(&[
        "kind = 'stall', at = '1s', for = '9s', nodes = ['us-1']",
        "kind = 'crash', at = '2s', for = '1s', nodes = ['us-1']",
    ]);
    assert_eq!(calls, ["1s stall us-1", "2s crash us-1", "3s start us-1"]);
}

#[test]
fn upgrade_restarts_one_node_after_the_other_with_the_default_times() {
    assert_eq!(
        calls(&["kind = 'upgrade', at = '1s', nodes = ['region:eu']"]),
        [
            "1s drain eu-1",
            "9s stop eu-1",
            "10s start eu-1",
            "15s drain eu-2",
            "23s stop eu-2",
            "24s start eu-2"
        ]
    );
}

#[test]
fn end_of_the_most_recent_replacement_restores_the_older_one() {
    let calls = calls(&[
        "kind = 'clock', at = '1s', for = '9s', nodes = ['us-1'], drift_ppm = 100",
        "kind = 'clock', at = '2s', for = '1s', nodes = ['us-1'], drift_ppm = -7",
    ]);
    assert_eq!(calls, ["1s drift us-1 100", "2s drift us-1 -7", "3s drift us-1 100", "10s drift us-1 0"]);
}

#[test]
fn end_of_a_covered_replacement_changes_nothing() {
    let calls = calls(&[
        "kind = 'names', at = '1s', for = '2s', nodes = ['us-1'], to = ['region:eu']",
        "kind = 'names', at = '2s', for = '2s', nodes = ['us-1']",
    ]);
    assert_eq!(calls, ["1s rename us-1 [eu-1 eu-2]", "2s rename us-1 []", "4s rename us-1 [us-1]"]);
}

#[test]
fn previous_rules_return_in_a_newer_document() {
    assert_eq!(
        calls(&[
            "kind = 'document', at = '1s', for = '1s', nodes = ['us-1'], tenant = 'shop', residency.allow = ['set:EU']"
        ]),
        ["1s document us-1 v2 allow = [set:EU]", "2s document us-1 v3 allow = [any]"]
    );
}

#[test]
fn replaced_file_is_gone_with_the_disk() {
    let geo = "kind = 'geo', at = '1s', for = '9s', nodes = ['us-1'], how = 'blank'";
    assert_eq!(calls(&[geo]), ["1s geo us-1 Some(Blank)", "10s geo us-1 None"]);
    assert_eq!(
        calls(&[geo, "kind = 'crash', at = '2s', for = '1s', nodes = ['us-1'], disk = 'lost'"]),
        ["1s geo us-1 Some(Blank)", "2s crash us-1", "2s wipe us-1", "3s start us-1"]
    );
}

#[test]
fn fault_of_a_tenants_backends_applies_to_its_host() {
    assert_eq!(
        calls(&["kind = 'backends', at = '1s', for = '1s', regions = ['any'], tenant = 'shop', errors = 1"]),
        ["1s impair backends #0 in eu us for shop.example", "2s repair backends #0"]
    );
}

#[test]
fn cut_affects_one_direction_until_the_last_cut_ends() {
    let run = run(&[
        "kind = 'cut', at = '1s', for = '2s', from = ['region:eu'], to = ['us-1']",
        "kind = 'cut', at = '2s', for = '5s', from = ['eu-1'], to = ['us-1']",
    ]);
    let cut_at = |time_ms| -> Vec<String> {
        let fleet = run.advance_to(ms(time_ms)).fleet();
        fleet.links.iter().filter(|(_, link)| link.cut).map(|(way, _)| way.clone()).collect()
    };
    assert_eq!(cut_at(1_500), ["eu-1>us-1", "eu-2>us-1"]);
    assert_eq!(cut_at(3_500), ["eu-1>us-1"]);
    assert!(cut_at(7_500).is_empty());
}

#[test]
fn overlapping_impairments_add_latency_lose_independently_and_keep_the_lowest_bandwidth() {
    let link = |keys: &str| format!("kind = 'link', from = ['eu-1'], to = ['us-1'], loss = 0.5, {keys}");
    let run = run(&[
        &link("at = '1s', for = '2s', latency = '100ms', bytes_per_second = 1000"),
        &link("at = '2s', for = '2s', latency = '200ms', bytes_per_second = 5000"),
    ]);
    let link_at = |time_ms| {
        let link = run.advance_to(ms(time_ms)).fleet().links["eu-1>us-1"];
        (link.latency, link.loss, link.bytes_per_second)
    };
    assert_eq!(link_at(2_500), (ms(310), 0.75, Some(1_000)));
    assert_eq!(link_at(3_500), (ms(210), 0.5, Some(5_000)));
    assert_eq!(link_at(4_500), (ms(10), 0.0, None));
}

#[test]
fn overlapping_impairments_have_the_queue_of_the_lowest_bandwidth() {
    let link = |keys: &str| format!("kind = 'link', from = ['eu-1'], to = ['us-1'], {keys}");
    let run = run(&[
        &link("at = '1s', bytes_per_second = 5000, queue = '40ms'"),
        &link("at = '2s', for = '1s', bytes_per_second = 1000"),
        &link("at = '3s', bytes_per_second = 9000, queue = '10ms'"),
    ]);
    let queue_at = |time_ms| run.advance_to(ms(time_ms)).fleet().links["eu-1>us-1"].queue;
    assert_eq!([1_500, 2_500, 3_500].map(queue_at), [40, 250, 40].map(ms));
}
