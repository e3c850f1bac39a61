//! Turns field sections into the head and the trailers of a request, and refuses malformed ones (RFC 9114, sections
//! 4.2 to 4.4).

use http::Method;
use http::uri::{self, Authority, PathAndQuery, Scheme};

use super::error::Error;
use super::qpack;
use crate::headers::Headers;
use crate::http1::single_content_length;

#[derive(Debug)]
pub struct RequestHead {
    pub method: Method,
    /// The target. It has a scheme only if it has an authority; otherwise the request has a `host` header.
    pub target: uri::Parts,
    /// The protocol of an extended CONNECT (RFC 9220).
    pub protocol: Option<String>,
    /// The headers, in which cookies may be split over several lines.
    pub headers: Headers,
    pub content_length: Option<u64>,
}

pub(super) fn read_head(section: &[u8], bytes_max: usize) -> Result<RequestHead, Error> {
    let mut pseudo = PseudoHeaders::default();
    let mut headers = Headers::new();
    qpack::decode(section, bytes_max, |name, value| match name {
        [b':', name @ ..] if headers.is_empty() => pseudo.set(name, value),
        _ => append(&mut headers, name, value),
    })?;
    let method = pseudo.method.take().ok_or(Error::malformed("request has no :method"))?;
    let protocol = pseudo.protocol.take();
    let target = match (method == Method::CONNECT, protocol.is_some()) {
        (true, false) => pseudo.into_connect_target()?,
        (false, true) => return Err(Error::malformed(":protocol is only allowed with CONNECT")),
        _ => pseudo.into_target(&method, &headers)?,
    };
    if method == Method::CONNECT {
        // What follows a CONNECT is not content (RFC 9110, section 9.3.6).
        headers.remove("content-length");
    }
    let content_length =
        single_content_length(&mut headers).map_err(|_| Error::malformed("invalid content-length"))?;
    Ok(RequestHead { method, target, protocol, headers, content_length })
}

pub(super) fn read_trailers(section: &[u8], bytes_max: usize) -> Result<Headers, Error> {
    let mut trailers = Headers::new();
    qpack::decode(section, bytes_max, |name, value| append(&mut trailers, name, value))?;
    Ok(trailers)
}

/// Returns whether a header concerns one connection of HTTP/1.1, which makes a message malformed. Only a request may
/// have `te`, with the value `trailers`.
#[inline]
pub(super) fn is_connection_specific(name: &[u8]) -> bool {
    matches!(
        name,
        b"connection" | b"keep-alive" | b"proxy-connection" | b"te" | b"transfer-encoding" | b"upgrade"
    )
}

fn append(headers: &mut Headers, name: &[u8], value: &[u8]) -> Result<(), Error> {
    if !is_name(name) {
        return Err(Error::malformed("invalid header name or misplaced pseudo-header"));
    }
    // Checks every byte, because that is faster than stopping at the first one found.
    if value.iter().fold(false, |found, byte| found | matches!(byte, 0x00..=0x08 | 0x0a..=0x1f | 0x7f)) {
        return Err(Error::malformed("header value contains a control character"));
    }
    if is_connection_specific(name) && !(name == b"te" && value.eq_ignore_ascii_case(b"trailers")) {
        return Err(Error::malformed("connection-specific header"));
    }
    // A recipient of HTTP/1.1 would not see whitespace around the value, so policies must not either.
    headers.append_valid(name, value.trim_ascii());
    Ok(())
}

/// Returns whether this is a token without capital letters.
#[inline]
fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| IS_IN_NAME[usize::from(*byte)])
}

#[derive(Default)]
struct PseudoHeaders {
    method: Option<Method>,
    scheme: Option<Scheme>,
    authority: Option<Authority>,
    path: Option<PathAndQuery>,
    protocol: Option<String>,
}

impl PseudoHeaders {
    /// Stores a pseudo-header. `name` is without its colon.
    fn set(&mut self, name: &[u8], value: &[u8]) -> Result<(), Error> {
        match name {
            b"method" => set_once(&mut self.method, Method::from_bytes(value).ok(), "invalid :method"),
            b"scheme" => set_once(&mut self.scheme, parse_scheme(value), "invalid :scheme"),
            b"authority" => set_once(&mut self.authority, parse_authority(value), "invalid :authority"),
            b"path" => set_once(&mut self.path, parse_path(value), "invalid :path"),
            b"protocol" => set_once(&mut self.protocol, parse_protocol(value), "invalid :protocol"),
            _ => Err(Error::malformed("unknown pseudo-header")),
        }
    }

    fn into_connect_target(self) -> Result<uri::Parts, Error> {
        if self.authority.is_none() || self.scheme.is_some() || self.path.is_some() {
            return Err(Error::malformed("CONNECT needs :authority, and neither :scheme nor :path"));
        }
        let mut target = uri::Parts::default();
        target.authority = self.authority;
        Ok(target)
    }

    fn into_target(self, method: &Method, headers: &Headers) -> Result<uri::Parts, Error> {
        let (Some(scheme), Some(path)) = (self.scheme, self.path) else {
            return Err(Error::malformed("request has no :scheme or no :path"));
        };
        if path.as_str() == "*" && method != Method::OPTIONS {
            return Err(Error::malformed("only OPTIONS can have the :path *"));
        }
        check_host(self.authority.as_ref(), &scheme, headers)?;
        let mut target = uri::Parts::default();
        target.scheme = self.authority.is_some().then_some(scheme);
        target.authority = self.authority;
        target.path_and_query = Some(path);
        Ok(target)
    }
}

fn set_once<T>(field: &mut Option<T>, parsed: Option<T>, reason: &'static str) -> Result<(), Error> {
    match field.replace(parsed.ok_or(Error::malformed(reason))?) {
        None => Ok(()),
        Some(_) => Err(Error::malformed("repeated pseudo-header")),
    }
}

fn parse_scheme(value: &[u8]) -> Option<Scheme> {
    if value.first()?.is_ascii_alphabetic() { Scheme::try_from(value).ok() } else { None }
}

fn parse_authority(value: &[u8]) -> Option<Authority> {
    let has_user = value.contains(&b'@');
    if has_user { None } else { Authority::try_from(value).ok() }
}

fn parse_path(value: &[u8]) -> Option<PathAndQuery> {
    if !value.starts_with(b"/") && value != b"*" {
        return None;
    }
    // Parsing removes a fragment, which a target must not have.
    PathAndQuery::try_from(value).ok().filter(|path| path.as_str().len() == value.len())
}

fn parse_protocol(value: &[u8]) -> Option<String> {
    let is_valid = !value.is_empty() && value.iter().all(u8::is_ascii_graphic);
    is_valid.then(|| String::from_utf8_lossy(value).into_owned())
}

/// Checks that a request names exactly one host. As in HTTP/2, the scheme's default port is equivalent to no port.
fn check_host(authority: Option<&Authority>, scheme: &Scheme, headers: &Headers) -> Result<(), Error> {
    let mut lines = headers.get_all("host");
    let is_valid = match (authority, lines.next()) {
        (authority, None) => authority.is_some(),
        (None, Some(host)) => !host.is_empty() && lines.next().is_none(),
        (Some(authority), Some(host)) => {
            let port: &[u8] = if *scheme == Scheme::HTTP { b":80" } else { b":443" };
            let [authority, host] =
                [authority.as_str().as_bytes(), host].map(|name| name.strip_suffix(port).unwrap_or(name));
            authority.eq_ignore_ascii_case(host) && lines.next().is_none()
        }
    };
    if is_valid { Ok(()) } else { Err(Error::malformed(":authority and host do not name exactly one host")) }
}

/// Whether each byte may be in a header's name (RFC 9110, section 5.6.2).
static IS_IN_NAME: [bool; 256] = {
    let allowed = b"abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~";
    let mut table = [false; 256];
    let mut at = 0;
    while at < allowed.len() {
        table[allowed[at] as usize] = true;
        at += 1;
    }
    table
};
