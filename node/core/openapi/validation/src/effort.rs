//! Counts the steps and the stack that the validation of one request uses.

use std::cell::Cell;

use graticule_node_base::StepLimit;

/// How much work the caller can afford.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// A few milliseconds, whatever the schemas and patterns are.
    Short,
    /// As much as the length of the request justifies.
    Long,
}

/// What makes steps more expensive with the schemas of one description.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Prices {
    /// The most schemas that apply to one value without reading it.
    pub(crate) idle_schemas: u64,
    /// The most errors that one value can have without those of its contents.
    pub(crate) errors_per_value: u64,
    /// An estimate of the states of the largest pattern.
    pub(crate) pattern_states: u64,
    /// The most schemas that one object has for its names.
    pub(crate) name_schemas: u64,
}

/// The work that is left. A step takes some ten nanoseconds.
#[derive(Debug, Clone)]
pub(crate) struct Meter {
    pub(crate) effort: Effort,
    pub(crate) steps: StepLimit,
    /// The errors that may still be made. Each takes memory.
    errors: Cell<u32>,
    steps_per_value: u64,
    /// For 16 bytes of a string that a pattern or format may read.
    steps_per_text: u64,
    name_schemas: u64,
    stack_start: usize,
    stack_bytes_max: usize,
}

impl Meter {
    /// Starts to count for a request of `bytes`.
    pub(crate) fn new(effort: Effort, prices: Prices, bytes: usize) -> Self {
        let (steps, steps_per_text, stack_bytes_max) = match effort {
            Effort::Short => (SHORT_STEPS_MAX, 1 + prices.pattern_states, SHORT_STACK_BYTES_MAX),
            // Patterns rarely are as slow as they can be, which must not refuse a request.
            Effort::Long => (
                LONG_STEPS_MAX.min(LONG_STEPS_MIN + STEPS_PER_BYTE_MAX * bytes as u64),
                4,
                LONG_STACK_BYTES_MAX,
            ),
        };
        Self {
            effort,
            steps: StepLimit::new(steps),
            errors: Cell::new(u32::MAX),
            steps_per_value: 1 + prices.idle_schemas / 2,
            steps_per_text,
            name_schemas: prices.name_schemas,
            stack_start: stack_position(),
            stack_bytes_max,
        }
    }

    /// Pays for applying a schema to an item or member.
    #[inline]
    pub(crate) fn descend(&self) -> bool {
        if self.stack_start.abs_diff(stack_position()) > self.stack_bytes_max {
            self.steps.lower_to(0);
        }
        self.steps.afford(self.steps_per_value)
    }

    #[inline]
    pub(crate) fn read_text(&self, bytes: usize) -> bool {
        self.steps.afford(1 + bytes as u64 * self.steps_per_text / 16)
    }

    #[inline]
    pub(crate) fn read_name(&self, bytes: usize) -> bool {
        self.steps
            .afford(bytes as u64 / 32 + self.name_schemas * (1 + bytes as u64 * self.steps_per_text / 16))
    }

    pub(crate) fn limit_errors(&self, errors: u32) {
        self.errors.set(errors);
    }

    pub(crate) fn make_error(&self) -> bool {
        self.errors.set(self.errors.get().saturating_sub(1));
        self.steps.afford(if self.errors.get() == 0 { u64::MAX } else { STEPS_PER_ERROR })
    }
}

impl Default for Meter {
    /// Returns a meter that never ends the work.
    fn default() -> Self {
        Self {
            effort: Effort::Long,
            steps: StepLimit::new(u64::MAX),
            errors: Cell::new(u32::MAX),
            steps_per_value: 0,
            steps_per_text: 0,
            name_schemas: 0,
            stack_start: 0,
            stack_bytes_max: usize::MAX,
        }
    }
}

#[inline]
fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(&marker).addr()
}

const STEPS_PER_ERROR: u64 = 50;
const SHORT_STEPS_MAX: u64 = 200_000;
const LONG_STEPS_MIN: u64 = 4_000_000;
const LONG_STEPS_MAX: u64 = 250_000_000;
const STEPS_PER_BYTE_MAX: u64 = 64;
const SHORT_STACK_BYTES_MAX: usize = 256 << 10;
/// Half of a thread's stack.
const LONG_STACK_BYTES_MAX: usize = 1 << 20;
