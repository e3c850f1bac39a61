//! The file that usage records are exported to, with one record on each line.

use std::io;
use std::path::Path;

use graticule_node_api::UsageRecord;
use graticule_node_runtime::world::{Disk, DiskFile};
use serde::Deserialize;

use crate::cli::{Failure, display_path};

/// A file of records. It is locked, so that only one export appends to it.
#[derive(Debug)]
pub(super) struct ExportFile {
    name: String,
    file: Box<dyn DiskFile>,
}

/// The part of a record that identifies it.
#[derive(Deserialize)]
struct Identified<'a> {
    id: &'a str,
}

impl ExportFile {
    /// Opens the file, and creates it if it is missing.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<Self, Failure> {
        let name = display_path(path);
        match disk.open(path) {
            Ok(file) => Ok(Self { name, file }),
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                Err(Failure::with_cause(name, "another export is writing this file; wait until it has ended"))
            }
            Err(error) => Err(Failure::with_cause(format!("cannot open {name}"), error)),
        }
    }

    /// Calls `found` with the id and the line of every record, and removes a last line that a crash has cut off. A file
    /// with other contents is refused and not changed. Must be called before the first append.
    pub(super) fn scan(&mut self, mut found: impl FnMut(&str, &[u8])) -> Result<(), Failure> {
        let length = self.file.length().map_err(|error| self.failed(&error))?;
        let mut rest = Unscanned { text: Vec::new(), line: 1 };
        for position in (0..length).step_by(READ_BYTES) {
            let buffered = rest.text.len();
            rest.text.resize(buffered + (length - position).min(READ_BYTES as u64) as usize, 0);
            self.file
                .read_exact_at(&mut rest.text[buffered..], position)
                .map_err(|error| self.failed(&error))?;
            rest.scan_lines(&mut found).map_err(|column| self.invalid(rest.line, column))?;
        }
        self.repair_end(&rest, length, found)
    }

    /// Ends or removes a last line without a line end. `length` is that of the file.
    fn repair_end(
        &mut self,
        rest: &Unscanned,
        length: u64,
        found: impl FnOnce(&str, &[u8]),
    ) -> Result<(), Failure> {
        let repaired = match id(&rest.text) {
            _ if rest.text.is_empty() => Ok(()),
            // It may be acknowledged already, if an editor has removed the last line end.
            Ok(id) => {
                found(id, &rest.text);
                self.file.write_all_at(b"\n", length)
            }
            Err(_) if is_cut_off(&rest.text) => self.file.set_length(length - rest.text.len() as u64),
            Err(error) => return Err(self.invalid(rest.line, error.column())),
        };
        repaired.map_err(|error| self.failed(&error))
    }

    /// Appends records. When this returns, the whole file is durable, including what an interrupted export
    /// has written.
    pub(super) fn append<'r>(
        &mut self,
        records: impl Iterator<Item = &'r UsageRecord>,
    ) -> Result<(), Failure> {
        let write = || {
            let mut text = Vec::new();
            for record in records {
                serde_json::to_writer(&mut text, record)?;
                text.push(b'\n');
            }
            self.file.write_all_at(&text, self.file.length()?)?;
            self.file.sync()
        };
        write().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> Failure {
        let name = &self.name;
        Failure::Failed(format!(
            "{name}: {error}; leave the file in place, fix the cause and run the command again"
        ))
    }

    fn invalid(&self, line: u64, column: usize) -> Failure {
        let location = format!("{}:{line}:{}", self.name, column.max(1));
        let advice = "remove the line if it is damaged, or export to a file that contains only records";
        Failure::Failed(format!("{location}: expected a usage record; {advice}"))
    }
}

/// The bytes that have been read and not yet scanned.
struct Unscanned {
    text: Vec<u8>,
    /// The number of the line that comes next, counted from 1.
    line: u64,
}

impl Unscanned {
    /// Consumes all complete lines, and calls `found` with each id and line. The error is a column in `self.line`.
    fn scan_lines(&mut self, mut found: impl FnMut(&str, &[u8])) -> Result<(), usize> {
        let complete = self.text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        for line in self.text[..complete].split_inclusive(|byte| *byte == b'\n') {
            found(id(line).map_err(|error| error.column())?, line);
            self.line += 1;
        }
        self.text.drain(..complete);
        let is_too_long = self.text.len() > LINE_BYTES_MAX && !is_cut_off(&self.text);
        if is_too_long || self.text.len() > READ_BYTES { Err(1) } else { Ok(()) }
    }
}

fn id(line: &[u8]) -> serde_json::Result<&str> {
    serde_json::from_slice::<Identified<'_>>(line).map(|record| record.id)
}

/// Returns whether `text` can be the beginning of a record, followed by the zeros that a power failure
/// leaves in place of unwritten data.
fn is_cut_off(text: &[u8]) -> bool {
    let written = &text[..text.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];
    written.len() <= LINE_BYTES_MAX && (written.starts_with(LINE_START) || LINE_START.starts_with(written))
}

const LINE_START: &[u8] = b"{\"id\":\"";
const LINE_BYTES_MAX: usize = 4_096;
const READ_BYTES: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_api::Usage;
    use graticule_node_runtime::world::World;

    use super::*;

    fn record(number: usize) -> UsageRecord {
        let usage = Usage { tenant: "acme".into(), consumer: None, requests: 1, bytes_up: 2, bytes_down: 3 };
        let start = "2026-12-25T18:00:00Z".into();
        let end = "2026-12-25T19:00:00Z".into();
        UsageRecord {
            id: format!("{number:032x}"),
            start,
            end,
            node: "eu-1".into(),
            region: "eu".into(),
            usage,
        }
    }

    /// Appends the records that the file lacks.
    fn export(path: &Path, records: &[UsageRecord]) -> Result<(), Failure> {
        let mut file = ExportFile::open(&*World::system().disk, path)?;
        let mut found = std::collections::BTreeSet::new();
        file.scan(|id, _| assert!(found.insert(id.to_owned()), "{id} occurs twice"))?;
        file.append(records.iter().filter(|record| !found.contains(&record.id)))
    }

    #[test]
    fn export_that_was_cut_off_at_any_byte_is_completed() {
        let directory = tempfile::tempdir().unwrap();
        let records = [record(1), record(2)];
        let path = directory.path().join("usage.jsonl");
        export(&path, &records).unwrap();
        let whole = fs::read(&path).unwrap();
        for length in 0..=whole.len() {
            let zeros = if length % 7 == 0 { 5_000 } else { 0 };
            fs::write(&path, [&whole[..length], &vec![0; zeros]].concat()).unwrap();
            export(&path, &records).unwrap();
            assert!(fs::read(&path).unwrap() == whole, "cut off after {length} bytes");
        }
    }

    #[test]
    fn records_are_found_in_a_file_of_several_reads() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage.jsonl");
        let records = (0..7_000).map(record).collect::<Vec<_>>();
        export(&path, &records[..6_999]).unwrap();
        export(&path, &records).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.len() > READ_BYTES);
        assert_eq!(text.lines().count(), 7_000);
    }

    #[test]
    fn file_with_other_contents_is_refused_and_not_changed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notes");
        let long = "x".repeat(2 * READ_BYTES);
        for (text, location) in
            [("{\"id\":\"a\"}\nsome text\n", ":2:1: "), ("some text", ":1:1: "), (&long, ":1:1: ")]
        {
            fs::write(&path, text).unwrap();
            let Err(Failure::Failed(message)) = export(&path, &[record(1)]) else { panic!("{location}") };
            assert!(message.contains(&format!("notes{location}expected a usage record")), "{message}");
            assert!(fs::read_to_string(&path).unwrap() == text);
        }
    }

    #[test]
    fn second_export_to_the_same_file_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage.jsonl");
        let _first = ExportFile::open(&*World::system().disk, &path).unwrap();
        assert!(matches!(export(&path, &[]), Err(Failure::Failed(text)) if text.contains("another export")));
    }
}
