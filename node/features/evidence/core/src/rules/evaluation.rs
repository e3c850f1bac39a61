//! Decides whether rules permit an event in a region.
//!
//! This shares no code with the routing of nodes, so that a fault there cannot hide itself.

use super::{ANY, Mode, Permission, Receive, Region, Rules, RulesText, Table};
use crate::event::{Clients, Destination, Event, KeyChange, Provider, Rule};

impl Rules {
    /// Returns whether a node of the region `here` may do this under a rule.
    pub(crate) fn permit(&self, rule: Rule, event: &Event, here: &str) -> bool {
        self.permit_from(Receive::Encrypted, rule, event, here)
    }

    /// Like [`permit`](Self::permit), for a node whose decrypting only `limiting` and stricter values of `receive` limit.
    pub(super) fn permit_from(&self, limiting: Receive, rule: Rule, event: &Event, here: &str) -> bool {
        let text = self.text();
        let Some(table) = text.tables.get(usize::from(rule.table)) else { return false };
        let scope = Scope { text, table, clients: rule.clients };
        let is_here_permitted = scope.permits_region(here);
        let may_relay = table.receive != Receive::Allowed || is_here_permitted;
        match event {
            Event::Cleartext
            | Event::Answered
            | Event::Refused
            | Event::Continued
            | Event::Proxied
            | Event::Applied(_) => true,
            // Some node has to read the request of a client that may be served nowhere, in order to refuse it.
            Event::Decrypted | Event::Received => {
                table.receive < limiting
                    || is_here_permitted
                    || (scope.regions().next().is_none() && Scope::whole(text, table).permits_region(here))
            }
            Event::Relayed => may_relay,
            Event::ConnectionForwarded => text.mode != Mode::Tcp || may_relay,
            Event::Served | Event::CacheHit | Event::ConnectionServed => is_here_permitted,
            Event::Provider(provider) => is_here_permitted && scope.permits_provider(provider),
            Event::Logged(to) | Event::Traced(to) => is_here_permitted && scope.permits_destination(to),
            Event::Key(key) => {
                key.change == KeyChange::Deleted || key.shared || self.permit_keys_from(limiting, here)
            }
        }
    }

    /// Returns whether a node of the region `here` may have the TLS keys of the tenant.
    pub fn permit_keys(&self, here: &str) -> bool {
        self.permit_keys_from(Receive::Encrypted, here)
    }

    fn permit_keys_from(&self, limiting: Receive, here: &str) -> bool {
        let text = self.text();
        let is_key_region = |region: &str| {
            let mut restricting = text.tables.iter().filter(|table| table.receive >= limiting);
            restricting.all(|table| Scope::whole(text, table).permits_region(region))
        };
        is_key_region(here) || !text.regions.keys().any(|region| is_key_region(region))
    }

    /// Returns whether any rule lets a region serve any client.
    pub(crate) fn reach(&self, region: &str) -> bool {
        self.text().tables.iter().any(|table| Scope::whole(self.text(), table).permits_region(region))
    }
}

impl RulesText {
    fn is_in(&self, place: &str, location: Location<'_>) -> bool {
        let Location { region, country, labels } = location;
        match place.split_once(':') {
            Some(("region", name)) => region == Some(name),
            Some(("country", code)) => code == country,
            Some(("set", name)) => {
                self.sets.get(name).is_some_and(|set| set.iter().any(|code| code == country))
            }
            Some(("label", name)) => labels.iter().any(|label| label == name),
            _ => place == ANY,
        }
    }
}

/// A region of the fleet, or a country with a provider or a collector.
#[derive(Clone, Copy)]
struct Location<'l> {
    region: Option<&'l str>,
    country: &'l str,
    labels: &'l [String],
}

impl<'l> Location<'l> {
    fn of_region(name: &'l str, region: &'l Region) -> Self {
        Self { region: Some(name), country: &region.country, labels: &region.labels }
    }
}

/// The part of a table that applies to some clients.
#[derive(Clone, Copy)]
pub(super) struct Scope<'r> {
    pub(super) text: &'r RulesText,
    pub(super) table: &'r Table,
    pub(super) clients: Clients,
}

impl<'r> Scope<'r> {
    fn whole(text: &'r RulesText, table: &'r Table) -> Self {
        Self { text, table, clients: Clients::Any }
    }

    /// Returns the permitted regions.
    pub(super) fn regions(self) -> impl Iterator<Item = &'r str> {
        self.text.regions.keys().map(String::as_str).filter(move |region| self.permits_region(region))
    }

    fn permits_region(self, name: &str) -> bool {
        let Some(region) = self.text.regions.get(name) else { return false };
        (!self.is_confined() || name == self.table.home)
            && self.permissions().any(|permission| self.admits(permission, Location::of_region(name, region)))
    }

    fn permits_provider(self, provider: &Provider) -> bool {
        let Provider { countries, labels, .. } = provider;
        if self.is_confined() && !matches!(countries.as_slice(), [only] if self.is_home_country(only)) {
            return false;
        }
        self.permissions().any(|permission| {
            if countries.is_empty() {
                permission.allows(|place| place == ANY) && self.denied(permission).next().is_none()
            } else {
                countries
                    .iter()
                    .all(|country| self.admits(permission, Location { region: None, country, labels }))
            }
        })
    }

    fn permits_destination(self, destination: &Destination) -> bool {
        match destination {
            Destination::Node | Destination::Local => true,
            Destination::Region(name) => self.permits_region(name),
            Destination::Country(country) => self.permits_country(country),
        }
    }

    fn permits_country(self, country: &str) -> bool {
        let is_admitted = |permission: &'r Permission| {
            let mut regions = self.text.regions.iter().filter(|(_, region)| region.country == country);
            self.admits(permission, Location { region: None, country, labels: &[] })
                && !regions.any(|(name, region)| self.denies(permission, Location::of_region(name, region)))
        };
        (!self.is_confined() || self.is_home_country(country)) && self.permissions().any(is_admitted)
    }

    fn permissions(self) -> impl Iterator<Item = &'r Permission> {
        let (skipped, taken) = match self.clients {
            Clients::Any => (0, usize::MAX),
            Clients::Other | Clients::Unknown => (0, 1),
            Clients::Rule(index) => (usize::from(index) + 1, 1),
        };
        self.table.permissions().skip(skipped).take(taken)
    }

    /// Returns whether the clients may be served in the home region only.
    fn is_confined(self) -> bool {
        self.clients == Clients::Unknown && !self.table.clients.is_empty()
    }

    fn is_home_country(self, country: &str) -> bool {
        self.text.regions.get(&self.table.home).is_some_and(|home| home.country == country)
    }

    fn admits(self, permission: &'r Permission, location: Location<'_>) -> bool {
        permission.allows(|place| self.text.is_in(place, location)) && !self.denies(permission, location)
    }

    fn denies(self, permission: &'r Permission, location: Location<'_>) -> bool {
        self.denied(permission).any(|place| self.text.is_in(place, location))
    }

    /// What the table denies stays denied in its rules for clients.
    fn denied(self, permission: &'r Permission) -> impl Iterator<Item = &'r String> {
        permission.deny.iter().chain(&self.table.permission.deny)
    }
}
