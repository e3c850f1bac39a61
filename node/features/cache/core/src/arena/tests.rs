//! Tests of the size of the arena under churn, and of what recycled memory contains.

use super::*;

/// Bodies in an arena, of which random ones are evicted to keep their sum within `LIMIT_BYTES`.
#[derive(Default)]
struct Churn {
    arena: Arena,
    bodies: Vec<Vec<Extent>>,
    used_bytes: usize,
    random: u64,
}

impl Churn {
    fn draw(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % bound
    }

    fn evict(&mut self) {
        let victim = self.draw(self.bodies.len());
        for extent in self.bodies.swap_remove(victim) {
            self.used_bytes -= extent.capacity();
            self.arena.give_back(extent);
        }
    }

    /// Stores bodies of `length_min` to twice that, until they have replaced the contents twice.
    fn turn_over(&mut self, length_min: usize) {
        for _ in 0..2 * LIMIT_BYTES / length_min {
            let mut missing = length_min + self.draw(length_min);
            while self.used_bytes + missing > LIMIT_BYTES {
                self.evict();
            }
            let mut body = Vec::new();
            while missing > 0 {
                let mut extent = self.arena.take(missing);
                missing = extent.write(&CONTENT[..missing]).len();
                self.used_bytes += extent.capacity();
                body.push(extent);
            }
            self.bodies.push(body);
            assert_eq!(self.arena.capacity_bytes, self.used_bytes + self.arena.free_bytes);
        }
    }
}

const LIMIT_BYTES: usize = 32 << 20;
static CONTENT: [u8; 1 << 20] = [7; 1 << 20];

fn has_content(arena: &Arena) -> bool {
    arena.holes.values().any(|hole| hole.bytes.contains(&7))
}

#[test]
fn arena_stays_near_its_contents_while_sizes_change() {
    let mut churn = Churn::default();
    for length_min in [300_000, 4_000, 70_000, 500_000] {
        churn.turn_over(length_min);
        assert!(churn.arena.capacity_bytes <= LIMIT_BYTES * 107 / 100, "{length_min}");
    }
    while !churn.bodies.is_empty() {
        churn.evict();
    }
    assert!(churn.arena.sizes.iter().all(|(bytes, _)| *bytes == SLAB_BYTES), "all holes are merged");
    let capacity_bytes = churn.arena.capacity_bytes;
    churn.arena.trim(LIMIT_BYTES);
    assert_eq!(churn.arena.capacity_bytes, capacity_bytes);
    churn.arena.trim(0);
    assert!(churn.arena.capacity_bytes <= LIMIT_BYTES / 10);
}

#[test]
fn most_bodies_of_a_steady_workload_are_in_one_piece() {
    let mut churn = Churn::default();
    for _ in 0..3 {
        churn.turn_over(30_000);
    }
    let whole = churn.bodies.iter().filter(|body| body.len() == 1).count();
    assert!(whole * 10 >= churn.bodies.len() * 7, "{whole} of {}", churn.bodies.len());
}

#[test]
fn recycled_extent_has_nothing_of_its_previous_owner() {
    let mut arena = Arena::default();
    let mut first = arena.take(1_000);
    first.write(&CONTENT[..1_000]);
    let position = first.position;
    arena.give_back(first);
    let mut second = arena.take(1_000);
    assert_eq!((second.position, second.written()), (position, &b""[..]));
    second.write(b"new");
    assert_eq!(second.written(), b"new");
}

#[test]
fn wipe_overwrites_all_free_memory_and_nothing_else() {
    let mut arena = Arena::default();
    let mut extents = Vec::new();
    for _ in 0..3 * STEP_HOLES_MAX {
        let mut extent = arena.take(200);
        extent.write(&CONTENT[..200]);
        extents.push(extent);
    }
    for extent in extents.extract_if(.., |extent| extent.position / 208 % 2 == 0) {
        arena.give_back(extent);
    }
    assert!(has_content(&arena));
    let steps = std::iter::successors(Some(0), |from| arena.wipe(*from)).count();
    assert!(steps > 1 && !has_content(&arena));
    assert!(extents.iter().all(|extent| extent.written() == &CONTENT[..200]));
}
