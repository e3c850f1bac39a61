//! Follows the bodies of requests in flight, whose bytes pass without a call to the meter.

use std::cell::Cell;
use std::rc::Rc;

use graticule_node_usage_core::Amounts;

use crate::body::Traffic;

/// The request bodies of one worker; at most one for each of its request slots.
#[derive(Debug, Default)]
pub(super) struct MeteredUploads {
    entries: Vec<Option<MeteredUpload>>,
    /// The positions of the empty entries.
    free: Vec<u32>,
}

#[derive(Debug)]
struct MeteredUpload {
    traffic: Traffic,
    counted_bytes: u64,
    amounts: Rc<Cell<Amounts>>,
}

impl MeteredUploads {
    /// Begins to add the bytes of a body to `amounts`, from its first byte on. Returns its position.
    pub(super) fn insert(&mut self, traffic: &Traffic, amounts: &Rc<Cell<Amounts>>) -> u32 {
        let position = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() as u32 - 1
        });
        let upload =
            MeteredUpload { traffic: traffic.clone(), counted_bytes: 0, amounts: Rc::clone(amounts) };
        self.entries[position as usize] = Some(upload);
        position
    }

    /// Counts the remaining bytes of a body, and removes it.
    pub(super) fn remove(&mut self, position: u32) {
        if let Some(mut upload) = self.entries.get_mut(position as usize).and_then(Option::take) {
            upload.count();
            self.free.push(position);
        }
    }

    /// Counts the new bytes of all bodies.
    pub(super) fn count(&mut self) {
        self.entries.iter_mut().flatten().for_each(MeteredUpload::count);
    }
}

impl MeteredUpload {
    fn count(&mut self) {
        let bytes_up = self.traffic.up() - self.counted_bytes;
        self.counted_bytes += bytes_up;
        super::add(&self.amounts, Amounts { bytes_up, ..Amounts::default() });
    }
}
