//! Which namespaces the platform lets use a host, by reservations and by the listeners of Gateways.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::ListenerName;

use crate::model::{Host, Kind, ListenerHost, Routings, Source};
use crate::report::{Objection, Verdict};
use crate::resources::Resources;
use crate::settings::HOSTS_ANNOTATION;

#[derive(Default)]
pub(crate) struct Permissions {
    reservations: BTreeMap<Host, BTreeSet<String>>,
    listener_hosts: BTreeMap<Host, Vec<(Option<ListenerName>, ListenerHost)>>,
    /// For each namespace with Gateways, those whose routes are attached to them.
    gateway_users: BTreeMap<String, BTreeSet<String>>,
}

impl Permissions {
    pub(crate) fn take(resources: &Resources, routings: &mut Routings) -> Self {
        let mut permissions = Self::default();
        for (name, namespace) in &resources.namespaces {
            let list = namespace.metadata.annotations.as_ref().and_then(|all| all.get(HOSTS_ANNOTATION));
            for written in list.map_or("", String::as_str).split(',').flat_map(str::split_whitespace) {
                let host = if written == "*" { Host::ANY } else { Host::new(written) };
                permissions.reservations.entry(host).or_default().insert(name.name.clone());
            }
        }
        for (listener, routing) in routings {
            for named in routing.listener_hosts.drain(..) {
                permissions.listener_hosts.entry(named.host.clone()).or_default().push((*listener, named));
            }
            for (gateway, route) in routing.attached_namespaces.drain(..) {
                permissions.gateway_users.entry(gateway).or_default().insert(route);
            }
        }
        permissions
    }

    /// Returns the hosts that are reserved, or that a listener names.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.reservations.keys().chain(self.listener_hosts.keys())
    }

    /// Returns the namespaces of the most specific reservation. That of `*` is only for rules without a host.
    pub(crate) fn reservation(&self, host: &Host) -> Option<&BTreeSet<String>> {
        let mut patterns = host.and_wider().into_iter().filter(|wider| host.is_any() || !wider.is_any());
        patterns.find_map(|pattern| self.reservations.get(&pattern))
    }

    /// Checks that a resource may use a host. A reservation outweighs all listeners, because teams may be able to
    /// create Gateways.
    pub(crate) fn check(&self, source: &Source, host: &Host, listener: Option<ListenerName>) -> Verdict {
        match self.reservation(host) {
            Some(namespaces) if !namespaces.contains(source.namespace()) => Err(Objection::new(
                "HostReserved",
                format!("{host} is reserved for other namespaces; see their annotation {HOSTS_ANNOTATION}"),
            )),
            None if source.kind == Kind::Ingress => self.check_listeners(source, host, listener),
            _ => Ok(()),
        }
    }

    fn check_listeners(&self, source: &Source, host: &Host, listener: Option<ListenerName>) -> Verdict {
        let Some(all) = host.and_wider().iter().find_map(|wider| self.listener_hosts.get(wider)) else {
            return Ok(());
        };
        // A listener for cleartext often admits all namespaces for challenges, or only one for the redirect.
        let deciding = all
            .iter()
            .max_by_key(|(at, named)| (*at == listener, named.has_tls, named.admits(source.namespace())));
        match deciding {
            Some((_, named)) if !named.admits(source.namespace()) => Err(Objection::new(
                "NotAllowedByListeners",
                format!(
                    "{host} belongs to a listener of {}, whose allowedRoutes exclude this namespace",
                    named.gateway
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the namespaces that a listener for exactly this host selects. Anybody may be able to create a Gateway, so only
    /// those count that `owner` has or uses. A listener for all namespaces selects none.
    pub(crate) fn selected_with(&self, owner: &str, host: &Host) -> impl Iterator<Item = &String> {
        let listeners = self.listener_hosts.get(host).into_iter().flatten().map(|(_, named)| named);
        let trusted = listeners.filter(move |named| {
            named.gateway.namespace() == owner || self.has_gateway_for(named.gateway.namespace(), owner)
        });
        trusted.filter_map(|named| named.namespaces.as_ref()).flatten()
    }

    /// Returns whether routes of other namespaces are attached to a Gateway in this one.
    pub(crate) fn has_shared_gateway(&self, namespace: &str) -> bool {
        self.gateway_users.get(namespace).is_some_and(|users| users.iter().any(|user| user != namespace))
    }

    /// Returns whether a route of `user` is attached to a Gateway in `namespace`.
    pub(crate) fn has_gateway_for(&self, namespace: &str, user: &str) -> bool {
        self.gateway_users.get(namespace).is_some_and(|users| users.contains(user))
    }
}
