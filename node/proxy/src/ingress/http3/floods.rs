//! Counts what is cheap for an HTTP/3 client and expensive for the node, with the limits of HTTP/2.

use graticule_node_http::frame_meter::{Flood, FrameLimits};

#[derive(Debug)]
pub(super) struct FloodMeter {
    limits: FrameLimits,
    second: u32,
    cancellations: u32,
    unidirectional_streams: u32,
}

impl FloodMeter {
    pub(super) fn new(limits: FrameLimits) -> Self {
        Self { limits, second: 0, cancellations: 0, unidirectional_streams: 0 }
    }

    /// Counts a request that the client has cancelled, with one frame or with two.
    pub(super) fn count_cancellation(&mut self, second: u32) -> Result<(), Flood> {
        self.advance(second);
        self.cancellations += 1;
        if self.cancellations > self.limits.resets_per_second_max { Err(Flood::Resets) } else { Ok(()) }
    }

    pub(super) fn count_unidirectional_stream(&mut self, second: u32) -> Result<(), Flood> {
        self.advance(second);
        self.unidirectional_streams += 1;
        let streams_max = self.limits.control_frames_per_second_max.saturating_add(REQUIRED_STREAMS);
        if self.unidirectional_streams > streams_max { Err(Flood::ControlFrames) } else { Ok(()) }
    }

    fn advance(&mut self, second: u32) {
        if second != self.second {
            *self = Self { second, ..Self::new(self.limits) };
        }
    }
}

/// The control stream and those of QPACK.
const REQUIRED_STREAMS: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_to_each_second() {
        let mut meter = FloodMeter::new(FrameLimits {
            control_frames_per_second_max: 1,
            resets_per_second_max: 2,
            empty_frames_per_second_max: 1,
        });
        let counted = [5, 5, 6, 6, 6].map(|second| meter.count_cancellation(second));
        assert_eq!(counted, [Ok(()), Ok(()), Ok(()), Ok(()), Err(Flood::Resets)]);
        let counted = [7; 5].map(|second| meter.count_unidirectional_stream(second));
        assert_eq!(counted, [Ok(()), Ok(()), Ok(()), Ok(()), Err(Flood::ControlFrames)]);
    }
}
