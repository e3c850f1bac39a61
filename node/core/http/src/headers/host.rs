//! Determines the host that a request is for.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};

use graticule_node_base::Reason;
use http::uri::{self, Authority, Scheme};
use http::{Method, Version};

use super::{HOST_BYTES_MAX, Headers, Kind, RecentHosts};

/// The host of a request: as the client wrote it, and in the normalized form that tenants are matched
/// by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    authority: Authority,
    name: Name,
}

/// The name of a [`Host`], which refers to the host's authority if possible.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(Name);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Name {
    /// This many bytes at the beginning of the authority.
    Front(usize),
    /// A name that is not part of the authority as written.
    Own(String),
}

impl HostName {
    /// Returns the name. `authority` must be the one that belongs to it.
    #[inline]
    pub fn of<'a>(&'a self, authority: &'a Authority) -> &'a str {
        self.0.of(authority)
    }
}

impl Name {
    fn of<'a>(&'a self, authority: &'a Authority) -> &'a str {
        match self {
            Self::Front(length) => &authority.as_str()[..*length],
            Self::Own(name) => name,
        }
    }
}

impl Host {
    /// Returns the host and port as the client wrote them, without user information. Backends get this
    /// value in `Host`, regardless of the `Host` that was received.
    #[inline]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Returns the host in lower case, without port and trailing dot. An IPv6 address is in brackets and
    /// in its shortest form; an IPv4-mapped one is written as IPv4. Empty if the request has no host.
    #[inline]
    pub fn name(&self) -> &str {
        self.name.of(&self.authority)
    }

    /// Returns the authority and the name separately.
    #[inline]
    pub fn into_parts(self) -> (Authority, HostName) {
        (self.authority, HostName(self.name))
    }

    /// Returns the host of a request that has none. Its authority is `localhost`, because HTTP/1.1
    /// backends refuse requests without a `Host` header.
    fn unnamed() -> Self {
        Self { authority: Authority::from_static("localhost"), name: Name::Own(String::new()) }
    }

    pub(super) fn parse(authority: Authority) -> Option<Self> {
        let written = authority.as_str();
        if let Some(name_bytes) = plain_name(written.as_bytes()) {
            return Some(Self { authority, name: Name::Front(name_bytes) });
        }
        let (host, port) = split_port(written)?;
        if !(port.is_empty() || port.parse::<u16>().is_ok())
            || !port.bytes().all(|byte| byte.is_ascii_digit())
        {
            return None;
        }
        let name = match normal(host)? {
            // The name is at the beginning of the authority, because names do not contain user
            // information.
            Cow::Borrowed(name) => Name::Front(name.len()),
            Cow::Owned(name) => Name::Own(name),
        };
        Some(Self { authority, name })
    }
}

/// Returns the host that a request is for.
///
/// If the target is in absolute form, its host counts and `Host` is ignored (RFC 9112, section 3.2.2);
/// otherwise `Host` counts. HTTP/1.1 requires exactly one `Host`, and HTTP/1.0 allows none. In HTTP/2
/// and later, `Host` must match the target; the scheme's default port is equivalent to no port.
///
/// The error is the reason for refusing the request. [`Reason::BadRequest`] is returned for a missing,
/// duplicate or malformed host, for user information, and for a bare host as the target, which is only
/// valid for CONNECT and which other servers interpret as a path. CONNECT is [`Reason::NotSupported`].
pub fn request_host(
    method: &Method,
    target: &uri::Parts,
    version: Version,
    headers: &Headers,
    recent: &RecentHosts,
) -> Result<Host, Reason> {
    if *method == Method::CONNECT {
        return Err(Reason::NotSupported);
    }
    let header = header_of(version, headers, recent)?;
    let uri::Parts { scheme, authority, .. } = target;
    if scheme.as_ref().is_some_and(|scheme| *scheme != Scheme::HTTP && *scheme != Scheme::HTTPS) {
        return Err(Reason::BadRequest);
    }
    let Some(authority) = authority else {
        let unnamed = (version <= Version::HTTP_10).then(Host::unnamed);
        return header.or(unnamed).ok_or(Reason::BadRequest);
    };
    if scheme.is_none() {
        return Err(Reason::BadRequest);
    }
    let host = recent.parse(authority.as_str().as_bytes()).ok_or(Reason::BadRequest)?;
    let is_contradicted =
        version >= Version::HTTP_2 && header.is_some_and(|header| !same(&header, &host, scheme.as_ref()));
    if is_contradicted { Err(Reason::BadRequest) } else { Ok(host) }
}

/// Returns the host in the `Host` header. HTTP/1.1 requires exactly one line; other versions allow at
/// most one.
fn header_of(version: Version, headers: &Headers, recent: &RecentHosts) -> Result<Option<Host>, Reason> {
    if let Some(line) = headers.only(Kind::Host).filter(|line| !line.is_empty()) {
        return recent.parse(line).map(Some).ok_or(Reason::BadRequest);
    }
    let mut lines = headers.get_all("host");
    match (lines.next(), lines.next()) {
        (Some([]), None) if version <= Version::HTTP_10 => Ok(None),
        (None, None) if version != Version::HTTP_11 => Ok(None),
        _ => Err(Reason::BadRequest),
    }
}

/// Returns the length of the name at the beginning of an authority if it is already normalized, as in
/// nearly all requests.
fn plain_name(authority: &[u8]) -> Option<usize> {
    let mut is_in_label = false;
    for (at, byte) in authority.iter().enumerate() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => is_in_label = true,
            b'.' if is_in_label => is_in_label = false,
            b':' => {
                return (is_in_label && at <= HOST_BYTES_MAX && is_port(&authority[at + 1..])).then_some(at);
            }
            _ => return None,
        }
    }
    (is_in_label && authority.len() <= HOST_BYTES_MAX).then_some(authority.len())
}

/// Returns whether this is a port without leading zeros, or empty.
fn is_port(port: &[u8]) -> bool {
    let is_in_range = port.len() < PORT_MAX.len() || port.len() == PORT_MAX.len() && port <= PORT_MAX;
    is_in_range && port.iter().all(u8::is_ascii_digit)
}

const PORT_MAX: &[u8] = b"65535";

fn same(a: &Host, b: &Host, scheme: Option<&Scheme>) -> bool {
    let default = if scheme == Some(&Scheme::HTTPS) { HTTPS_PORT } else { HTTP_PORT };
    let port = |host: &Host| host.authority.port_u16().unwrap_or(default);
    a.name() == b.name() && port(a) == port(b)
}

/// Splits an authority into host and port. Brackets belong to the host.
fn split_port(authority: &str) -> Option<(&str, &str)> {
    let after = authority.bytes().rposition(|byte| byte == b']').map_or(0, |at| at + 1);
    let (front, rest) = authority.split_at(after);
    match rest.split_once(':') {
        None if after > 0 && !rest.is_empty() => None,
        None => Some((authority, "")),
        Some((between, _)) if after > 0 && !between.is_empty() => None,
        Some((name, port)) => Some((if after > 0 { front } else { name }, port)),
    }
}

/// Returns the normalized form of a host; `None` if it is neither a name nor an address.
fn normal(host: &str) -> Option<Cow<'_, str>> {
    if let Some(literal) = host.strip_prefix('[') {
        let address: Ipv6Addr = literal.strip_suffix(']')?.parse().ok()?;
        return Some(Cow::Owned(address_name(address.into())));
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_name = (1..=HOST_BYTES_MAX).contains(&name.len())
        && name.as_bytes().split(|byte| *byte == b'.').all(is_label);
    let is_lower = !name.bytes().any(|byte| byte.is_ascii_uppercase());
    is_name.then(|| if is_lower { Cow::Borrowed(name) } else { Cow::Owned(name.to_ascii_lowercase()) })
}

/// Returns the host of an authority as it is written, without its port.
pub fn without_port(authority: &Authority) -> &str {
    let written = authority.as_str();
    let end = written.bytes().rposition(|byte| matches!(byte, b':' | b']'));
    end.filter(|end| written.as_bytes()[*end] == b':').map_or(written, |end| &written[..end])
}

/// Formats an address as a host: IPv6 in brackets and in its shortest form, and an IPv4-mapped address
/// as IPv4.
pub fn address_name(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

fn is_label(label: &[u8]) -> bool {
    let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !label.is_empty() && label.iter().all(is_legal)
}

/// The default port of the `http` scheme.
pub const HTTP_PORT: u16 = 80;
/// The default port of the `https` scheme.
pub const HTTPS_PORT: u16 = 443;

#[cfg(test)]
mod tests;
