//! The links between nodes, with the combined effects of all active faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::Link;
use crate::network::link::QUEUE_DEFAULT;
use crate::run::RunContext;
use crate::run::truth::{Component, parts_of};
use crate::scenario::{Fault, LinkImpairment};

/// All active faults of links.
pub(super) struct LinkFaults {
    context: Rc<RunContext>,
    faults: RefCell<BTreeMap<u64, LinkFault>>,
}

/// Pairs of sending and receiving nodes.
type Pairs = BTreeSet<(String, String)>;

struct LinkFault {
    pairs: Pairs,
    impairment: LinkImpairment,
    cut: bool,
}

impl LinkFaults {
    pub(super) fn new(context: &Rc<RunContext>) -> Self {
        Self { context: Rc::clone(context), faults: RefCell::default() }
    }

    /// Starts a cut, a partition or an impairment of links as the fault with this number.
    pub(super) fn begin(&self, number: u64, fault: &Fault) {
        let (impairment, cut) = match fault {
            Fault::Link { impairment, .. } => (*impairment, false),
            _ => (LinkImpairment::default(), true),
        };
        let pairs = ways_of(fault);
        self.faults.borrow_mut().insert(number, LinkFault { pairs: pairs.clone(), impairment, cut });
        self.reshape(&pairs);
    }

    /// Ends the fault with this number.
    pub(super) fn end(&self, number: u64) {
        let ended = self.faults.borrow_mut().remove(&number);
        if let Some(fault) = ended {
            self.reshape(&fault.pairs);
        }
    }

    fn reshape(&self, pairs: &Pairs) {
        let driver = &self.context.driver;
        let faults = self.faults.borrow();
        for pair @ (from, to) in pairs {
            let Some(base) = driver.base_link(from, to) else { continue };
            let active = faults.values().filter(|fault| fault.pairs.contains(pair));
            // This cannot fail, because scenarios can only name existing nodes.
            let _ = driver.change_link(from, to, active.fold(base, |link, fault| fault.applied_to(link)));
        }
    }
}

impl LinkFault {
    /// Returns a link with the effects of this fault in addition to its own.
    fn applied_to(&self, link: Link) -> Link {
        let LinkImpairment { latency, jitter, loss, duplicates, reordered, bytes_per_second, queue } =
            self.impairment;
        // Packets queue at the narrowest point.
        let is_bottleneck =
            bytes_per_second.is_some_and(|own| link.bytes_per_second.is_none_or(|other| own < other));
        Link {
            latency: link.latency + latency,
            jitter: link.jitter + jitter,
            loss: 1.0 - (1.0 - link.loss) * (1.0 - loss),
            duplicates: link.duplicates.max(duplicates),
            reordered: link.reordered.max(reordered),
            bytes_per_second: if is_bottleneck { bytes_per_second } else { link.bytes_per_second },
            queue: if is_bottleneck { queue.unwrap_or(QUEUE_DEFAULT) } else { link.queue },
            cut: link.cut || self.cut,
        }
    }
}

/// Returns the pairs of nodes whose links a fault affects.
fn ways_of(fault: &Fault) -> Pairs {
    let pair = |part| match part {
        Component::Way(from, to) => Some((from, to)),
        _ => None,
    };
    parts_of(fault).into_iter().filter_map(pair).collect()
}
