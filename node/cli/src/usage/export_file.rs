//! The file that usage records are exported to, with one record on each line.

use std::io;
use std::path::{Path, PathBuf};

use graticule_node_api::UsageRecord;
use graticule_node_runtime::world::{Disk, DiskFile};

use super::format::Format;
use crate::{Failure, display_path};

/// A file of records. It is locked, so that only one export appends to it.
#[derive(Debug)]
pub(super) struct ExportFile {
    path: PathBuf,
    name: String,
    file: Box<dyn DiskFile>,
    format: Format,
    /// The position of the first line, behind the byte order mark that an editor may have added.
    first_line: u64,
}

impl ExportFile {
    /// Opens the file, and creates it if it is missing. A file keeps the format of its contents, and is refused if
    /// another one is `required`. An empty file gets the required format, or else the one that its name suggests.
    pub(super) fn open(disk: &dyn Disk, path: &Path, required: Option<Format>) -> Result<Self, Failure> {
        let name = display_path(path);
        let cannot_open = |error: io::Error| {
            if error.kind() == io::ErrorKind::ResourceBusy {
                Failure::with_cause(&name, "another export is writing this file; wait until it has ended")
            } else {
                Failure::with_cause(format!("cannot open {name}"), error)
            }
        };
        #[expect(clippy::disallowed_methods, reason = "an export is not a store")]
        let file = disk.open(path).map_err(cannot_open)?;
        let mut start = vec![0; file.length().map_err(cannot_open)?.min(LINE_BYTES_MAX as u64) as usize];
        file.read_exact_at(&mut start, 0).map_err(cannot_open)?;
        // Records are appended in place, so the file cannot be decoded like others, and must be UTF-8.
        let text = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&start);
        let first_line = (start.len() - text.len()) as u64;
        let format = Format::of_contents(text).or(required).unwrap_or_else(|| Format::of_name(path));
        if let Some(required) = required.filter(|required| !format.satisfies(*required)) {
            return Err(Failure::Failed(format!(
                "{name}: the file contains {}, so {} cannot be appended; complete its export in that format, \
                 then export to a new file",
                format.name(),
                required.name()
            )));
        }
        Ok(Self { path: path.to_owned(), name, file, format, first_line })
    }

    /// Opens the file beside this one that gets the records of models: `usage.models.csv` for `usage.csv`.
    pub(super) fn open_for_models(&self, disk: &dyn Disk) -> Result<Self, Failure> {
        let is_named_csv = Format::of_name(&self.path) == Format::Csv;
        let mut path =
            if is_named_csv { self.path.with_extension("") } else { self.path.clone() }.into_os_string();
        path.push(".models.csv");
        Self::open(disk, Path::new(&path), self.format.for_models())
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    pub(super) fn length(&self) -> Result<u64, Failure> {
        self.file.length().map_err(|error| self.failed(&error))
    }

    /// Calls `found` with the id and the line of every record, and removes a last line that a crash has cut off. A file
    /// with other contents is refused and not changed. Must be called before the first append.
    pub(super) fn scan(&mut self, mut found: impl FnMut(&str, &[u8])) -> Result<(), Failure> {
        let length = self.length()?;
        let mut rest = Unscanned { format: self.format, text: Vec::new(), line: 1 };
        for position in (self.first_line..length).step_by(READ_BYTES) {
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
        let repaired = match self.format.id(&rest.text, rest.line) {
            _ if rest.text.is_empty() => Ok(()),
            // It may be acknowledged already, if an editor has removed the last line end.
            Ok(id) => {
                if let Some(id) = id {
                    found(id, &rest.text);
                }
                let missing = if rest.text.ends_with(b"\r") { "\n" } else { self.format.line_end() };
                self.file.write_all_at(missing.as_bytes(), length)
            }
            Err(_) if rest.is_cut_off() => self.file.set_length(length - rest.text.len() as u64),
            Err(column) => return Err(self.invalid(rest.line, column)),
        };
        repaired.map_err(|error| self.failed(&error))
    }

    /// Appends records, after the header if the file is empty. When this returns, the whole file is durable,
    /// including what an interrupted export has written.
    pub(super) fn append<'r>(
        &mut self,
        records: impl Iterator<Item = &'r UsageRecord>,
    ) -> Result<(), Failure> {
        let write = || {
            let length = self.file.length()?;
            let mut text = match self.format.header() {
                Some(header) if length == self.first_line => [header, self.format.line_end()].concat(),
                _ => String::new(),
            };
            for record in records {
                text.push_str(&self.format.line(record)?);
            }
            self.file.write_all_at(text.as_bytes(), length)?;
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
        if let Some(header) = self.format.header().filter(|_| line == 1) {
            return Failure::Failed(format!(
                "{location}: expected the header `{header}`; export to a new file"
            ));
        }
        let advice =
            "end lines with LF or CRLF, remove a damaged one, or export to a file that contains only records";
        Failure::Failed(format!("{location}: expected a usage record; {advice}"))
    }
}

/// The bytes that have been read and not yet scanned.
struct Unscanned {
    format: Format,
    text: Vec<u8>,
    /// The number of the line that comes next, counted from 1.
    line: u64,
}

impl Unscanned {
    /// Consumes all complete lines, and calls `found` with each id and line. The error is a column in `self.line`.
    fn scan_lines(&mut self, mut found: impl FnMut(&str, &[u8])) -> Result<(), usize> {
        let complete = self.text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        for line in self.text[..complete].split_inclusive(|byte| *byte == b'\n') {
            if let Some(id) = self.format.id(line, self.line)? {
                found(id, line);
            }
            self.line += 1;
        }
        self.text.drain(..complete);
        let is_too_long = self.text.len() > LINE_BYTES_MAX && !self.is_cut_off();
        if is_too_long || self.text.len() > READ_BYTES { Err(1) } else { Ok(()) }
    }

    /// Returns whether the text can be the beginning of a line, followed by the zeros that a power failure
    /// leaves in place of unwritten data.
    fn is_cut_off(&self) -> bool {
        let written = &self.text[..self.text.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];
        written.len() <= LINE_BYTES_MAX && self.format.can_begin(written, self.line)
    }
}

const LINE_BYTES_MAX: usize = 4_096;
const READ_BYTES: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_api::Usage;
    use graticule_node_runtime::world::World;

    use super::*;

    fn record(number: usize) -> UsageRecord {
        let usage = Usage {
            life: None,
            plan: None,
            tenant: "acme".into(),
            consumer: None,
            requests: 1,
            bytes_up: 2,
            bytes_down: 3,
            cache_hits: 0,
        };
        let start = "2026-12-25T18:00:00Z".into();
        let end = "2026-12-25T19:00:00Z".into();
        UsageRecord {
            id: format!("{number:032x}"),
            start,
            end,
            node: "eu-1".into(),
            region: "eu".into(),
            usage,
            model: None,
            free: false,
        }
    }

    /// Appends the records that the file lacks.
    fn export(path: &Path, records: &[UsageRecord]) -> Result<(), Failure> {
        let mut file = ExportFile::open(&*World::system().disk, path, None)?;
        let mut found = std::collections::BTreeSet::new();
        file.scan(|id, _| assert!(found.insert(id.to_owned()), "{id} occurs twice"))?;
        file.append(records.iter().filter(|record| !found.contains(&record.id)))
    }

    #[test]
    fn export_that_was_cut_off_at_any_byte_is_completed() {
        let directory = tempfile::tempdir().unwrap();
        let records = [record(1), record(2)];
        for name in ["usage.jsonl", "usage.csv"] {
            let path = directory.path().join(name);
            export(&path, &records).unwrap();
            let whole = fs::read(&path).unwrap();
            for length in 0..=whole.len() {
                for zeros in [0, 5_000] {
                    fs::write(&path, [&whole[..length], &vec![0; zeros]].concat()).unwrap();
                    export(&path, &records).unwrap();
                    assert!(fs::read(&path).unwrap() == whole, "{name}: {length} bytes and {zeros} zeros");
                }
            }
        }
    }

    #[test]
    fn records_are_found_in_a_file_of_several_reads() {
        let directory = tempfile::tempdir().unwrap();
        let records = (0..12_000).map(record).collect::<Vec<_>>();
        for (name, lines) in [("usage.jsonl", 12_000), ("usage.csv", 12_001)] {
            let path = directory.path().join(name);
            export(&path, &records[..11_999]).unwrap();
            export(&path, &records).unwrap();
            let text = fs::read_to_string(&path).unwrap();
            assert!(text.len() > READ_BYTES);
            assert_eq!(text.lines().count(), lines);
        }
    }

    #[test]
    fn acknowledged_row_is_kept_if_an_editor_has_changed_the_line_ends() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage.csv");
        export(&path, &[record(1)]).unwrap();
        let edited = fs::read_to_string(&path).unwrap().replace('\r', "");
        fs::write(&path, edited.trim_end()).unwrap();
        export(&path, &[]).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap().replace('\r', ""), edited);
    }

    #[test]
    fn file_keeps_its_format_whatever_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let disk = World::system().disk;
        for (name, format, other) in
            [("usage.csv", Format::JsonLines, Format::Csv), ("usage.jsonl", Format::Csv, Format::JsonLines)]
        {
            let path = directory.path().join(name);
            ExportFile::open(&*disk, &path, Some(format)).unwrap().append([record(1)].iter()).unwrap();
            let before = fs::read_to_string(&path).unwrap();
            let Err(Failure::Failed(message)) = ExportFile::open(&*disk, &path, Some(other)) else {
                panic!("{name}")
            };
            assert!(message.contains(&format!("the file contains {}", format.name())), "{message}");
            export(&path, &[record(1), record(2)]).unwrap();
            assert_eq!(
                fs::read_to_string(&path).unwrap(),
                before + format.line(&record(2)).unwrap().as_str()
            );
        }
    }

    #[test]
    fn other_csv_is_refused_and_not_changed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage.csv");
        let header = Format::Csv.header().unwrap();
        let json = Format::JsonLines.line(&record(1)).unwrap();
        for (text, expected) in [
            ("month,tenant\r\n".to_owned(), ":1:1: expected the header"),
            (format!("{header},price"), ":1:1: expected the header"),
            (format!("{header}\r\n{json}"), ":2:1: expected a usage record"),
            (format!("{header}\r\ntotal,12"), ":2:1: expected a usage record"),
        ] {
            fs::write(&path, &text).unwrap();
            let Err(Failure::Failed(message)) = export(&path, &[record(1)]) else { panic!("{text}") };
            assert!(message.contains(expected), "{message}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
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
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn last_line_that_is_more_than_an_unfinished_record_is_refused_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage");
        let json = Format::JsonLines.line(&record(1)).unwrap().repeat(2);
        let (header, row) = (Format::Csv.header().unwrap(), Format::Csv.line(&record(1)).unwrap());
        let row = row.trim_end();
        for text in [
            json.replace('\n', "\r"),
            json.replace('\n', ""),
            format!("{header}\r\n{row}\r{row}\r"),
            format!("{header}\r\n{row},paid"),
            format!("{header}\r\n{}", row.replace("2026-12-25T19:00:00Z", "25.12.2026 19:00")),
        ] {
            fs::write(&path, &text).unwrap();
            let Err(Failure::Failed(message)) = export(&path, &[]) else { panic!("{text}") };
            assert!(message.contains("expected a usage record"), "{message}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn blank_line_of_an_editor_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage");
        let text = Format::JsonLines.line(&record(1)).unwrap() + "\n";
        fs::write(&path, &text).unwrap();
        assert!(export(&path, &[]).is_ok());
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }

    #[test]
    fn second_export_to_the_same_file_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usage.jsonl");
        let _first = ExportFile::open(&*World::system().disk, &path, None).unwrap();
        assert!(matches!(export(&path, &[]), Err(Failure::Failed(text)) if text.contains("another export")));
    }

    #[test]
    fn export_continues_behind_a_byte_order_mark() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["usage.csv", "usage.jsonl"] {
            let path = directory.path().join(name);
            export(&path, &[record(1), record(2)]).unwrap();
            let whole = fs::read_to_string(&path).unwrap();
            fs::remove_file(&path).unwrap();
            export(&path, &[record(1)]).unwrap();
            fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path).unwrap())).unwrap();
            export(&path, &[record(1), record(2)]).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("\u{feff}{whole}"), "{name}");
        }
    }
}
