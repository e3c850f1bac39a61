//! Reading a unidirectional stream of HTTP/3 does not depend on how it is split, and no critical stream fails alone.
#![cfg_attr(not(test), no_main)]

use graticule_node_http::http3::{Error, PeerStreams, Scope, UniReader};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte says how the rest is split.
pub(crate) fn fuzz(input: &[u8]) {
    let Some((first, input)) = input.split_first() else { return };
    assert_eq!(read(input, usize::MAX), read(input, usize::from(*first) + 1));
}

fn read(input: &[u8], piece_bytes: usize) -> Result<(), Error> {
    let mut streams = PeerStreams::default();
    let mut stream = UniReader::default();
    let result = input.chunks(piece_bytes).try_for_each(|piece| streams.read(&mut stream, piece));
    let is_critical = stream.finish().is_err();
    assert!(!is_critical || result.err().is_none_or(|error| error.scope == Scope::Connection));
    result
}
