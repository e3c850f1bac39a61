//! The settings of property tests, and the forms in which people save text.

use proptest::test_runner::{Config, RngSeed};

/// Returns the configuration for property tests that try the same cases in every run.
pub fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(7), failure_persistence: None, ..Config::default() }
}

/// Returns the bytes with which editors and shells save `text`, each with a name for messages.
pub fn saved_forms(text: &str) -> [(&'static str, Vec<u8>); 6] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        ("UTF-8", text.into()),
        ("no final line end", text.trim_end().into()),
        ("CRLF", text.replace('\n', "\r\n").into()),
        ("UTF-16, little endian", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16, big endian", windows.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("UTF-8 with a byte order mark", windows.into()),
    ]
}
