//! What the edge finds out about a client for the exceptions of rules for fields, and how it tells the serving node.

use graticule_node_http::headers::Headers;

use super::attestation::HEADER;
use super::authorization::Caller;
use crate::policy::{FieldClient, Gate, MatchedRoutes, Whereabouts};

impl FieldClient {
    /// Returns the client of a request that this node has received and authorized.
    pub fn of(
        gate: &Gate,
        routes: &MatchedRoutes,
        caller: Option<&Caller>,
        whereabouts: Whereabouts<'_>,
    ) -> Self {
        let Whereabouts { client: country, edge, sets } = whereabouts;
        let with_sets = gate.field_exceptions(routes).filter(|exception| exception.sets().next().is_some());
        let failing = with_sets.filter(|exception| {
            ![country, edge]
                .into_iter()
                .all(|country| country.is_some_and(|country| exception.includes(country, sets)))
        });
        let mut vetoes: Vec<_> = failing.map(|exception| exception.from_id).collect();
        vetoes.sort_unstable();
        vetoes.dedup();
        let mut client = Self { country, edge, vetoes, ..Self::default() };
        client.identify(gate, routes, caller);
        client
    }

    /// Replaces its consumer and scopes by those of a caller that `gate` has authorized.
    pub fn identify(&mut self, gate: &Gate, routes: &MatchedRoutes, caller: Option<&Caller>) {
        self.scopes.clear();
        self.consumer = None;
        let Some(caller) = caller else { return };
        let consumer = &gate.consumers.all()[caller.consumer];
        let of_token =
            caller.token.iter().flat_map(|token| &token.consumers).find(|(at, _)| *at == caller.consumer);
        for scope in gate.field_exceptions(routes).flat_map(|exception| &exception.scopes) {
            let is_granted =
                consumer.scopes.contains(scope) || of_token.is_some_and(|(_, scopes)| scopes.contains(scope));
            if is_granted && !self.scopes.contains(scope) {
                self.scopes.push(scope.clone());
            }
        }
        self.consumer = Some(consumer.name.clone());
    }

    /// Adds a line after the attestation of the gate, with which it is removed. The serving node knows the edge by its
    /// certificate, and the consumer by its header.
    pub fn attest(&self, headers: &mut Headers) {
        let country = self.country.iter().map(|country| format!(" {COUNTRY}{country}"));
        let vetoes = self.vetoes.iter().map(|id| format!(" {VETO}{id:x}"));
        let scopes = self.scopes.iter().filter(|scope| !scope.contains(char::is_control));
        let words = country.chain(vetoes).chain(scopes.map(|scope| format!(" {SCOPE}{scope}")));
        let line: String = std::iter::once(SCHEME.to_owned()).chain(words).collect();
        headers.append_known(HEADER, line.as_bytes());
    }

    /// Reads what [`attest`](Self::attest) has written, and ignores other words. Returns `None` if the edge has no rules for
    /// the request.
    pub fn attested(headers: &Headers) -> Option<Self> {
        let line = headers.get_all(HEADER.name()).find_map(|line| line.strip_prefix(SCHEME.as_bytes()))?;
        let words = str::from_utf8(line).ok()?.split(' ');
        let values = |key: &'static str| words.clone().filter_map(move |word| word.strip_prefix(key));
        Some(Self {
            country: values(COUNTRY).find_map(|code| code.parse().ok()),
            scopes: values(SCOPE).map(Into::into).collect(),
            vetoes: values(VETO).filter_map(|id| u32::from_str_radix(id, 16).ok()).collect(),
            ..Self::default()
        })
    }
}

const SCHEME: &str = "Graticule-Fields";
const COUNTRY: &str = "country=";
const VETO: &str = "not-from=";
const SCOPE: &str = "scope=";
