//! Probes: datagrams with which two nodes monitor each other, measure round trips and report their
//! state.

use bytes::{BufMut, Bytes, BytesMut};

use super::payload::Payload;
use super::{FRAMING_VERSION, FramingError};
use crate::mesh::{ExceptionsDigest, Probe, Report};

impl Probe {
    /// Encodes the probe. Fails if the load is negative or not finite.
    pub fn encode(&self) -> Result<Bytes, FramingError> {
        check_load(self.report.load)?;
        let mut out = BytesMut::with_capacity(PROBE_BYTES);
        out.put_u8(FRAMING_VERSION);
        out.put_u64(self.seq);
        out.put_u64(self.received_seq);
        let flags = [
            (self.at_once, AT_ONCE),
            (self.wants_answer, ANSWER_WANTED),
            (self.report.draining, DRAINING),
            (self.deaf, DEAF),
            (self.may_rest, MAY_REST),
        ];
        out.put_u8(flags.into_iter().filter(|(set, _)| *set).map(|(_, flag)| flag).sum());
        out.put_f32(self.report.load);
        out.put_u64(self.report.fleet_version);
        out.extend_from_slice(&self.report.policy_digest);
        out.put_u64(self.report.exceptions.0);
        Ok(out.freeze())
    }

    /// Decodes a probe. Ignores unknown flags and bytes after the last field, which later releases may
    /// add.
    pub fn decode(datagram: Bytes) -> Result<Self, FramingError> {
        let mut payload = Payload::new(datagram, "probe");
        let version = payload.u8()?;
        if version != FRAMING_VERSION {
            return Err(FramingError::UnknownVersion(version));
        }
        let seq = payload.u64()?;
        let received_seq = payload.u64()?;
        let flags = payload.u8()?;
        let load = f32::from_bits(payload.u32()?);
        check_load(load)?;
        let fleet_version = payload.u64()?;
        let policy_digest = payload.array()?;
        let exceptions = ExceptionsDigest(payload.u64()?);
        let is = |flag| flags & flag != 0;
        let report = Report { load, draining: is(DRAINING), fleet_version, policy_digest, exceptions };
        Ok(Self {
            seq,
            received_seq,
            at_once: is(AT_ONCE),
            wants_answer: is(ANSWER_WANTED),
            deaf: is(DEAF),
            may_rest: is(MAY_REST),
            report,
        })
    }
}

fn check_load(load: f32) -> Result<(), FramingError> {
    if load.is_finite() && load >= 0.0 { Ok(()) } else { Err(FramingError::Malformed("load")) }
}

const AT_ONCE: u8 = 1;
const ANSWER_WANTED: u8 = 2;
const DRAINING: u8 = 4;
const DEAF: u8 = 8;
const MAY_REST: u8 = 16;
/// The length of a probe: version, two sequence numbers, flags, load, fleet version, policy digest,
/// digest of exceptions.
pub const PROBE_BYTES: usize = 1 + 8 + 8 + 1 + 4 + 8 + 32 + 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn probe() -> Probe {
        let report = Report {
            load: 0.5,
            draining: false,
            fleet_version: 7,
            policy_digest: [9; 32],
            exceptions: ExceptionsDigest(3),
        };
        Probe {
            seq: 2,
            received_seq: 1,
            at_once: true,
            wants_answer: false,
            deaf: false,
            may_rest: false,
            report,
        }
    }

    fn changed(at: usize, bytes: &[u8]) -> Bytes {
        let mut datagram = BytesMut::from(&probe().encode().unwrap()[..]);
        datagram[at..at + bytes.len()].copy_from_slice(bytes);
        datagram.freeze()
    }

    #[test]
    fn flags_are_independent_of_each_other() {
        for flags in 0..32u8 {
            let [at_once, wants_answer, draining, deaf, may_rest] =
                [1, 2, 4, 8, 16].map(|flag| flags & flag != 0);
            let report = Report { draining, ..probe().report };
            let original = Probe { at_once, wants_answer, deaf, may_rest, report, ..probe() };
            assert_eq!(Probe::decode(original.encode().unwrap()), Ok(original));
        }
    }

    #[test]
    fn unknown_flags_and_trailing_fields_are_ignored() {
        let flags = probe().encode().unwrap()[17];
        assert_eq!(Probe::decode(changed(17, &[flags | 0xE0])), Ok(probe()));
        let longer = Bytes::from([&probe().encode().unwrap()[..], &[1, 2, 3]].concat());
        assert_eq!(Probe::decode(longer), Ok(probe()));
    }

    #[test]
    fn truncated_probe_or_unknown_version_is_rejected() {
        let whole = probe().encode().unwrap();
        assert_eq!(whole.len(), PROBE_BYTES);
        for wrong in [Bytes::new(), whole.slice(..PROBE_BYTES - 1)] {
            assert_eq!(Probe::decode(wrong), Err(FramingError::Malformed("probe")));
        }
        assert_eq!(Probe::decode(changed(0, &[99])), Err(FramingError::UnknownVersion(99)));
    }

    #[test]
    fn load_must_be_finite_and_not_negative() {
        for load in [f32::NAN, f32::INFINITY, -0.1] {
            let wrong = Probe { report: Report { load, ..probe().report }, ..probe() };
            assert_eq!(wrong.encode(), Err(FramingError::Malformed("load")));
            let datagram = changed(18, &load.to_bits().to_be_bytes());
            assert_eq!(Probe::decode(datagram), Err(FramingError::Malformed("load")));
        }
    }
}
