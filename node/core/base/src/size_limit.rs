//! Limits the size of what is read from a file or a pipe.

use std::io::{self, Read};

/// Reads `input` to its end. More than `bytes_max` bytes are an error, as of [`check_length`].
pub fn read_limited(input: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut contents)?;
    check_length(contents.len(), bytes_max)?;
    Ok(contents)
}

/// Returns an error of kind `FileTooLarge` that names the limit, if `bytes` exceeds it.
pub fn check_length(bytes: usize, bytes_max: usize) -> io::Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message = format!("larger than the limit of {bytes_max} bytes");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_refused_with_the_limit() {
        assert_eq!(read_limited(&b"abc"[..], 3).unwrap(), b"abc");
        let error = read_limited(io::repeat(b'a'), 3).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(error.to_string(), "larger than the limit of 3 bytes");
    }
}
