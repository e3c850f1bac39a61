//! Tests the stages of a shutdown in simulated time.

use proptest::prelude::*;

use super::*;

const DELAY: Duration = Duration::from_secs(5);
const DEADLINE: Duration = Duration::from_secs(25);
const NOTHING: Occupancy = Occupancy { connections: 0, requests: 0 };
const BUSY: Occupancy = Occupancy { connections: 2, requests: 1 };

fn at(millis: u64) -> Moment {
    Moment::from_millis(1_000_000 + millis)
}

fn node() -> ShutdownMachine {
    ShutdownMachine::new(ShutdownSettings { delay: DELAY, deadline: DEADLINE })
}

/// Returns a node whose drain began at time zero.
fn draining() -> ShutdownMachine {
    let mut node = node();
    assert_eq!(node.handle_input(ShutdownInput::Drain, BUSY, at(0)), Ok(ShutdownStage::Announced));
    assert_eq!(outputs(&mut node), [ShutdownOutput::Announce]);
    node
}

fn outputs(node: &mut ShutdownMachine) -> Vec<ShutdownOutput> {
    std::iter::from_fn(|| node.poll_output()).collect()
}

/// Advances the time up to `until`, calling the node at each of its timeouts. Returns its outputs and
/// their times.
fn pass(
    node: &mut ShutdownMachine,
    until: Moment,
    occupancy: impl Fn(Moment) -> Occupancy,
) -> Vec<(Moment, ShutdownOutput)> {
    let mut done = Vec::new();
    while let Some(timeout) = node.poll_timeout().filter(|timeout| *timeout <= until) {
        node.handle_timeout(occupancy(timeout), timeout);
        done.extend(outputs(node).into_iter().map(|output| (timeout, output)));
    }
    done
}

#[test]
fn node_without_events_keeps_serving() {
    let mut node = node();
    assert_eq!((node.poll_timeout(), node.stage()), (None, ShutdownStage::Staying));
    node.handle_timeout(NOTHING, at(1_000_000));
    assert_eq!((outputs(&mut node), node.stage()), (vec![], ShutdownStage::Staying));
}

#[test]
fn drain_is_announced_closes_after_the_delay_and_ends_when_idle() {
    let mut node = draining();
    node.handle_timeout(NOTHING, at(4_999));
    assert_eq!(
        (outputs(&mut node), node.stage()),
        (vec![], ShutdownStage::Announced),
        "idle, and still accepts"
    );
    let done_at = at(7_003);
    let done = pass(&mut node, at(100_000), |now| if now >= done_at { NOTHING } else { BUSY });
    assert_eq!(done[0], (at(5_000), ShutdownOutput::Close));
    let (ended_at, ending) = done[1];
    assert_eq!((done.len(), ending), (2, ShutdownOutput::End(ShutdownOutcome::Finished)));
    assert!(ended_at >= done_at && ended_at.since(done_at) <= CHECK_INTERVAL, "{ended_at:?}");
    assert_eq!((node.stage(), node.poll_timeout()), (ShutdownStage::Ended, None));
}

#[test]
fn idle_node_ends_only_after_closing() {
    let mut node = draining();
    node.handle_timeout(NOTHING, at(5_000));
    assert_eq!(outputs(&mut node), [ShutdownOutput::Close], "what was accepted meanwhile is not counted yet");
    node.handle_timeout(NOTHING, at(5_009));
    assert_eq!(outputs(&mut node), []);
    node.handle_timeout(NOTHING, at(5_010));
    assert_eq!(outputs(&mut node), [ShutdownOutput::End(ShutdownOutcome::Finished)]);
}

#[test]
fn unfinished_requests_are_counted_at_the_deadline() {
    let mut node = draining();
    let done = pass(&mut node, at(100_000), |_| BUSY);
    let cut = ShutdownOutput::End(ShutdownOutcome::Deadline(BUSY));
    assert_eq!(done, [(at(5_000), ShutdownOutput::Close), (at(25_000), cut)]);
}

#[test]
fn drain_can_be_cancelled_during_the_delay() {
    let mut node = draining();
    assert_eq!(node.handle_input(ShutdownInput::Undrain, BUSY, at(4_999)), Ok(ShutdownStage::Staying));
    assert_eq!((outputs(&mut node), node.poll_timeout()), (vec![ShutdownOutput::Retract], None));
    // The delay begins again with another drain.
    assert_eq!(node.handle_input(ShutdownInput::Drain, BUSY, at(6_000)), Ok(ShutdownStage::Announced));
    assert_eq!(node.poll_timeout(), Some(at(11_000)));
}

#[test]
fn drain_cannot_be_cancelled_after_closing() {
    let mut node = draining();
    node.handle_timeout(BUSY, at(5_000));
    let refused = node.handle_input(ShutdownInput::Undrain, BUSY, at(5_001));
    assert_eq!(refused, Err(UndrainError::Closing));
    pass(&mut node, at(6_000), |_| NOTHING);
    assert_eq!(node.stage(), ShutdownStage::Ended);
    assert_eq!(node.handle_input(ShutdownInput::Undrain, NOTHING, at(6_001)), Err(UndrainError::Closing));
}

#[test]
fn shutdown_by_signal_cannot_be_cancelled() {
    let mut node = node();
    assert_eq!(node.handle_input(ShutdownInput::Signal, BUSY, at(0)), Ok(ShutdownStage::Announced));
    assert_eq!(node.handle_input(ShutdownInput::Undrain, BUSY, at(1)), Err(UndrainError::Signalled));
    assert_eq!(outputs(&mut node), [ShutdownOutput::Announce]);
}

#[test]
fn first_signal_during_a_drain_only_prevents_its_cancellation() {
    let mut node = draining();
    assert_eq!(node.handle_input(ShutdownInput::Signal, BUSY, at(1_000)), Ok(ShutdownStage::Announced));
    assert_eq!((outputs(&mut node), node.poll_timeout()), (vec![], Some(at(5_000))));
    assert_eq!(node.handle_input(ShutdownInput::Undrain, BUSY, at(1_001)), Err(UndrainError::Signalled));
}

#[test]
fn second_signal_ends_the_node_immediately_in_every_stage() {
    for passed in [0, 6_000] {
        let mut node = node();
        node.handle_input(ShutdownInput::Signal, BUSY, at(0)).unwrap();
        pass(&mut node, at(passed), |_| BUSY);
        outputs(&mut node);
        assert_eq!(node.handle_input(ShutdownInput::Signal, BUSY, at(passed)), Ok(ShutdownStage::Ended));
        assert_eq!(outputs(&mut node), [ShutdownOutput::End(ShutdownOutcome::Interrupted(BUSY))]);
        node.handle_input(ShutdownInput::Signal, BUSY, at(passed)).unwrap();
        assert_eq!(outputs(&mut node), [], "it ends once");
    }
}

#[test]
fn node_without_a_delay_closes_immediately() {
    let mut node = ShutdownMachine::new(ShutdownSettings { delay: Duration::ZERO, deadline: DEADLINE });
    node.handle_input(ShutdownInput::Drain, BUSY, at(0)).unwrap();
    assert_eq!(node.poll_timeout(), Some(at(0)));
    node.handle_timeout(BUSY, at(0));
    assert_eq!(outputs(&mut node), [ShutdownOutput::Announce, ShutdownOutput::Close]);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Input(ShutdownInput),
    Passed(u16),
    Occupied(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        prop::sample::select(vec![ShutdownInput::Drain, ShutdownInput::Undrain, ShutdownInput::Signal])
            .prop_map(Step::Input),
        (0u16..6_000).prop_map(Step::Passed),
        any::<bool>().prop_map(Step::Occupied),
    ]
}

proptest! {
    #[test]
    fn outputs_are_in_order_and_within_the_deadline(steps in prop::collection::vec(step(), 0..40)) {
        let mut node = node();
        let mut now = at(0);
        let mut occupancy = BUSY;
        let mut began = None;
        let mut emitted = Vec::new();
        for step in steps {
            match step {
                Step::Input(input) => drop(node.handle_input(input, occupancy, now)),
                Step::Occupied(busy) => occupancy = if busy { BUSY } else { NOTHING },
                Step::Passed(millis) => {
                    let until = now + Duration::from_millis(millis.into());
                    emitted.extend(pass(&mut node, until, |_| occupancy).into_iter().map(|(_, output)| output));
                    now = until;
                }
            }
            emitted.extend(outputs(&mut node));
            began = if node.stage() == ShutdownStage::Staying { None } else { began.or(Some(now)) };
            let overdue = began.is_some_and(|began| now >= began + DEADLINE);
            prop_assert!(!overdue || node.stage() == ShutdownStage::Ended);
        }
        // The order is: `Announce` and `Retract` in turn, at most one `Close`, at most one `End`.
        let rank = |output: &ShutdownOutput| match output {
            ShutdownOutput::Announce | ShutdownOutput::Retract => 0,
            ShutdownOutput::Close => 1,
            ShutdownOutput::End(_) => 2,
        };
        prop_assert!(emitted.is_sorted_by_key(rank), "{emitted:?}");
        prop_assert!(emitted.iter().filter(|output| rank(output) > 0).count() <= 2);
        let announcements = emitted.iter().filter(|output| rank(output) == 0);
        for (at, output) in announcements.enumerate() {
            let expected = if at % 2 == 0 { ShutdownOutput::Announce } else { ShutdownOutput::Retract };
            prop_assert_eq!(*output, expected);
        }
        let finished = emitted.contains(&ShutdownOutput::End(ShutdownOutcome::Finished));
        prop_assert!(!finished || emitted.contains(&ShutdownOutput::Close), "{emitted:?}");
    }
}
