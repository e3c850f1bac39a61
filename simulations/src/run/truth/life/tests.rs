//! Tests of a process that several faults affect at the same time, and of its running time.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_node_kept_down_by_two_faults_restarts_after_the_second() {
    let mut life = ProcessState::default();
    assert!(life.hold(1, SECOND) && !life.hold(2, SECOND) && !life.runs());
    assert_eq!(life.release(1), None);
    let number = life.release(2).unwrap();
    assert!(life.should_run(number) && !life.runs(), "it has not been restarted yet");
    life.start();
    assert!(life.runs() && life.is_well());
    assert_eq!(life.release(2), None, "no fault keeps it down");
}

#[test]
fn a_second_crash_invalidates_an_earlier_permission_to_restart() {
    let mut life = ProcessState::default();
    life.hold(1, SECOND);
    let first = life.release(1).unwrap();
    assert!(life.hold(2, SECOND), "an attempt to start it is aborted");
    assert!(!life.should_run(first));
    let second = life.release(2).unwrap();
    assert!(!life.should_run(first) && life.should_run(second));
}

#[test]
fn a_node_stalled_twice_resumes_after_both_stalls() {
    let mut life = ProcessState::default();
    assert_eq!((life.stall(1, SECOND), life.stall(2, 2 * SECOND)), (Some(true), Some(false)));
    assert!(!life.unstall(2, 3 * SECOND) && life.stands_still() && !life.is_well());
    assert!(life.unstall(1, 4 * SECOND) && life.is_well());
    assert!(!life.unstall(1, 4 * SECOND), "it has resumed already");
}

#[test]
fn a_crash_ends_stalls_and_drains() {
    let mut life = ProcessState::default();
    life.stall(1, SECOND);
    life.leave(2, SECOND);
    life.hold(3, 2 * SECOND);
    assert_eq!(life.stall(4, 2 * SECOND), None, "there is no process");
    assert!(!life.leave(4, 2 * SECOND));
    life.release(3).unwrap();
    life.start();
    assert!(life.is_well());
    assert!(!life.unstall(1, 9 * SECOND) && !life.leaves_for(2) && !life.leave_for_good(2, 9 * SECOND));
}

#[test]
fn a_node_drained_by_two_faults_stays_down_until_both_end() {
    let mut life = ProcessState::default();
    assert!(life.leave(1, SECOND) && life.leave(2, 2 * SECOND));
    assert_eq!(life.draining_since(), Some(SECOND), "the second one does not restart the drain");
    assert!(life.leave_for_good(2, 7 * SECOND) && !life.leave_for_good(1, 7 * SECOND));
    assert!(!life.runs() && !life.leaves_for(1));
    assert_eq!(life.release(1), None);
    assert!(life.release(2).is_some());
}

#[test]
fn a_drain_by_two_faults_is_cancelled_when_both_end() {
    let mut life = ProcessState::default();
    life.leave(1, SECOND);
    life.leave(2, SECOND);
    assert!(life.leaves_for_others(1));
    life.keep(1);
    assert!(!life.is_well() && life.leaves_for(2) && !life.leaves_for_others(2));
    life.keep(2);
    assert!(life.is_well());
}

#[test]
fn a_drain_is_observable_only_after_a_stall_ends() {
    let mut life = ProcessState::default();
    life.leave(1, SECOND);
    life.stall(2, 2 * SECOND);
    life.unstall(2, 6 * SECOND);
    assert_eq!(life.draining_since(), Some(6 * SECOND));
}

#[test]
fn stalls_do_not_count_as_running_time() {
    let mut life = ProcessState::default();
    let had = |life: &ProcessState, seconds, at| life.had(seconds * SECOND, at * SECOND).as_secs();
    assert_eq!(had(&life, 5, 20), 15);
    life.stall(1, 5 * SECOND);
    assert_eq!([had(&life, 5, 5), had(&life, 2, 15)], [0, 3], "it is still stalled");
    life.unstall(1, 15 * SECOND);
    life.stall(1, 17 * SECOND);
    life.unstall(1, 18 * SECOND);
    assert_eq!([had(&life, 2, 20), had(&life, 3, 20), had(&life, 5, 20), had(&life, 5, 30)], [18, 16, 4, 25]);
}

#[test]
fn clock_drift_changes_the_time_measured_by_a_node() {
    let mut life = ProcessState::default();
    life.drift(-500_000, 10 * SECOND);
    life.drift(1_000_000, 20 * SECOND);
    life.drift(0, 30 * SECOND);
    let own = |from, to| life.own_time(from * SECOND, to * SECOND).as_secs();
    assert_eq!([own(0, 10), own(8, 12), own(10, 20), own(20, 30), own(0, 40)], [10, 3, 5, 20, 45]);
}
