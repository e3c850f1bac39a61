//! Tests of the changes that readers get, whenever they read.

use proptest::prelude::*;

use super::*;

/// The entries that a reader has received.
#[derive(Default)]
struct Reader {
    position: Option<LogPosition>,
    known: BTreeMap<String, String>,
}

impl Reader {
    fn read(&mut self, log: &ChangeLog, bytes_max: usize) -> Delta {
        let delta = log.since(self.position, bytes_max);
        if delta.is_complete {
            self.known.clear();
        }
        for (key, value) in &delta.entries {
            self.known.insert(key.to_string(), value.to_string());
        }
        for key in &delta.removed {
            assert!(self.known.remove(&**key).is_some() || !delta.is_complete, "{key}");
        }
        self.position = Some(delta.position);
        delta
    }
}

fn entries(log: &ChangeLog) -> BTreeMap<String, String> {
    log.entries().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[derive(Debug, Clone)]
enum Step {
    Set(u8, u8),
    Remove(u8),
    Replace(bool, Vec<(u8, u8)>),
    Read(usize, usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0u8..12, any::<u8>()).prop_map(|(key, value)| Step::Set(key, value)),
        (0u8..12).prop_map(Step::Remove),
        (any::<bool>(), prop::collection::vec((0u8..6, any::<u8>()), 0..4))
            .prop_map(|(prefix, entries)| Step::Replace(prefix, entries)),
        (0usize..3, 1usize..20).prop_map(|(reader, bytes_max)| Step::Read(reader, bytes_max)),
    ];
    prop::collection::vec(step, 0..60)
}

fn key(number: u8) -> String {
    format!("{}/{number}", if number < 6 { "a" } else { "b" })
}

proptest! {
    #[test]
    fn every_reader_converges_to_the_entries_of_the_log(steps in steps()) {
        let mut log = ChangeLog::new(7);
        let mut readers: [Reader; 3] = Default::default();
        for step in steps {
            match step {
                Step::Set(number, value) => log.set(&key(number), &value.to_string()),
                Step::Remove(number) => log.remove(&key(number)),
                Step::Replace(is_first, entries) => {
                    let offset = if is_first { 0 } else { 6 };
                    let entries: BTreeMap<_, _> =
                        entries.into_iter().map(|(at, value)| (key(at + offset), value.to_string())).collect();
                    let prefix = if is_first { "a/" } else { "b/" };
                    log.replace(prefix, &entries);
                    let retained = log.entries().filter(|(key, _)| key.starts_with(prefix)).count();
                    prop_assert_eq!(retained, entries.len());
                }
                Step::Read(reader, bytes_max) => drop(readers[reader].read(&log, bytes_max)),
            }
        }
        for mut reader in readers {
            while reader.read(&log, 10).has_more {}
            prop_assert_eq!(&reader.known, &entries(&log));
            let nothing = reader.read(&log, 10);
            prop_assert!(nothing.entries.is_empty() && nothing.removed.is_empty() && !nothing.is_complete);
        }
    }

    #[test]
    fn position_round_trips_as_text(log: u64, version: u64) {
        let position = LogPosition { log, version };
        prop_assert_eq!(position.to_string().parse(), Ok(position));
    }
}

#[test]
fn reader_with_unknown_or_outdated_position_gets_a_complete_delta() {
    let mut log = ChangeLog::new(1);
    log.set("kept", "1");
    let mut reader = Reader::default();
    assert!(reader.read(&log, 100).is_complete);
    for number in 0..=REMOVALS_MAX {
        log.set(&number.to_string(), "x");
        log.remove(&number.to_string());
    }
    assert!(log.changed.len() <= REMOVALS_MAX + 1, "{}", log.changed.len());
    assert!(reader.read(&log, 100).is_complete);
    assert!(!reader.read(&log, 100).is_complete);
    assert!(reader.read(&ChangeLog::new(2), 100).is_complete);
    assert!(reader.known.is_empty());
}

#[test]
fn trim_does_not_remove_entries_from_readers() {
    let mut log = ChangeLog::new(1);
    let mut reader = Reader::default();
    for number in 0..5 {
        log.set(&number.to_string(), "x");
        reader.read(&log, 100);
    }
    log.trim(2);
    let keys: Vec<_> = log.entries().map(|(key, _)| key).collect();
    assert_eq!(keys, ["3", "4"]);
    assert!(!reader.read(&log, 100).is_complete);
    assert_eq!(reader.known.len(), 5);
}

#[test]
fn malformed_positions_are_rejected() {
    for text in ["", "1", "-", "1-", "-1", "x-1", "1-x", "1-2-3"] {
        assert_eq!(text.parse::<LogPosition>(), Err(LogPositionError), "{text}");
    }
}
