//! Spreads independent checks over the cores of the auditor's machine.

use std::iter;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Builder};

/// Returns the output for each input, in their order. If no thread can be started, the caller does all the work.
pub(super) fn map<'i, I: Sync, O: Send>(inputs: &'i [I], function: impl Fn(&'i I) -> O + Sync) -> Vec<O> {
    let next = AtomicUsize::new(0);
    let take = || {
        let index = next.fetch_add(1, Ordering::Relaxed);
        Some((index, function(inputs.get(index)?)))
    };
    let work = || iter::from_fn(take).collect::<Vec<_>>();
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let mut outputs = thread::scope(|scope| {
        let spawn = |_| Builder::new().spawn_scoped(scope, work).ok();
        let threads: Vec<_> = (1..cores.min(inputs.len())).map_while(spawn).collect();
        let mut outputs = work();
        for thread in threads {
            outputs.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        outputs
    });
    outputs.sort_unstable_by_key(|(index, _)| *index);
    outputs.into_iter().map(|(_, output)| output).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_have_the_order_of_the_inputs() {
        for count in [0, 1, 2, 1_000] {
            let inputs: Vec<u32> = (0..count).collect();
            let outputs = map(&inputs, |input| {
                thread::yield_now();
                *input
            });
            assert_eq!(outputs, inputs);
        }
    }
}
