//! Detects authentication that applies to a connection instead of a request: NTLM and Negotiate (RFC
//! 4559).
//!
//! A server that has accepted such credentials attributes all later requests on the connection to the
//! same user. A backend connection that has carried them must therefore not be shared with other
//! clients.

use super::Headers;

/// The effect of a request's credentials on the connection that carries the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionAuth {
    /// The request has no credentials, or they apply to this request only.
    None,
    /// The credentials may authenticate the connection, and are complete in this request, such as a
    /// Kerberos ticket.
    SingleStep,
    /// The credentials are one step of the NTLM handshake, which takes several requests on one
    /// connection.
    NtlmHandshake,
}

impl ConnectionAuth {
    /// Classifies the credentials in a request's headers. If there are several, in one line or in many,
    /// the most restrictive result is returned.
    pub fn of_request(headers: &Headers) -> Self {
        if !headers.contains("authorization") && !headers.contains("proxy-authorization") {
            return Self::None;
        }
        let mut found = Self::None;
        for token in tokens(headers, "authorization").chain(tokens(headers, "proxy-authorization")) {
            if has_ntlm_message(token) {
                return Self::NtlmHandshake;
            }
            found = Self::SingleStep;
        }
        found
    }
}

/// Returns whether the headers of a response indicate that its connection is authenticated or in the
/// middle of a handshake: by `Persistent-Auth`, or by a challenge with a token. A challenge without a
/// token only asks for credentials.
#[inline]
pub fn is_connection_authenticated(headers: &Headers) -> bool {
    headers.get("persistent-auth").is_some_and(|value| !value.eq_ignore_ascii_case(b"false"))
        || headers.contains("www-authenticate")
            && tokens(headers, "www-authenticate").any(|token| !token.is_empty())
}

/// Returns the token after the scheme of each connection-based credential or challenge; empty if it has
/// none.
fn tokens<'h>(headers: &'h Headers, name: &'h str) -> impl Iterator<Item = &'h [u8]> {
    headers.get_all(name).flat_map(|line| {
        // Tokens of other schemes can be long, so lines without a comma are not split.
        let parts_max = if line.contains(&b',') { usize::MAX } else { 1 };
        line.splitn(parts_max, |byte| *byte == b',').filter_map(token)
    })
}

fn token(credentials: &[u8]) -> Option<&[u8]> {
    let credentials = credentials.trim_ascii();
    let scheme_bytes = credentials.iter().position(u8::is_ascii_whitespace).unwrap_or(credentials.len());
    let (scheme, token) = credentials.split_at(scheme_bytes);
    SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known)).then(|| token.trim_ascii_start())
}

/// Returns whether a base64 token contains a client message of the NTLM handshake, either raw or wrapped
/// in SPNEGO.
fn has_ntlm_message(token: &[u8]) -> bool {
    let mut bits = 0_u32;
    let mut bits_pending = 0;
    let mut window = 0_u128;
    for sextet in token.iter().map_while(|letter| sextet(*letter)) {
        bits = bits << 6 | u32::from(sextet);
        bits_pending += 6;
        if bits_pending >= 8 {
            bits_pending -= 8;
            window = (window << 8 | u128::from(bits >> bits_pending & 0xff)) & NTLM_HEAD_MASK;
            if NTLM_HEADS.contains(&window) {
                return true;
            }
        }
    }
    false
}

/// Decodes one base64 character to its 6-bit value (RFC 4648, section 4).
fn sextet(letter: u8) -> Option<u8> {
    match letter {
        b'A'..=b'Z' => Some(letter - b'A'),
        b'a'..=b'z' => Some(letter - b'a' + 26),
        b'0'..=b'9' => Some(letter - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    }
}

/// Schemes that authenticate a connection. `Nego2`, `Kerberos` and `CredSSP` are Windows-specific
/// variants of Negotiate.
const SCHEMES: [&[u8]; 5] = [b"negotiate", b"ntlm", b"nego2", b"kerberos", b"credssp"];
/// The first 12 bytes of the messages that a client sends: the signature `NTLMSSP\0`, and the message
/// type as 32 bits in little-endian order, which is 1 for NEGOTIATE and 3 for AUTHENTICATE (MS-NLMP,
/// section 2.2.1).
const NTLM_HEADS: [u128; 2] = [0x4e54_4c4d_5353_5000_0100_0000, 0x4e54_4c4d_5353_5000_0300_0000];
const NTLM_HEAD_MASK: u128 = (1 << 96) - 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::ConnectionAuth::{None, NtlmHandshake, SingleStep};
    use super::*;

    /// The first bytes of the NEGOTIATE and AUTHENTICATE messages that clients send.
    const TYPE_1: &str = "TlRMTVNTUAABAAAAB4IIogAAAAAAAAAAAAAAAAAAAAA=";
    const TYPE_3: &str = "TlRMTVNTUAADAAAAGAAYAHIAAAA=";
    /// A SPNEGO token with the first NTLM message. Its signature is not aligned to a group of base64
    /// characters.
    const WRAPPED: &str =
        "YEAGBisGAQUFAqA2MDSgDjAMBgorBgEEAYI3AgIKoiIEIE5UTE1TU1AAAQAAABeCCOIAAAAAAAAAAAAAAAAAAAAA";
    /// The beginning of a SPNEGO token with a Kerberos ticket.
    const TICKET: &str = "YIIGhgYGKwYBBQUCoIIGejCCBnagMDAuBgkqhkiC9xIBAgIGCSqGSIb3EgECAgYKKwYBBAGCNwICCg==";

    fn headers(lines: &[(&'static str, &str)]) -> Headers {
        lines.iter().copied().collect()
    }

    fn of(value: &str) -> ConnectionAuth {
        ConnectionAuth::of_request(&headers(&[("authorization", value)]))
    }

    #[test]
    fn request_based_schemes_do_not_affect_the_connection() {
        assert_eq!(ConnectionAuth::of_request(&Headers::new()), None);
        for value in
            ["", "Basic bnRsbTpudGxt", "Bearer NTLM", "Digest username=\"a, b\", nc=1", "NTLMv9 x", ","]
        {
            assert_eq!(of(value), None, "{value}");
        }
    }

    #[test]
    fn connection_based_schemes_are_found_in_any_case_and_position() {
        for value in [
            "NTLM alice",
            "ntlm",
            "Negotiate",
            "nEGOTIATE\tabc",
            "  Kerberos x",
            "Basic eA==, NTLM alice",
            "Basic eA==,Negotiate x, Digest nc=1",
        ] {
            assert_eq!(of(value), SingleStep, "{value}");
        }
        assert_eq!(of(&format!("Negotiate {TICKET}")), SingleStep);
        let lines = [("authorization", "Basic eA=="), ("authorization", "NTLM alice")];
        assert_eq!(ConnectionAuth::of_request(&headers(&lines)), SingleStep);
        assert_eq!(ConnectionAuth::of_request(&headers(&[("proxy-authorization", "NTLM a")])), SingleStep);
    }

    #[test]
    fn ntlm_handshake_is_distinguished_from_kerberos_tickets() {
        for token in [TYPE_1, TYPE_3, WRAPPED] {
            for scheme in ["NTLM", "negotiate"] {
                assert_eq!(of(&format!("{scheme} {token}")), NtlmHandshake, "{scheme} {token}");
            }
            assert_eq!(of(&format!("Negotiate {TICKET}, NTLM {token}")), NtlmHandshake);
            assert_eq!(of(&format!("Bearer {token}")), None);
        }
        // A message that only servers send, and truncated messages.
        for token in ["TlRMTVNTUAACAAAA", "TlRMTVNTUAAB", "TlRMTVNTUAAB AAAA"] {
            assert_eq!(of(&format!("NTLM {token}")), SingleStep, "{token}");
        }
    }

    #[test]
    fn response_headers_indicate_an_authenticated_connection() {
        for (line, expected) in [
            (("persistent-auth", "true"), true),
            (("persistent-auth", "False"), false),
            (("www-authenticate", "Negotiate oYG2MIGzoAMKAQCh"), true),
            (("www-authenticate", "Basic realm=\"x\", ntlm TlRMTVNTUAACAAAA"), true),
            (("www-authenticate", "Negotiate, NTLM"), false),
            (("www-authenticate", "Basic realm=\"NTLM\""), false),
            (("content-type", "text/plain"), false),
        ] {
            assert_eq!(is_connection_authenticated(&headers(&[line])), expected, "{line:?}");
        }
    }

    proptest! {
        #[test]
        fn ntlm_message_is_found_at_any_offset(before in prop::collection::vec(any::<u8>(), 0..40), last: bool) {
            let kind = if last { 3 } else { 1 };
            let token = [&before[..], b"NTLMSSP\0", &[kind, 0, 0, 0]].concat();
            let value = format!("Negotiate {}", encode(&token));
            prop_assert_eq!(of(&value), NtlmHandshake);
        }

        #[test]
        fn arbitrary_headers_do_not_panic(value in "[ -~]{0,60}") {
            of(&value);
            is_connection_authenticated(&headers(&[("www-authenticate", &value)]));
        }
    }

    fn encode(bytes: &[u8]) -> String {
        let letters: Vec<char> = ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['+', '/']).collect();
        let bits: Vec<u8> =
            bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)).collect();
        let letter = |bits: &[u8]| {
            let value = (0..6).fold(0, |value, at| value << 1 | usize::from(*bits.get(at).unwrap_or(&0)));
            letters[value]
        };
        bits.chunks(6).map(letter).collect()
    }
}
