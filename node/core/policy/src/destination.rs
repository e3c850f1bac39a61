//! Decides which addresses documents may make a node connect to.

use std::fmt::Debug;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use graticule_node_base::network_set::{NetworkSet, reached_address};

/// The rules of one node, which apply to all documents.
#[derive(Debug, Clone)]
pub struct DestinationRules {
    /// The addresses of the node's TCP listeners and firewall engines.
    pub listeners: Vec<SocketAddr>,
    /// The link-local addresses that are allowed.
    pub allow_link_local: NetworkSet,
}

/// Why a node does not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum DestinationRefusal {
    /// The connection would arrive at the node itself, or at an engine without waiting for its turn.
    #[error("it is a listener of this node or its firewall; name another address or port")]
    OwnListener,
    /// Clouds serve the credentials of machines at such addresses.
    #[error(
        "it is a link-local address; name another one, or add it to `backends.allow_link_local` in node.toml"
    )]
    LinkLocal,
    /// The signer of the document is limited to other networks.
    #[error(
        "it is outside the `backend_networks` of the document's signer; name another address, or extend them"
    )]
    OutsideSignerNetworks,
}

/// Applies [`DestinationRules`] on the machine that the node runs on.
pub trait DestinationCheck: Debug + Send + Sync {
    /// Returns why the node does not connect to `address`, if it does not.
    fn refusal(&self, address: SocketAddr) -> Option<DestinationRefusal>;
}

impl DestinationRules {
    /// Returns why the node does not connect to `address`, if it does not. `is_local` says whether the machine
    /// has an address; it is called only for the port of a wildcard listener, and its error is returned.
    pub fn refusal<E>(
        &self,
        address: SocketAddr,
        is_local: impl Fn(IpAddr) -> Result<bool, E>,
    ) -> Result<Option<DestinationRefusal>, E> {
        let reached = reached_address(address.ip());
        if is_link_local(reached) && !self.allow_link_local.contains(reached) {
            return Ok(Some(DestinationRefusal::LinkLocal));
        }
        for listener in self.listeners.iter().filter(|listener| listener.port() == address.port()) {
            let bound = listener.ip().to_canonical();
            // A wildcard counts for both families, because a supervisor may bind `[::]` for `0.0.0.0`.
            if bound == reached || bound.is_unspecified() && (reached.is_loopback() || is_local(reached)?) {
                return Ok(Some(DestinationRefusal::OwnListener));
            }
        }
        Ok(None)
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => {
            // 169.254.0.0/16 as an IPv4-compatible address, and behind the well-known prefix of NAT64.
            let is_embedded = matches!(
                address.segments(),
                [0, 0, 0, 0, 0, 0, 0xa9fe, _] | [0x64, 0xff9b, 0, 0, 0, 0, 0xa9fe, _]
            );
            address.is_unicast_link_local() || address == METADATA_IPV6 || is_embedded
        }
    }
}

/// The metadata service of EC2. It is not in a link-local network, but has the same purpose.
const METADATA_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

#[cfg(test)]
mod tests {
    use super::DestinationRefusal::{LinkLocal, OwnListener};
    use super::*;

    fn rules(listener: &str, allow_link_local: &str) -> DestinationRules {
        let listeners = vec![listener.parse().unwrap()];
        DestinationRules { listeners, allow_link_local: NetworkSet::of(allow_link_local) }
    }

    /// Asserts the result for addresses that are separated by spaces, on a machine with `10.0.0.7` and `fd00::7`.
    fn assert_all(rules: &DestinationRules, addresses: &str, expected: Option<DestinationRefusal>) {
        let is_local =
            |address: IpAddr| Ok::<_, ()>(["10.0.0.7", "fd00::7"].contains(&&*address.to_string()));
        for address in addresses.split_whitespace() {
            assert_eq!(rules.refusal(address.parse().unwrap(), is_local), Ok(expected), "{address}");
        }
    }

    #[test]
    fn listener_on_one_address_is_refused_in_every_spelling() {
        for listener in ["127.0.0.1:9901", "[::ffff:127.0.0.1]:9901"] {
            let rules = rules(listener, "");
            let own = "127.0.0.1:9901 0.0.0.0:9901 [::ffff:127.0.0.1]:9901 [::ffff:0.0.0.0]:9901";
            assert_all(&rules, own, Some(OwnListener));
            assert_all(&rules, "127.0.0.1:9902 127.0.0.2:9901 10.0.0.7:9901 [::1]:9901", None);
        }
        assert_all(&rules("[::1]:9901", ""), "[::1]:9901 [::]:9901", Some(OwnListener));
    }

    #[test]
    fn wildcard_listener_covers_all_addresses_of_the_machine() {
        for listener in ["0.0.0.0:80", "[::]:80"] {
            let rules = rules(listener, "");
            let own = "127.0.0.1:80 127.9.9.9:80 0.0.0.0:80 [::]:80 [::1]:80 [::ffff:127.0.0.2]:80 10.0.0.7:80 \
                       [::ffff:10.0.0.7]:80 [fd00::7]:80";
            assert_all(&rules, own, Some(OwnListener));
            assert_all(&rules, "10.0.0.8:80 [fd00::8]:80 10.0.0.7:81 127.0.0.1:81", None);
        }
    }

    #[test]
    fn machine_is_asked_only_about_the_port_of_a_wildcard_listener() {
        let refusal =
            |address: &str| rules("0.0.0.0:80", "").refusal(address.parse().unwrap(), |_| Err("unknown"));
        assert_eq!(refusal("10.0.0.8:81"), Ok(None));
        assert_eq!(refusal("10.0.0.8:80"), Err("unknown"));
    }

    #[test]
    fn link_local_addresses_are_refused_in_every_form() {
        let rules = rules("127.0.0.1:9901", "");
        let link_local = "169.254.0.0:1 169.254.169.254:80 [::ffff:169.254.169.254]:80 [::169.254.169.254]:80 \
                          [64:ff9b::169.254.169.254]:80 [fe80::1]:80 [febf::1]:80 [fd00:ec2::254]:80";
        assert_all(&rules, link_local, Some(LinkLocal));
        assert_all(&rules, "169.253.255.255:80 169.255.0.0:80 [fec0::1]:80 [fd00:ec2::255]:80", None);
    }

    #[test]
    fn allowed_link_local_network_allows_no_other_and_no_listener() {
        let rules = rules("169.254.20.1:9901", "169.254.20.0/24");
        assert_all(&rules, "169.254.20.10:80 [::ffff:169.254.20.10]:80", None);
        assert_all(&rules, "169.254.169.254:80", Some(LinkLocal));
        assert_all(&rules, "169.254.20.1:9901", Some(OwnListener));
    }
}
