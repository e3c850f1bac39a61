//! An index of the server names whose clients are asked for a certificate, with the authorities that the request names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::tenant_matcher::{TenantMatch, TenantMatcher, suffixes};
use crate::names::{HostPattern, ListenerName};
use crate::rules::Gate;

/// The authorities of all consumers with certificates, by the hosts of their tenants. Lookups see only the default
/// listener.
#[derive(Debug, Clone, Default)]
pub struct ClientAuthorities {
    exact: BTreeMap<Box<str>, AuthorityNames>,
    wildcard: BTreeMap<Box<str>, AuthorityNames>,
    /// Those of tenants that have a claim without a host.
    any_host: Option<AuthorityNames>,
    by_listener: BTreeMap<ListenerName, ClientAuthorities>,
}

/// The distinguished names of authorities, by which a client selects one of its certificates.
///
/// It is empty if they do not fit into a handshake, because a client withholds a certificate that an incomplete list
/// does not name.
#[derive(Debug, Clone, Default)]
pub struct AuthorityNames {
    names: BTreeSet<Arc<[u8]>>,
    bytes: usize,
}

impl ClientAuthorities {
    /// Indexes the gates of tenants by their claims.
    pub fn build<'t>(
        tenants: impl Iterator<Item = (&'t Gate, impl Iterator<Item = &'t TenantMatch>)>,
    ) -> Self {
        let mut index = Self::default();
        for (gate, claims) in tenants.filter(|(gate, _)| gate.consumers.with_certificates().next().is_some())
        {
            let mut own = AuthorityNames::default();
            own.extend(gate.consumers.with_certificates().flat_map(|(_, trusted)| &trusted.names));
            for claim in claims {
                let index = match claim.listener {
                    Some(name) => index.by_listener.entry(name).or_default(),
                    None => &mut index,
                };
                let names = match &claim.host {
                    Some(HostPattern::Exact(host)) => index.exact.entry(host.as_str().into()).or_default(),
                    Some(HostPattern::Wildcard(suffix)) => {
                        index.wildcard.entry(suffix.as_str().into()).or_default()
                    }
                    None => index.any_host.get_or_insert_default(),
                };
                names.add_all(&own);
            }
        }
        index
    }

    /// Returns the index of one listener; `None` if no client of a named one is asked.
    pub fn at(&self, listener: Option<ListenerName>) -> Option<&Self> {
        listener.map_or(Some(self), |name| self.by_listener.get(&name))
    }

    /// Returns whether a tenant that serves this host (lower case) has consumers with certificates.
    #[inline]
    pub fn are_used_at(&self, host: &str) -> bool {
        self.any_host.is_some()
            || self.exact.contains_key(host)
            || !self.wildcard.is_empty() && suffixes(host).any(|suffix| self.wildcard.contains_key(suffix))
    }

    /// Returns the authorities to name to a client of a server name (lower case, empty for none), if it is asked for
    /// a certificate. `claims` are those of all tenants.
    pub fn for_server_name(&self, claims: &TenantMatcher, name: &str) -> Option<AuthorityNames> {
        let has_hosts = !self.exact.is_empty() || !self.wildcard.is_empty();
        if has_hosts && !claims.has_host(name) {
            // The connection can carry requests for any tenant, and must not reveal all of them.
            return Some(AuthorityNames::default());
        }
        let wildcards = suffixes(name).filter_map(|suffix| self.wildcard.get(suffix));
        let mut found = self.exact.get(name).into_iter().chain(wildcards).chain(&self.any_host);
        let mut names = found.next()?.clone();
        found.for_each(|more| names.add_all(more));
        Some(names)
    }
}

impl AuthorityNames {
    /// Returns the names in DER.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.names.iter().map(|name| &**name)
    }

    fn add_all(&mut self, other: &Self) {
        if other.bytes > NAMES_BYTES_MAX {
            *self = other.clone();
        }
        self.extend(other.names.iter());
    }

    fn extend<'n>(&mut self, names: impl Iterator<Item = &'n Arc<[u8]>>) {
        for name in names {
            if self.bytes <= NAMES_BYTES_MAX && self.names.insert(Arc::clone(name)) {
                self.bytes += LENGTH_BYTES + name.len();
            }
        }
        if self.bytes > NAMES_BYTES_MAX {
            self.names.clear();
        }
    }
}

/// Half of the size of a handshake message that Java accepts by default.
const NAMES_BYTES_MAX: usize = 16 * 1024;
/// The length that precedes each name in a handshake.
const LENGTH_BYTES: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::Example;
    use crate::policy::{Consumers, Credential, TenantIndex};

    /// Returns the gate of a tenant whose only consumer has authorities with these names.
    fn gate(names: &[&str]) -> Gate {
        let example = Example::new("access = 'anyone'\nconsumers.a.ca = 'ca.pem'").file("ca.pem", "a");
        let mut gate = Gate::clone(&example.gate());
        let mut consumer = gate.consumers.all()[0].clone();
        if let Credential::Certificate(trusted) = &mut consumer.credential {
            trusted.names = names.iter().map(|name| name.as_bytes().into()).collect();
        }
        gate.consumers = Consumers::new(vec![consumer], Vec::new());
        gate
    }

    /// Returns the names for a client of `server_name`. Each tenant has a host, or `""` for all, and authorities.
    fn named(tenants: &[(&str, &[&str])], server_name: &str) -> Option<String> {
        let claim = |at: usize| TenantMatch {
            credential: None,
            port: None,
            is_portal: false,
            listener: None,
            host: tenants[at].0.parse().ok(),
            path_prefix: graticule_node_http::path_prefix::PathPrefix::new(&format!("/{at}")),
            header: None,
        };
        let claims: Vec<_> = (0..tenants.len()).map(|at| [claim(at)]).collect();
        let gates: Vec<_> =
            tenants.iter().map(|(_, names)| (!names.is_empty()).then(|| gate(names))).collect();
        let with_gates =
            gates.iter().zip(&claims).filter_map(|(gate, claims)| Some((gate.as_ref()?, claims.iter())));
        let index = ClientAuthorities::build(with_gates);
        let names = index.for_server_name(
            &TenantMatcher::build((0..).map(TenantIndex).zip(&claims)).unwrap(),
            server_name,
        )?;
        Some(names.iter().map(String::from_utf8_lossy).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn server_name_gets_the_authorities_of_all_its_tenants_and_no_others() {
        let tenants: [(_, &[_]); 5] = [
            ("a.shop.example", &["one"]),
            ("a.shop.example", &["one", "two"]),
            ("*.shop.example", &["wild"]),
            ("other.example", &["other"]),
            ("open.example", &[]),
        ];
        assert_eq!(named(&tenants, "a.shop.example").as_deref(), Some("one two wild"));
        assert_eq!(named(&tenants, "b.c.shop.example").as_deref(), Some("wild"));
        assert_eq!(named(&tenants, "open.example"), None);
    }

    #[test]
    fn unclaimed_server_name_reveals_no_authority_of_a_host() {
        for name in ["", "unknown.example"] {
            assert_eq!(named(&[("a.example", &["one"]), ("", &["any"])], name).as_deref(), Some(""));
            assert_eq!(named(&[("a.example", &[]), ("", &["any"])], name).as_deref(), Some("any"));
            assert_eq!(named(&[("a.example", &[])], name), None);
        }
    }

    #[test]
    fn list_that_is_too_long_is_left_out_entirely() {
        let [first, second] = ["a", "b"].map(|letter| letter.repeat(NAMES_BYTES_MAX / 2));
        let small: (_, &[_]) = ("", &["small"]);
        assert_eq!(named(&[("a.example", &[&first]), small], "a.example"), Some(format!("{first} small")));
        assert_eq!(named(&[("a.example", &[&first, &second]), small], "a.example").as_deref(), Some(""));
        assert_eq!(
            named(&[("a.example", &["small"]), ("", &[&first, &second])], "a.example").as_deref(),
            Some("")
        );
    }
}
