//! Admission of requests that need a slot.

use super::*;

const MAX: u32 = 10;

fn admission(held: u32, is_full: bool, others_wait: bool) -> Admission {
    admit(SlotUsage { held, slots_max: MAX, is_full, others_wait, is_blocked_by_clients: true })
}

#[test]
fn one_client_may_take_all_free_slots() {
    assert!((0..MAX).all(|held| admission(held, false, false) == Admission::Enter));
}

#[test]
fn client_with_half_of_the_slots_is_refused_while_slots_are_short() {
    for (is_full, others_wait) in [(true, false), (true, true), (false, true)] {
        assert_eq!(admission(4, is_full, others_wait), Admission::Queue);
        assert_eq!(admission(5, is_full, others_wait), Admission::Refuse);
    }
}

#[test]
fn requests_are_not_queued_if_queueing_cannot_help() {
    let base_usage = SlotUsage {
        held: 0,
        slots_max: MAX,
        is_full: true,
        others_wait: false,
        is_blocked_by_clients: false,
    };
    assert_eq!(admit(base_usage), Admission::Refuse);
    assert_eq!(admit(SlotUsage { is_full: false, ..base_usage }), Admission::Enter);
}

#[test]
fn holder_of_a_single_slot_is_refused_another() {
    let base_usage =
        SlotUsage { held: 0, slots_max: 1, is_full: true, others_wait: false, is_blocked_by_clients: true };
    let admission = |held| admit(SlotUsage { held, ..base_usage });
    assert_eq!((admission(0), admission(1)), (Admission::Queue, Admission::Refuse));
}
