//! Reads a file that a command names, or standard input.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use crate::Failure;

/// Calls `read` with the file, or with standard input for `-`.
pub(super) fn read<T>(
    path: &Path,
    read: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
) -> Result<T, Failure> {
    let result = if path.as_os_str() == "-" {
        read(&mut io::stdin().lock())
    } else {
        File::open(path).and_then(|file| read(&mut BufReader::new(file)))
    };
    result.map_err(|error| Failure::with_cause(format!("cannot read {}", path.display()), error))
}
