//! Copies the newest calls of a segment, for the archive.

use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::segment::calls;
use crate::{Index, SegmentWriter, Series};

impl Index {
    /// Returns the part of the segment that has all calls after a time.
    pub fn bytes_after(&self, after_us: u64) -> Range<u64> {
        let first = self.blocks.iter().find(|block| block.last_us > after_us);
        first.map_or(self.bytes, |block| block.bytes.start)..self.bytes
    }

    /// Copies the calls after a time from [that part](Self::bytes_after) to a segment of their own.
    pub fn excerpt(&self, frames: &[u8], after_us: u64) -> SegmentWriter {
        let mut writer = SegmentWriter::new();
        let mut keys = FxHashMap::default();
        for (key, call) in calls(frames).filter(|(_, call)| call.time_us > after_us) {
            let define = || {
                let series = Series::of(&self.labels, key.0)?;
                // A call does not say which of the scopes it has.
                self.scopes.iter().fold(None, |_, scope| Some(writer.define(&series, scope)))
            };
            if let Some(key) = *keys.entry(key).or_insert_with(define) {
                writer.append(key, &call);
            }
        }
        writer
    }
}
