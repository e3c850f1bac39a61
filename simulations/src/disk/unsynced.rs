//! What a crash leaves of changes that were not synced.

use rand::RngExt;

/// The changes of a file since its last sync.
#[derive(Debug)]
pub(super) struct Unsynced {
    /// The contents at the last sync.
    durable: Vec<u8>,
    changes: Vec<Change>,
}

#[derive(Debug)]
struct Change {
    position: usize,
    bytes: Vec<u8>,
    /// The length of the file after the change.
    length: usize,
}

impl Unsynced {
    /// Begins to record changes of a file with these contents.
    pub(super) fn since(contents: &[u8]) -> Self {
        Self { durable: contents.to_vec(), changes: Vec::new() }
    }

    pub(super) fn record(&mut self, position: usize, bytes: &[u8], length: usize) {
        self.changes.push(Change { position, bytes: bytes.to_vec(), length });
    }

    /// Returns the contents of the file after a crash. Of the data of each change, everything, the first
    /// part or nothing survives. File systems journal lengths, so these survive up to some change.
    pub(super) fn after_crash(self, random: &mut impl RngExt) -> Vec<u8> {
        let mut contents = self.durable;
        let surviving_lengths = random.random_range(0..=self.changes.len());
        for (number, change) in self.changes.iter().enumerate() {
            if number < surviving_lengths {
                contents.resize(change.length, 0);
            }
            let written = match random.random_range(0..3) {
                0 => 0,
                1 => random.random_range(0..=change.bytes.len()),
                _ => change.bytes.len(),
            };
            // Data beyond the end is lost.
            let place = contents.iter_mut().skip(change.position);
            place.zip(&change.bytes[..written]).for_each(|(byte, written)| *byte = *written);
        }
        contents
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;

    /// Returns all contents that crashes leave of the file "0000" after two changes.
    fn outcomes(changes: [(usize, &[u8], usize); 2]) -> BTreeSet<String> {
        let after = |seed| {
            let mut unsynced = Unsynced::since(b"0000");
            for (position, bytes, length) in changes {
                unsynced.record(position, bytes, length);
            }
            let contents = unsynced.after_crash(&mut SmallRng::seed_from_u64(seed));
            String::from_utf8(contents).unwrap().replace('\0', "_")
        };
        (0..1_000).map(after).collect()
    }

    #[test]
    fn each_write_survives_whole_in_part_or_not_at_all() {
        let left = outcomes([(0, b"11", 4), (2, b"22", 4)]);
        let expected =
            ["0000", "0020", "0022", "1000", "1020", "1022", "1100", "1120", "1122"].map(str::to_owned);
        assert_eq!(left, expected.into());
    }

    #[test]
    fn data_beyond_the_surviving_length_is_lost() {
        let left = outcomes([(0, b"", 6), (4, b"22", 6)]);
        assert_eq!(left, ["0000", "0000__", "00002_", "000022"].map(str::to_owned).into());
    }
}
