//! Determines the client's address from the headers of trusted proxies, and forwards it to backends.

use std::net::{IpAddr, Ipv4Addr};

use graticule_node_base::network_set::is_private;
use graticule_node_base::text::Ipv4Text;
use http::header::HeaderName;
use ipnet::IpNet;
use smallvec::SmallVec;

use super::address_list;
use super::kind::{Kind, KindSet};
use super::{ADDRESSES_MAX, Headers, X_FORWARDED_PROTO};

/// Which proxies are trusted to report the client's address, and in which header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientAddressRule {
    /// The only header that is read and forwarded.
    pub header: ClientAddressHeader,
    /// The networks of trusted proxies. IPv4 networks must be given as IPv4: an IPv4-mapped IPv6 network
    /// matches nothing.
    pub trusted: Vec<IpNet>,
    /// What those proxies may report besides the client's address and scheme: headers of [`Kind::Origin`], and
    /// `forwarded` with all its parameters.
    pub trusted_headers: Vec<HeaderName>,
}

/// The header that contains the client's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientAddressHeader {
    /// `X-Forwarded-For`: a list to which every proxy appends its peer.
    XForwardedFor,
    /// `Forwarded` (RFC 7239): a similar list with named parameters and quoted values.
    Forwarded,
    /// A header that contains only the client's address and is set by the proxy in front of the node.
    Single(HeaderName),
    /// No header is trusted: the peer is the client. Backends get its address in `X-Forwarded-For`.
    None,
}

/// Returns the client's address, or `None` if it cannot be determined.
///
/// A peer outside the trusted networks is the client, regardless of its headers. In the list of a
/// trusted proxy, the client is the rightmost address that is not trusted, or the leftmost one if all
/// are trusted. The client is unknown if an element that has to be evaluated is not an address. It is
/// also unknown if a trusted proxy sends no list, because using the proxy's own address would locate
/// every client of a misconfigured proxy in the proxy's country.
#[inline]
pub fn client_address(headers: &Headers, peer: IpAddr, rule: &ClientAddressRule) -> Option<IpAddr> {
    let peer = peer.to_canonical();
    if rule.header == ClientAddressHeader::None || !rule.trusts(peer) {
        return Some(peer);
    }
    match &rule.header {
        ClientAddressHeader::XForwardedFor | ClientAddressHeader::Forwarded => rule.listed_client(headers),
        ClientAddressHeader::Single(name) => address_list::single_address(headers, name.as_str()),
        ClientAddressHeader::None => Some(peer),
    }
}

/// Returns whether a proxy has forwarded the request for somebody whose address is not `client`, the result of
/// [`client_address`]. There are two such cases:
///
/// - A trusted proxy reports no address. A request without any header of proxies is its own, such as a health check.
/// - `client` is a proxy with a private address that is missing from the trusted ones. Public addresses do not count,
///   because an allowlist that names one, such as that of an office's proxy, means the clients behind it.
#[inline]
pub fn is_client_hidden(
    headers: &Headers,
    client: Option<IpAddr>,
    peer: IpAddr,
    rule: &ClientAddressRule,
) -> bool {
    let is_forwarded = || headers.may_have_any(ADDED_BY_PROXIES) || headers.contains("via");
    let Some(client) = client else { return is_forwarded() || headers.contains(rule.header.carrier()) };
    if !is_private(client) {
        return false;
    }
    if !rule.trusts(peer.to_canonical()) {
        return is_forwarded();
    }
    let is_trusted = |address: &Option<IpAddr>| address.is_some_and(|address| rule.trusts(address));
    match rule.header {
        ClientAddressHeader::XForwardedFor => {
            address_list::x_forwarded_for(headers).skip_while(is_trusted).nth(1).is_some()
        }
        ClientAddressHeader::Forwarded => {
            address_list::forwarded_for(headers).skip_while(is_trusted).nth(1).is_some()
        }
        ClientAddressHeader::Single(_) | ClientAddressHeader::None => false,
    }
}

/// Rewrites `headers` so that backends get the client's address as this node knows it, in the rule's
/// header only.
///
/// The list of a trusted peer is forwarded in one line, with the peer's address appended. If the list is
/// missing, malformed or over a limit, its client or `unknown` replaces it, so that the next recipient does not
/// mistake the peer for the client. The list of an untrusted peer is replaced by the peer's address.
/// The last line of a [`ClientAddressHeader::Single`] is forwarded from a trusted peer, or removed if it is not
/// an address. Of the headers that describe the original request, only a trusted peer's `X-Forwarded-Proto`
/// and [`trusted_headers`](ClientAddressRule::trusted_headers) stay: most proxies pass on those of their clients.
pub fn forward_client_address(headers: &mut Headers, rule: &ClientAddressRule, peer: IpAddr) {
    let peer = peer.to_canonical();
    let trusted = rule.trusts(peer);
    let change = rule.change(headers, peer, trusted);
    let carrier = rule.header.carrier();
    remove_other_claims(headers, rule, trusted);
    let mut value = Line::new();
    match change {
        Change::Append => match (&rule.header, peer) {
            (ClientAddressHeader::XForwardedFor, IpAddr::V4(peer)) => {
                headers.append_element(X_FORWARDED_FOR, Ipv4Text::new(peer).as_bytes());
            }
            (header, _) => {
                if *header == ClientAddressHeader::Forwarded && !rule.trusts_header(b"forwarded") {
                    remove_other_parameters(headers);
                }
                header.push_element(peer, &mut value);
                headers.append_element(carrier, &value);
            }
        },
        Change::Shorten { client } => {
            match client {
                Some(client) => rule.header.push_element(client, &mut value),
                None => value.extend_from_slice(rule.header.unknown().as_bytes()),
            }
            value.extend_from_slice(b", ");
            rule.header.push_element(peer, &mut value);
            headers.insert(carrier, value);
        }
        Change::Replace(address) => {
            rule.header.push_element(address, &mut value);
            headers.insert(carrier, value);
        }
        Change::Keep => {}
        Change::Remove => headers.remove(carrier),
    }
}

/// Removes the headers that describe the client or its request, except the rule's own and those that a `trusted` peer
/// may send. Only their usual spellings stay, because a proxy does not overwrite the others.
#[inline]
fn remove_other_claims(headers: &mut Headers, rule: &ClientAddressRule, trusted: bool) {
    let carrier = rule.header.carrier();
    let has_others = headers.may_have(Kind::Address) || headers.may_have(Kind::Origin);
    if has_others || headers.may_have(Kind::ForwardedFor) && carrier != X_FORWARDED_FOR {
        headers.retain_by_kind(|kind, name| match kind {
            Kind::Address | Kind::ForwardedFor | Kind::Origin => {
                name == carrier.as_bytes() || trusted && rule.trusts_header(name)
            }
            _ => true,
        });
    }
}

/// Reduces a valid `Forwarded` to addresses and schemes. Frameworks take `host` from its first element, which is the client's.
fn remove_other_parameters(headers: &mut Headers) {
    let mut line = Line::new();
    let elements: Vec<_> = address_list::forwarded(headers).flatten().collect();
    for element in elements.into_iter().rev() {
        if !line.is_empty() {
            line.extend_from_slice(b", ");
        }
        match element.address() {
            Some(address) => ClientAddressHeader::Forwarded.push_element(address, &mut line),
            None => line.extend_from_slice(b"for=unknown"),
        }
        let is_name = |scheme: &Vec<u8>| !scheme.is_empty() && scheme.iter().all(u8::is_ascii_alphabetic);
        if let Some(scheme) = element.scheme.filter(is_name) {
            line.extend_from_slice(b";proto=");
            line.extend_from_slice(&scheme);
        }
    }
    headers.insert("forwarded", line);
}

/// What happens to the header that carries the client's address.
enum Change {
    /// The peer's address is appended to the received list.
    Append,
    /// The received list is replaced by its client, or by `unknown`, and the peer's address is appended.
    Shorten { client: Option<IpAddr> },
    /// This address replaces what was received.
    Replace(IpAddr),
    /// The received value is forwarded.
    Keep,
    /// The header is removed.
    Remove,
}

/// Returns the client's address from headers that the edge node has rewritten with
/// [`forward_client_address`].
#[inline]
pub fn forwarded_client_address(headers: &Headers, rule: &ClientAddressRule) -> Option<IpAddr> {
    match &rule.header {
        ClientAddressHeader::Single(name) => address_list::single_address(headers, name.as_str()),
        ClientAddressHeader::XForwardedFor | ClientAddressHeader::Forwarded => rule.listed_client(headers),
        ClientAddressHeader::None => address_list::x_forwarded_for(headers).next()?,
    }
}

/// Returns the address that was connected to the edge node, from the headers that the edge node
/// forwarded.
///
/// This is the client, or the trusted proxy in front of the edge node. With
/// [`ClientAddressHeader::Single`] it is always the client, because the header carries no other address.
pub fn forwarded_peer_address(headers: &Headers, rule: &ClientAddressRule) -> Option<IpAddr> {
    match &rule.header {
        ClientAddressHeader::XForwardedFor => address_list::x_forwarded_for(headers).next()?,
        ClientAddressHeader::Forwarded => address_list::forwarded_for(headers).next()?,
        ClientAddressHeader::Single(_) | ClientAddressHeader::None => forwarded_client_address(headers, rule),
    }
}

impl ClientAddressRule {
    /// Returns whether `address` belongs to a trusted proxy. An IPv4-mapped IPv6 address must be
    /// converted to IPv4 first.
    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(&address))
    }

    fn trusts_header(&self, name: &[u8]) -> bool {
        name == X_FORWARDED_PROTO.as_bytes()
            || self.trusted_headers.iter().any(|trusted| trusted.as_str().as_bytes() == name)
    }

    /// Returns the client in the list of the rule's header, if there is one.
    fn listed_client(&self, headers: &Headers) -> Option<IpAddr> {
        if self.header == ClientAddressHeader::Forwarded {
            return self.client_of(address_list::forwarded_for(headers));
        }
        if let Some(client) =
            headers.only(Kind::ForwardedFor).and_then(|list| self.client_of_short_list(list))
        {
            return Some(client);
        }
        self.client_of(address_list::x_forwarded_for(headers))
    }

    /// Returns the client in a list of one IPv4 address, as the first proxy writes it, or of two, as the
    /// second one does. Returns `None` for any other list.
    fn client_of_short_list(&self, list: &[u8]) -> Option<IpAddr> {
        let list = str::from_utf8(list).ok()?;
        let Some((first, rest)) = list.split_once(',') else { return list.parse().ok().map(IpAddr::V4) };
        let first: Ipv4Addr = first.parse().ok()?;
        let second: Ipv4Addr = rest.strip_prefix(' ')?.parse().ok()?;
        Some(if self.trusts(second.into()) { first } else { second }.into())
    }

    /// Returns the first address that is not trusted, or the last if all are. `addresses` go from right to left, so what
    /// the client has written itself is never read.
    fn client_of(&self, addresses: impl Iterator<Item = Option<IpAddr>>) -> Option<IpAddr> {
        let mut client = None;
        for address in addresses {
            client = Some(address?);
            if client.is_some_and(|address| !self.trusts(address)) {
                break;
            }
        }
        client
    }

    /// Returns what happens to the rule's header in a request of a peer that is `trusted` or not.
    fn change(&self, headers: &Headers, peer: IpAddr, trusted: bool) -> Change {
        let has_valid_list = match &self.header {
            ClientAddressHeader::Single(name) if trusted => {
                return match address_list::single_address(headers, name.as_str()) {
                    Some(_) if headers.get_only(name.as_str()).is_some() => Change::Keep,
                    Some(client) => Change::Replace(client),
                    None => Change::Remove,
                };
            }
            ClientAddressHeader::Forwarded if trusted => address_list::is_valid_forwarded(headers),
            ClientAddressHeader::XForwardedFor if trusted => {
                // A short list in one line cannot have too many elements.
                headers.only(Kind::ForwardedFor).is_some_and(|list| list.len() < ADDRESSES_MAX)
                    || address_list::is_within_limits(headers.get_all(X_FORWARDED_FOR))
            }
            _ => return Change::Replace(peer),
        };
        if has_valid_list { Change::Append } else { Change::Shorten { client: self.listed_client(headers) } }
    }
}

impl ClientAddressHeader {
    /// Returns the name of the header that is forwarded.
    fn carrier(&self) -> &str {
        match self {
            Self::XForwardedFor | Self::None => X_FORWARDED_FOR,
            Self::Forwarded => "forwarded",
            Self::Single(name) => name.as_str(),
        }
    }

    /// Returns an element for an unknown address.
    fn unknown(&self) -> &'static str {
        match self {
            Self::Forwarded => "for=unknown",
            _ => "unknown",
        }
    }

    /// Appends an address in the syntax of the header.
    fn push_element(&self, address: IpAddr, line: &mut Line) {
        match (self, address) {
            (Self::Forwarded, IpAddr::V4(address)) => {
                line.extend_from_slice(b"for=");
                line.extend_from_slice(Ipv4Text::new(address).as_bytes());
            }
            (Self::Forwarded, IpAddr::V6(address)) => {
                line.extend_from_slice(format!("for=\"[{address}]\"").as_bytes());
            }
            (_, IpAddr::V4(address)) => line.extend_from_slice(Ipv4Text::new(address).as_bytes()),
            (_, IpAddr::V6(address)) => line.extend_from_slice(address.to_string().as_bytes()),
        }
    }
}

/// The value of a header line under construction.
type Line = SmallVec<[u8; 64]>;

const X_FORWARDED_FOR: &str = "x-forwarded-for";
const ADDED_BY_PROXIES: KindSet =
    KindSet::EMPTY.with(Kind::Address).with(Kind::ForwardedFor).with(Kind::Origin);

#[cfg(test)]
mod tests;
