//! Reads complete lines from a file that another process appends to.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

/// Reads complete lines from a file that another process appends to.
#[derive(Debug, Default)]
pub(super) struct WholeLines {
    read_bytes: u64,
    /// The start of a line that is not complete yet.
    rest: Vec<u8>,
}

impl WholeLines {
    /// Returns all new complete lines.
    pub(super) fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(self.read_bytes))?;
        self.read_bytes += file.take(READ_BYTES_MAX).read_to_end(&mut self.rest)? as u64;
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let rest = self.rest.split_off(end);
        Ok(std::mem::replace(&mut self.rest, rest))
    }
}

/// Maximum number of bytes read from one log at a time.
const READ_BYTES_MAX: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn line_is_returned_once_and_only_when_it_is_complete() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut lines = WholeLines::default();
        for (written, read) in [("a\nb", "a\n"), ("c", ""), ("\n\nd", "bc\n\n"), ("", "")] {
            file.write_all(written.as_bytes()).unwrap();
            assert_eq!(String::from_utf8(lines.read(file.path()).unwrap()).unwrap(), read);
        }
    }
}
