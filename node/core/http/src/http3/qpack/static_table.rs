//! The static table of QPACK (RFC 9204, appendix A), and the search in it.

/// The index of an entry that is equal to a line, or that has its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Match {
    Line(usize),
    Name(usize),
}

#[inline]
pub(super) fn find(name: &[u8], value: &[u8]) -> Option<Match> {
    let mut found = None;
    let mut index = usize::from(CHAINS.first[hash(name)]);
    while let Some(entry) = ENTRIES.get(index) {
        if entry.0.as_bytes() == name {
            if entry.1.as_bytes() == value {
                return Some(Match::Line(index));
            }
            found = found.or(Some(Match::Name(index)));
        }
        index = usize::from(CHAINS.next[index]);
    }
    found
}

#[inline]
const fn hash(name: &[u8]) -> usize {
    match name {
        [first, .., last] => (name.len() * 37 + *first as usize * 11 + *last as usize) % HASHES,
        _ => 0,
    }
}

/// The indexes of the entries with each hash, as ascending lists that end with an index outside the table.
struct Chains {
    first: [u8; HASHES],
    next: [u8; ENTRIES.len()],
}

static CHAINS: Chains = {
    let mut chains = Chains { first: [u8::MAX; _], next: [u8::MAX; _] };
    let mut index = ENTRIES.len();
    while index > 0 {
        index -= 1;
        let hash = hash(ENTRIES[index].0.as_bytes());
        chains.next[index] = chains.first[hash];
        chains.first[hash] = index as u8;
    }
    chains
};

const HASHES: usize = 256;

pub(super) const STATUS_200: usize = 25;

/// The name and value of each entry.
pub(super) static ENTRIES: [(&str, &str); 99] = [
    (":authority", ""),
    (":path", "/"),
    ("age", "0"),
    ("content-disposition", ""),
    ("content-length", "0"),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("referer", ""),
    ("set-cookie", ""),
    (":method", "CONNECT"),
    (":method", "DELETE"),
    (":method", "GET"),
    (":method", "HEAD"),
    (":method", "OPTIONS"),
    (":method", "POST"),
    (":method", "PUT"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "103"),
    (":status", "200"),
    (":status", "304"),
    (":status", "404"),
    (":status", "503"),
    ("accept", "*/*"),
    ("accept", "application/dns-message"),
    ("accept-encoding", "gzip, deflate, br"),
    ("accept-ranges", "bytes"),
    ("access-control-allow-headers", "cache-control"),
    ("access-control-allow-headers", "content-type"),
    ("access-control-allow-origin", "*"),
    ("cache-control", "max-age=0"),
    ("cache-control", "max-age=2592000"),
    ("cache-control", "max-age=604800"),
    ("cache-control", "no-cache"),
    ("cache-control", "no-store"),
    ("cache-control", "public, max-age=31536000"),
    ("content-encoding", "br"),
    ("content-encoding", "gzip"),
    ("content-type", "application/dns-message"),
    ("content-type", "application/javascript"),
    ("content-type", "application/json"),
    ("content-type", "application/x-www-form-urlencoded"),
    ("content-type", "image/gif"),
    ("content-type", "image/jpeg"),
    ("content-type", "image/png"),
    ("content-type", "text/css"),
    ("content-type", "text/html; charset=utf-8"),
    ("content-type", "text/plain"),
    ("content-type", "text/plain;charset=utf-8"),
    ("range", "bytes=0-"),
    ("strict-transport-security", "max-age=31536000"),
    ("strict-transport-security", "max-age=31536000; includesubdomains"),
    ("strict-transport-security", "max-age=31536000; includesubdomains; preload"),
    ("vary", "accept-encoding"),
    ("vary", "origin"),
    ("x-content-type-options", "nosniff"),
    ("x-xss-protection", "1; mode=block"),
    (":status", "100"),
    (":status", "204"),
    (":status", "206"),
    (":status", "302"),
    (":status", "400"),
    (":status", "403"),
    (":status", "421"),
    (":status", "425"),
    (":status", "500"),
    ("accept-language", ""),
    ("access-control-allow-credentials", "FALSE"),
    ("access-control-allow-credentials", "TRUE"),
    ("access-control-allow-headers", "*"),
    ("access-control-allow-methods", "get"),
    ("access-control-allow-methods", "get, post, options"),
    ("access-control-allow-methods", "options"),
    ("access-control-expose-headers", "content-length"),
    ("access-control-request-headers", "content-type"),
    ("access-control-request-method", "get"),
    ("access-control-request-method", "post"),
    ("alt-svc", "clear"),
    ("authorization", ""),
    ("content-security-policy", "script-src 'none'; object-src 'none'; base-uri 'none'"),
    ("early-data", "1"),
    ("expect-ct", ""),
    ("forwarded", ""),
    ("if-range", ""),
    ("origin", ""),
    ("purpose", "prefetch"),
    ("server", ""),
    ("timing-allow-origin", "*"),
    ("upgrade-insecure-requests", "1"),
    ("user-agent", ""),
    ("x-forwarded-for", ""),
    ("x-frame-options", "deny"),
    ("x-frame-options", "sameorigin"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_found_and_other_values_get_the_first_entry_with_their_name() {
        for (index, (name, value)) in ENTRIES.iter().enumerate() {
            assert_eq!(find(name.as_bytes(), value.as_bytes()), Some(Match::Line(index)));
            let first = ENTRIES.iter().position(|entry| entry.0 == *name);
            assert_eq!(find(name.as_bytes(), b"other"), first.map(Match::Name));
        }
        assert_eq!(find(b"x-request-id", b""), None);
    }
}
