//! What the edge tells the serving node about the request policies that it has applied.

use std::cmp::Ordering;
use std::num::NonZeroU64;

use graticule_node_base::Reason;
use graticule_node_http::headers::{Headers, KnownName};
use smallvec::SmallVec;

use super::authorization::Caller;
use super::fingerprint::Fingerprint;
use super::forwarding::{has_key_in_authorization, has_password, remove_keys};
use crate::policy::{DocumentVersion, Encoding, Gate, MatchedRoutes};

/// The edge's statement that it has applied a gate, and has replaced the client's identity headers.
///
/// It travels in `proxy-authorization`. Nodes of all releases remove that header from the requests of clients,
/// so no client can send one through an edge that has no gate for the tenant yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attestation {
    /// The keys or authorities that the caller's credential was verified with, if there is a caller.
    pub verifier: Option<Fingerprint>,
    /// The external authorizer, the blocking firewall and the rules for fields that the edge's document demands, if any.
    /// They share one word, so that a release without a firewall refuses the request, as it does for an unknown authorizer.
    guards: Option<Fingerprint>,
    /// The description by which the edge's document refuses invalid requests. That it does is also among the `guards`.
    description: Option<NonZeroU64>,
    /// Whether `x-api-key` is a credential of the gate.
    has_api_keys: bool,
    /// What `authorization` contains, if backends must not get it.
    secret: Option<Secret>,
    /// Whether the caller's credential has selected the tenant, so that no other counts.
    pub is_selected: bool,
    /// The version of the tenant's plan, if it has one.
    pub plan_version: Option<DocumentVersion>,
    /// Set if the edge caches, so that the serving node does not. One cache could refill the other during a purge.
    pub caching: Option<EdgeCaching>,
    /// The client's encoding, in which the serving node may send the body of the response.
    pub encoding: Option<Encoding>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Secret {
    ApiKey,
    Password,
}

/// For whom the cache of an edge sends a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EdgeCaching {
    ForClient,
    /// It renews a stale entry, which is not usage.
    InBackground,
}

impl EdgeCaching {
    const ALL: [Self; 2] = [Self::ForClient, Self::InBackground];

    fn word(self) -> &'static str {
        match self {
            Self::ForClient => "cache",
            Self::InBackground => "cache-refresh",
        }
    }
}

/// Returns whether the serving node has to authorize a relayed request again. `version` compares its version of the
/// tenant's document with that of the edge, and `own` is its own gate with the request's routes.
///
/// Fails if the edge's document is at least as new and demands an authorizer, a firewall or validation that this node
/// lacks. Another description counts only if the edge is newer: files have no versions that tell which one is.
pub fn must_authorize_again(
    attestation: Option<Attestation>,
    version: Ordering,
    own: Option<(&Gate, &MatchedRoutes)>,
) -> Result<bool, Reason> {
    let demanded = attestation.and_then(|attestation| attestation.guards);
    let meets_demand = |(gate, routes)| {
        let guards = guards(gate, routes);
        guards.contains(&demanded) || combined(guards) == demanded
    };
    match version {
        Ordering::Greater => Ok(true),
        _ if demanded.is_some() && !own.is_some_and(meets_demand) => Err(Reason::PolicySkew),
        // A gate was added without a new version.
        Ordering::Equal => Ok(attestation.is_none()),
        Ordering::Less => {
            let attested = attestation.and_then(|attestation| attestation.description);
            let is_known =
                |(gate, routes): (&Gate, &MatchedRoutes)| gate.blocking_description(routes) == attested;
            if attested.is_none() || own.is_some_and(is_known) { Ok(false) } else { Err(Reason::PolicySkew) }
        }
    }
}

fn guards(gate: &Gate, routes: &MatchedRoutes) -> [Option<Fingerprint>; 4] {
    [
        gate.fields_digest(routes).map(Fingerprint::of),
        combined([gate.ask(routes), gate.second_ask(routes)].map(|ask| Some(Fingerprint::of(ask?.digest)))),
        gate.waf(routes).filter(|waf| waf.blocks).map(|waf| Fingerprint::of(waf.digest())),
        gate.blocking_description(routes).and(Some(VALIDATION)),
    ]
}

fn combined(guards: impl IntoIterator<Item = Option<Fingerprint>>) -> Option<Fingerprint> {
    guards.into_iter().flatten().reduce(|a, b| Fingerprint(a.0 ^ b.0))
}

impl Attestation {
    /// Returns the attestation for a request that has passed `gate`.
    pub fn of(gate: &Gate, routes: &MatchedRoutes, caller: Option<&Caller>, headers: &Headers) -> Self {
        Self {
            verifier: caller.map(|caller| {
                let consumer = &gate.consumers.all()[caller.consumer];
                Fingerprint::of(consumer.verifier).toggled_by(caller.place.map(|at| &consumer.places[at]))
            }),
            guards: combined(guards(gate, routes)),
            description: gate.blocking_description(routes),
            has_api_keys: gate.consumers.has_key_consumers(),
            secret: if has_password(gate, caller) {
                Some(Secret::Password)
            } else {
                has_key_in_authorization(gate, caller, headers).then_some(Secret::ApiKey)
            },
            is_selected: false,
            plan_version: None,
            caching: None,
            encoding: None,
        }
    }

    /// Compares this node's version of the tenant's plan with that of the edge.
    pub fn compare_plan(self, own: Option<DocumentVersion>) -> Ordering {
        own.zip(self.plan_version).map_or(Ordering::Equal, |(own, attested)| own.cmp(&attested))
    }

    /// Adds it to the headers of a relayed request.
    pub fn write(self, headers: &mut Headers) {
        let field =
            |part: Option<Fingerprint>| part.map_or_else(|| "-".to_owned(), |part| format!("{:x}", part.0));
        let keys = if self.secret == Some(Secret::ApiKey) {
            "bearer"
        } else if self.has_api_keys {
            "header"
        } else {
            "-"
        };
        let mut line = [SCHEME, &field(self.verifier), &field(self.guards), keys].join(" ");
        if self.secret == Some(Secret::Password) {
            line.extend([" ", PASSWORD]);
        }
        if self.is_selected {
            line.extend([" ", SELECTED]);
        }
        if let Some(DocumentVersion(version)) = self.plan_version {
            line.extend([" ", PLAN, &version.to_string()]);
        }
        if let Some(description) = self.description {
            line.extend([" ", DESCRIPTION, &description.to_string()]);
        }
        if let Some(caching) = self.caching {
            line.extend([" ", caching.word()]);
        }
        if let Some(encoding) = self.encoding {
            line.extend([" ", ENCODING, encoding.name()]);
        }
        headers.insert_known(HEADER, line);
    }

    /// Moves the API keys in named headers to further lines of a written attestation. The serving node removes these
    /// even if its document or its release does not know the headers.
    pub fn enclose_keys(gate: &Gate, headers: &mut Headers) {
        for place in gate.consumers.key_headers() {
            // A second line is enough to keep a repeated header invalid.
            let lines = place.header_values(headers).take(2);
            let lines: SmallVec<[_; 2]> =
                lines.map(|key| [ENCLOSED_KEY, place.name.as_bytes(), b" ", key].concat()).collect();
            headers.remove_in_any_spelling(&place.name);
            for line in lines {
                headers.append_known(HEADER, line.trim_ascii_end());
            }
        }
    }

    /// Puts the enclosed keys back that `gate` has named headers for, so that it can authorize the request again.
    pub fn restore_keys(gate: &Gate, headers: &mut Headers) {
        for place in gate.consumers.key_headers() {
            let key = |line: &[u8]| {
                Some(
                    line.strip_prefix(ENCLOSED_KEY)?
                        .strip_prefix(place.name.as_bytes())?
                        .strip_prefix(b" ")?
                        .to_vec(),
                )
            };
            let keys: Vec<_> = headers.get_all(HEADER.name()).filter_map(key).collect();
            for key in keys {
                headers.append(&place.name, key);
            }
        }
    }

    /// Returns the keys that [`enclose_keys`](Self::enclose_keys) has moved.
    pub(super) fn enclosed_keys(headers: &Headers) -> impl Iterator<Item = &[u8]> {
        let lines = headers.get_all(HEADER.name());
        lines.filter_map(|line| line.strip_prefix(ENCLOSED_KEY)?.splitn(2, |byte| *byte == b' ').nth(1))
    }

    /// Returns whether an API key may have identified the caller.
    pub fn may_have_key(self) -> bool {
        self.has_api_keys && self.verifier.is_some()
    }

    /// Returns whether the edge takes something in a relayed request for an API key that `gate` has no place for.
    pub fn has_unknown_keys(gate: &Gate, headers: &Headers) -> bool {
        let mut enclosed = headers.get_all(HEADER.name()).filter_map(|line| line.strip_prefix(ENCLOSED_KEY));
        let is_known = |line: &[u8]| {
            let name = line.split(|byte| *byte == b' ').next();
            gate.consumers.key_headers().any(|place| name == Some(place.name.as_bytes()))
        };
        !enclosed.all(is_known)
    }

    /// Reads it from the headers of a relayed request. Further words are ignored.
    #[inline]
    pub fn read(headers: &Headers) -> Option<Self> {
        Self::parse(headers.get(HEADER.name())?)
    }

    /// Removes it from the headers of a relayed request, with the API keys that only the edge may know as such.
    pub fn remove_with_keys(self, headers: &mut Headers) {
        headers.remove(HEADER.name());
        if self.has_api_keys {
            remove_keys(headers, self.secret.is_some());
        } else if self.secret.is_some() {
            headers.remove("authorization");
        }
    }

    fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(value).ok()?.split(' ');
        fields.next().filter(|scheme| *scheme == SCHEME)?;
        let mut part = || match fields.next()? {
            "-" => Some(None),
            digits => u128::from_str_radix(digits, 16).ok().map(|number| Some(Fingerprint(number))),
        };
        let verifier = part()?;
        let guards = part()?;
        let keys = fields.next()?;
        let secret = if keys == "bearer" {
            Some(Secret::ApiKey)
        } else {
            fields.clone().any(|word| word == PASSWORD).then_some(Secret::Password)
        };
        let is_selected = fields.clone().any(|word| word == SELECTED);
        let caching = fields
            .clone()
            .find_map(|word| EdgeCaching::ALL.into_iter().find(|caching| caching.word() == word));
        let description = fields.clone().find_map(|word| word.strip_prefix(DESCRIPTION)?.parse().ok());
        let encoding = fields.clone().find_map(|word| Encoding::named(word.strip_prefix(ENCODING)?));
        let plan_version = fields.find_map(|word| word.strip_prefix(PLAN)?.parse().ok()).map(DocumentVersion);
        Some(Self {
            verifier,
            guards,
            description,
            has_api_keys: keys != "-",
            secret,
            is_selected,
            plan_version,
            caching,
            encoding,
        })
    }
}

pub(super) const HEADER: KnownName = KnownName::new("proxy-authorization: ");
const SCHEME: &str = "Graticule";
const SELECTED: &str = "selected";
const PASSWORD: &str = "password";
const PLAN: &str = "plan=";
const ENCODING: &str = "encoding=";
const DESCRIPTION: &str = "api=";
/// The guard that stands for `validate = "block"`.
const VALIDATION: Fingerprint = Fingerprint(u128::from_be_bytes(*b"openapi validate"));
const ENCLOSED_KEY: &[u8] = b"Graticule-Key ";

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::{AUTHORIZER, CONSUMERS, gate, lines};

    fn read(value: &str) -> Option<Attestation> {
        Attestation::read(&lines(&[("proxy-authorization", value)]))
    }

    /// Returns the headers that remain at the serving node of an anonymous request that an edge has attested.
    fn relayed(policies: &str, sent: &[(&str, &str)]) -> Headers {
        let gate = gate(policies);
        let mut headers = lines(sent);
        Attestation::of(&gate, &gate.match_routes("/"), None, &headers).write(&mut headers);
        Attestation::read(&headers).unwrap().remove_with_keys(&mut headers);
        headers
    }

    #[test]
    fn words_of_later_releases_are_ignored() {
        assert!(read("Graticule 1f - header").is_some());
        assert_eq!(read("Graticule 1f - header more words"), read("Graticule 1f - header"));
        assert_eq!(read("Graticule 1f - header encoding=later"), read("Graticule 1f - header"));
    }

    #[test]
    fn other_schemes_and_incomplete_values_attest_nothing() {
        let too_long = format!("Graticule 1{} - -", "0".repeat(32));
        for value in ["", "Basic - - -", "Graticule", "Graticule - -", "Graticule xyz - -", &too_long] {
            assert_eq!(read(value), None, "{value}");
        }
    }

    #[test]
    fn serving_node_removes_the_keys_that_the_edge_knows() {
        let policies = format!("{CONSUMERS}access = 'anyone'");
        let own = [("authorization", "Bearer session")];
        assert_eq!(
            relayed(&policies, &[("x_api_key", "a"), ("authorization", "Bearer app-key")]),
            Headers::new()
        );
        assert_eq!(relayed(&policies, &[("x-api-key", "a"), own[0]]), lines(&own));
    }

    #[test]
    fn key_in_a_named_header_is_restored_only_for_a_gate_that_names_it_too() {
        let named = gate("access = 'anyone'\nconsumers.app = { keys = ['$app-key'], header = 'api-key' }");
        let mut relayed = lines(&[("api_key", "app-key")]);
        let attestation = Attestation::of(&named, &named.match_routes("/"), None, &relayed);
        attestation.write(&mut relayed);
        Attestation::enclose_keys(&named, &mut relayed);
        assert_eq!(Attestation::read(&relayed), Some(attestation));
        for (own, expected) in [
            (named, lines(&[("api-key", "app-key")])),
            (gate(&format!("{CONSUMERS}access = 'anyone'")), Headers::new()),
        ] {
            let mut headers = relayed.clone();
            assert_eq!(Attestation::has_unknown_keys(&own, &headers), expected.is_empty());
            Attestation::restore_keys(&own, &mut headers);
            attestation.remove_with_keys(&mut headers);
            assert_eq!(headers, expected);
        }
    }

    #[test]
    fn key_for_the_backend_stays_if_the_tenant_has_no_keys() {
        let sent = [("x-api-key", "app-key"), ("authorization", "Bearer app-key")];
        assert_eq!(relayed("compression = true", &sent), lines(&sent));
    }

    #[test]
    fn other_authorizer_is_a_skew_unless_the_own_document_is_newer() {
        let [edge, own] = ["/old", "/new"]
            .map(|path| gate(&format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '{path}' }}")));
        let routes = edge.match_routes("/");
        let attestation = Some(Attestation::of(&edge, &routes, None, &Headers::new()));
        let versions = [Ordering::Less, Ordering::Equal, Ordering::Greater];
        let results =
            versions.map(|version| must_authorize_again(attestation, version, Some((&own, &routes))));
        assert_eq!(results, [Err(Reason::PolicySkew), Err(Reason::PolicySkew), Ok(true)]);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn written_attestation_replaces_any_other_and_is_read_back(verifier: Option<u128>, ask: Option<u128>, keys in 0..3, has_password: bool, is_selected: bool, plan: Option<u64>) {
            let [verifier, ask] = [verifier, ask].map(|part| part.map(Fingerprint));
            let attestation = Attestation { verifier, guards: ask, description: plan.and_then(NonZeroU64::new), has_api_keys: keys > 0, secret: if keys > 1 { Some(Secret::ApiKey) } else { has_password.then_some(Secret::Password) }, is_selected, plan_version: plan.map(DocumentVersion), caching: plan.map(|plan| EdgeCaching::ALL[usize::from(plan % 2 == 0)]), encoding: plan.map(|plan| Encoding::NAMES[(plan % 3) as usize].1) };
            let mut headers = lines(&[("proxy-authorization", "Graticule 1 2 bearer")]);
            attestation.write(&mut headers);
            prop_assert_eq!((Attestation::read(&headers), headers.len()), (Some(attestation), 1));
        }
    }
}
