//! `unless`: the clients for which a rule for fields is skipped.

use std::fmt;

use graticule_geo::{Country, CountrySets, Place, SetName};
use graticule_node_reader::diagnostics::Located;

use crate::names::ConsumerName;
use crate::rules::explanation::Hypothesis;

/// All of its lists that are not empty must hold; there is at least one.
#[derive(Debug, Clone)]
pub(crate) struct Exception {
    /// Countries and sets, of which the client must be in one, and the edge too.
    pub(crate) from: Vec<Located<Place>>,
    /// Names `from` between nodes.
    pub(crate) from_id: u32,
    /// The client must have all.
    pub(crate) scopes: Vec<Box<str>>,
    /// The client must be one.
    pub(super) consumers: Vec<ConsumerName>,
}

/// What is known about the client of a request. No exception holds by what is unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldClient {
    pub country: Option<Country>,
    /// The country of the node that has decrypted the request.
    pub edge: Option<Country>,
    pub consumer: Option<ConsumerName>,
    /// Those of its consumer and its token that exceptions name.
    pub(crate) scopes: Vec<Box<str>>,
    /// The [ids](Exception::from_id) of the lists that do not hold with the sets of the edge, which may be newer.
    pub(crate) vetoes: Vec<u32>,
}

/// Why an exception does not hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(super) enum Obstacle {
    #[display("the client's country is unknown")]
    UnknownCountry,
    #[display("the client is in {_0}")]
    Client(Country),
    #[display("this edge is elsewhere")]
    Edge,
    #[display("the client is not such a consumer")]
    Consumer,
    #[display("the client lacks a scope")]
    Scope,
}

impl Exception {
    /// Returns `None` if it holds.
    pub(super) fn obstacle(&self, client: &FieldClient, sets: &CountrySets) -> Option<Obstacle> {
        if !self.from.is_empty() {
            let Some(country) = client.country else { return Some(Obstacle::UnknownCountry) };
            if !self.includes(country, sets) {
                return Some(Obstacle::Client(country));
            }
            if !client.edge.is_some_and(|edge| self.includes(edge, sets))
                || client.vetoes.contains(&self.from_id)
            {
                return Some(Obstacle::Edge);
            }
        }
        if !self.consumers.is_empty()
            && !client.consumer.as_ref().is_some_and(|name| self.consumers.contains(name))
        {
            return Some(Obstacle::Consumer);
        }
        (!self.scopes.iter().all(|scope| client.scopes.contains(scope))).then_some(Obstacle::Scope)
    }

    /// A set that the fleet does not define includes nothing.
    pub(crate) fn includes(&self, country: Country, sets: &CountrySets) -> bool {
        self.from.iter().any(|place| match &place.value {
            Place::Country(named) => *named == country,
            Place::Set(name) => sets.get(name).is_ok_and(|set| set.contains(country)),
            Place::Label(_) | Place::Region(_) => false,
        })
    }

    pub(crate) fn sets(&self) -> impl Iterator<Item = &SetName> {
        self.from
            .iter()
            .filter_map(|place| if let Place::Set(name) = &place.value { Some(name) } else { None })
    }

    /// Returns whether `own` holds for no client for which `other` does not. `None` holds for none.
    pub(super) fn is_within(own: Option<&Self>, other: Option<&Self>) -> bool {
        let Some(own) = own else { return true };
        let Some(other) = other else { return false };
        let is_listed = |place: &Located<Place>| other.from.iter().any(|listed| listed.value == place.value);
        (other.from.is_empty() || !own.from.is_empty() && own.from.iter().all(is_listed))
            && (other.consumers.is_empty()
                || !own.consumers.is_empty()
                    && own.consumers.iter().all(|name| other.consumers.contains(name)))
            && other.scopes.iter().all(|scope| own.scopes.contains(scope))
    }
}

impl FieldClient {
    pub(super) fn hypothetical(request: &Hypothesis<'_>) -> Self {
        let consumer = request.consumer.filter(|consumer| !consumer.is_pending);
        Self {
            country: request.whereabouts.and_then(|whereabouts| whereabouts.client),
            edge: request.whereabouts.and_then(|whereabouts| whereabouts.edge),
            consumer: consumer.map(|consumer| consumer.name.clone()),
            scopes: consumer
                .iter()
                .flat_map(|consumer| consumer.scopes.iter().chain(request.scopes))
                .cloned()
                .collect(),
            vetoes: Vec::new(),
        }
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places: Vec<_> = self.from.iter().map(|place| place.value.to_string()).collect();
        let consumers: Vec<_> = self.consumers.iter().map(ConsumerName::as_str).collect();
        let parts = [
            ("consumer", consumers.join(" or ")),
            ("from", places.join(" or ")),
            ("with scope", self.scopes.join(" and ")),
        ];
        let given = parts.iter().filter(|(_, list)| !list.is_empty());
        f.write_str(&given.map(|(word, list)| format!("{word} {list}")).collect::<Vec<_>>().join(" "))
    }
}
