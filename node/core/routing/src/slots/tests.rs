//! Admission of requests that need a slot.

use super::*;

const MAX: u32 = 10;

fn asked(held: u32, is_full: bool, others_wait: bool) -> Admission {
    admit(SlotUsage { held, slots_max: MAX, is_full, others_wait, is_blocked_by_clients: true })
}

#[test]
fn one_client_may_take_all_free_slots() {
    assert!((0..MAX).all(|held| asked(held, false, false) == Admission::Enter));
}

#[test]
fn client_with_half_of_the_slots_is_refused_while_slots_are_short() {
    for (is_full, others_wait) in [(true, false), (true, true), (false, true)] {
        assert_eq!(asked(4, is_full, others_wait), Admission::Queue);
        assert_eq!(asked(5, is_full, others_wait), Admission::Refuse);
    }
}

#[test]
fn requests_are_not_queued_if_queueing_cannot_help() {
    let ask = SlotUsage {
        held: 0,
        slots_max: MAX,
        is_full: true,
        others_wait: false,
        is_blocked_by_clients: false,
    };
    assert_eq!(admit(ask), Admission::Refuse);
    assert_eq!(admit(SlotUsage { is_full: false, ..ask }), Admission::Enter);
}

#[test]
fn holder_of_a_single_slot_is_refused_another() {
    let ask =
        SlotUsage { held: 0, slots_max: 1, is_full: true, others_wait: false, is_blocked_by_clients: true };
    let asked = |held| admit(SlotUsage { held, ..ask });
    assert_eq!((asked(0), asked(1)), (Admission::Queue, Admission::Refuse));
}
