//! Tests how windows grow and shrink, and how they share their memory.

use proptest::prelude::*;

use super::*;

const MIB: u64 = 1024 * 1024;
const RTT: Duration = Duration::from_millis(100);

/// A stream whose sender uses all credit at once.
struct Stream {
    window: Window,
    offset: u64,
    limit: u64,
    now: Moment,
}

impl Stream {
    fn new() -> Self {
        let window = Window::new(BodyLength::Unknown).unwrap();
        Self { window, offset: 0, limit: Credit::FIRST_LIMIT, now: Moment::from_millis(5_000) }
    }

    /// Reads up to `bytes` of what was granted before this round trip. Returns how much that was.
    fn round_trip(&mut self, bytes: u64, growth_bytes_max: u64) -> u64 {
        let taken = bytes.min(self.limit - self.offset);
        let start = self.offset;
        for step in 1..=100 {
            self.now = self.now + RTT / 100;
            self.offset = start + taken * step / 100;
            if self.window.is_due(self.offset) {
                let granted = self.window.update(self.offset, RTT, growth_bytes_max, self.now);
                assert!(granted.is_none_or(|limit| limit > self.limit), "credit is never taken back");
                self.limit = granted.unwrap_or(self.limit);
            }
        }
        taken
    }

    fn waiting_bytes(&self) -> u64 {
        self.limit - self.offset
    }
}

#[test]
fn fast_reader_is_not_limited_after_three_round_trips() {
    let mut stream = Stream::new();
    let taken: Vec<_> = (0..8).map(|_| stream.round_trip(5 * MIB, u64::MAX)).collect();
    assert_eq!(taken[3..], [5 * MIB; 5], "{taken:?}");
}

#[test]
fn slow_reader_keeps_the_smallest_window() {
    let mut stream = Stream::new();
    // The buffers of its socket are filled at once.
    stream.round_trip(400 * 1024, u64::MAX);
    for _ in 0..200 {
        stream.round_trip(2_000, u64::MAX);
        assert!(stream.waiting_bytes() <= Window::BYTES_MIN);
    }
}

#[test]
fn window_shrinks_when_its_reader_slows_down() {
    let mut stream = Stream::new();
    (0..10).for_each(|_| _ = stream.round_trip(2 * MIB, u64::MAX));
    assert!(stream.window.growth_bytes() > 4 * MIB);
    (0..100).for_each(|_| _ = stream.round_trip(100 * 1024, u64::MAX));
    assert_eq!(stream.window.growth_bytes(), 0);
}

#[test]
fn streams_of_one_client_converge_to_equal_growth_and_leave_room_to_others() {
    let client = |number| ClientKey::of(std::net::Ipv4Addr::from_bits(number).into());
    let mut budget = GrowthBudget::new(128 * MIB);
    assert_eq!(budget.available(client(1), 0), 32 * MIB);
    let mut growths = [0; 3];
    for _ in 0..20 {
        for growth in &mut growths {
            let available = budget.available(client(1), *growth);
            budget.change(client(1), std::mem::replace(growth, available), available);
        }
    }
    assert!(growths.iter().all(|growth| growth.abs_diff(16 * MIB) < 1024), "{growths:?}");
    assert_eq!(budget.available(client(2), 0), 32 * MIB);
    for growth in growths {
        budget.change(client(1), growth, 0);
    }
    assert_eq!((budget.bytes, budget.by_client.len()), (0, 0));
}

proptest! {
    #[test]
    fn reader_never_starves_and_its_growth_is_accounted(rounds in proptest::collection::vec((0..40 * MIB, 0..64 * MIB), 1..30)) {
        let mut stream = Stream::new();
        let mut allowed = 0;
        for (bytes, growth_bytes_max) in rounds {
            stream.round_trip(bytes, growth_bytes_max);
            allowed = growth_bytes_max.max(allowed);
            prop_assert!(stream.waiting_bytes() >= Window::BYTES_MIN / 2);
            prop_assert!(stream.waiting_bytes() <= Window::BYTES_MIN + stream.window.growth_bytes());
            prop_assert!(stream.window.growth_bytes() <= allowed.min(Window::BYTES_MAX - Window::BYTES_MIN));
        }
    }
}
