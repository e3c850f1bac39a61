//! Writes the controller's log, which quotes the resources of other people.

use std::io::{self, Write};

use graticule_node_base::terminal::escaped;

/// Standard error, with escapes for the characters that would control a terminal. Each write is a whole line.
pub(crate) struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(escaped(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
