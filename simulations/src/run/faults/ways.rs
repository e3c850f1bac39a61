//! The links between nodes, with the combined effects of all active faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::Link;
use crate::run::RunContext;
use crate::scenario::LinkImpairment;

/// All active faults of links.
pub(super) struct LinkFaults {
    stage: Rc<RunContext>,
    faults: RefCell<BTreeMap<u64, Fault>>,
}

/// Pairs of sending and receiving nodes.
type Pairs = BTreeSet<(String, String)>;

struct Fault {
    pairs: Pairs,
    impairment: LinkImpairment,
    cut: bool,
}

impl LinkFaults {
    pub(super) fn new(stage: &Rc<RunContext>) -> Self {
        Self { stage: Rc::clone(stage), faults: RefCell::default() }
    }

    /// Starts the fault with this number.
    pub(super) fn begin(&self, number: u64, pairs: &Pairs, impairment: LinkImpairment, cut: bool) {
        self.faults.borrow_mut().insert(number, Fault { pairs: pairs.clone(), impairment, cut });
        self.reshape(pairs);
    }

    /// Ends the fault with this number.
    pub(super) fn end(&self, number: u64) {
        let ended = self.faults.borrow_mut().remove(&number);
        if let Some(fault) = ended {
            self.reshape(&fault.pairs);
        }
    }

    fn reshape(&self, pairs: &Pairs) {
        for (from, to) in pairs {
            let driver = &self.stage.driver;
            if let Some(base) = driver.base_link(from, to) {
                // This cannot fail, because scenarios can only name existing nodes.
                let _ = driver.change_link(from, to, self.with_faults(base, (from, to)));
            }
        }
    }

    fn with_faults(&self, base: Link, (from, to): (&str, &str)) -> Link {
        let pair = (from.to_owned(), to.to_owned());
        let faults = self.faults.borrow();
        faults.values().filter(|fault| fault.pairs.contains(&pair)).fold(base, |link, fault| {
            let LinkImpairment { latency, jitter, loss, duplicates, reordered, bytes_per_second } =
                fault.impairment;
            let narrower = [link.bytes_per_second, bytes_per_second].into_iter().flatten().min();
            Link {
                latency: link.latency + latency,
                jitter: link.jitter + jitter,
                loss: 1.0 - (1.0 - link.loss) * (1.0 - loss),
                duplicates: link.duplicates.max(duplicates),
                reordered: link.reordered.max(reordered),
                bytes_per_second: narrower,
                cut: link.cut || fault.cut,
            }
        })
    }
}
