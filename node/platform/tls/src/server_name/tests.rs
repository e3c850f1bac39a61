//! Tests of the reader of server names, also against the TLS library.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use rustls::server::Acceptor;

use super::*;

fn vector(width_bytes: usize, bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[4 - width_bytes..], bytes].concat()
}

fn extension(kind: u16, data: &[u8]) -> Vec<u8> {
    [&kind.to_be_bytes()[..], &vector(2, data)].concat()
}

/// Returns the extension with these names, each of which has its type.
fn names(entries: &[(u8, &str)]) -> Vec<u8> {
    let entries = entries.iter().map(|(kind, name)| [vec![*kind], vector(2, name.as_bytes())].concat());
    extension(0, &vector(2, &entries.collect::<Vec<_>>().concat()))
}

/// Returns the message of version 3.`minor`, in which `excess` follows the extensions.
fn hello(minor: u8, extensions: &[u8], excess: &[u8]) -> Vec<u8> {
    let suites = vector(2, &[0xc0, 0x2b]);
    let body = [&[3, minor][..], &[7; 32], &[0], &suites, &[1, 0], &vector(2, extensions), excess].concat();
    [vec![1], vector(3, &body)].concat()
}

fn records(message: &[u8], fragment_bytes: usize) -> Vec<u8> {
    message
        .chunks(fragment_bytes)
        .flat_map(|fragment| [vec![22, 3, 1], vector(2, fragment)].concat())
        .collect()
}

fn read(input: &[u8]) -> Progress {
    ServerNameReader::default().read(input)
}

/// Returns the name that the library sees, or an error unless it accepts the input.
fn read_by_library(mut input: &[u8]) -> Result<Option<String>, ()> {
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut input).map_err(drop)? > 0 {}
    let accepted = acceptor.accept().map_err(drop)?.ok_or(())?;
    Ok(accepted.client_hello().server_name().map(str::to_owned))
}

/// The one extension that the library demands.
fn signature_algorithms() -> Vec<u8> {
    extension(13, &vector(2, &[4, 3]))
}

#[test]
fn name_is_found_where_the_library_rejects_the_hello() {
    for minor in 0..=3 {
        let input = records(&hello(minor, &names(&[(0, "Shop.example")]), b""), 100);
        assert_eq!(read_by_library(&input), Err(()));
        assert_eq!(read(&input), Progress::Named("Shop.example".to_owned()));
    }
}

#[test]
fn ambiguous_or_invalid_hello_has_no_name() {
    let one = names(&[(0, "a.example")]);
    for (what, message) in [
        ("no extension", hello(1, b"", b"")),
        ("two extensions", hello(1, &[one.clone(), names(&[(0, "b.example")])].concat(), b"")),
        ("two names", hello(1, &names(&[(0, "a.example"), (0, "b.example")]), b"")),
        ("another type", hello(1, &names(&[(1, "a.example")]), b"")),
        ("an address", hello(1, &names(&[(0, "192.0.2.1")]), b"")),
        ("a zero byte", hello(1, &names(&[(0, "a.example\0.b.example")]), b"")),
        ("a port", hello(1, &names(&[(0, "a.example:443")]), b"")),
        ("an empty name", hello(1, &names(&[(0, "")]), b"")),
        ("a broken extension", hello(1, &[&one[..], &[0, 5, 0, 9]].concat(), b"")),
        ("bytes after the extensions", hello(1, &one, &one)),
        ("another message", vec![2]),
    ] {
        assert_eq!(read(&records(&message, 100)), Progress::Nameless, "{what}");
    }
}

#[test]
fn other_records_end_the_search_at_their_header() {
    for header in
        [b"GET /", b"\x17\x03\x01\0\x01", b"\x16\x02\0\0\x01", b"\x16\x03\x01\0\0", b"\x16\x03\x01\x40\x01"]
    {
        assert_eq!(read(header), Progress::Nameless);
        assert_eq!(read(&[&records(&[1, 0], 1), &header[..]].concat()), Progress::Nameless);
    }
}

proptest! {
    #[test]
    fn name_is_found_with_the_last_byte_however_it_is_split(
        name in "[a-zA-Z][a-z0-9]{0,20}\\.example",
        others in vec((1..=u16::MAX, vec(any::<u8>(), 0..40)), 0..6),
        position in any::<Index>(),
        fragment_bytes in 1..300_usize,
    ) {
        let mut extensions: Vec<_> = others.iter().map(|(kind, data)| extension(*kind, data)).collect();
        extensions.insert(position.index(extensions.len() + 1), names(&[(0, &name)]));
        let input = records(&hello(1, &extensions.concat(), b""), fragment_bytes);
        let mut reader = ServerNameReader::default();
        for length in 0..input.len() {
            prop_assert_eq!(reader.read(&input[..length]), Progress::Incomplete);
        }
        prop_assert_eq!(reader.read(&input), Progress::Named(name));
    }

    #[test]
    fn damaged_hello_never_has_another_name_than_for_the_library(
        damage in vec((any::<Index>(), prop_oneof![0..32_u8, any::<u8>()]), 0..4),
        fragment_bytes in 4..200_usize,
    ) {
        // One changed byte makes the last extension a second name.
        let mut decoy = names(&[(0, "b.example")]);
        decoy[0] = 0xfa;
        let extensions = [names(&[(0, "a.example")]), signature_algorithms(), decoy].concat();
        let mut input = records(&hello(3, &extensions, b""), fragment_bytes);
        prop_assert_eq!(read_by_library(&input), Ok(Some("a.example".to_owned())));
        for (at, byte) in damage {
            *at.get_mut(&mut input) = byte;
        }
        if let (Progress::Named(name), Ok(expected)) = (read(&input), read_by_library(&input)) {
            prop_assert_eq!(Some(name.to_ascii_lowercase()), expected);
        }
    }

    #[test]
    fn arbitrary_message_is_decided_when_it_is_complete(body in vec(prop_oneof![0..4_u8, any::<u8>()], 0..200)) {
        let input = records(&[vec![1], vector(3, &body)].concat(), 64);
        prop_assert_ne!(read(&input), Progress::Incomplete);
    }
}
