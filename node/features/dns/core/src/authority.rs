//! Decides the response to a query.

use std::net::IpAddr;
use std::sync::Arc;

use graticule_geo::{Location, Locator};
use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::network_set::is_private;
use graticule_node_base::resolved::Family;
use graticule_node_policy::policy::{DnsZone, TenantId};
use hickory_proto::rr::{DNSClass, RecordType};

use crate::challenges::Challenges;
use crate::directory::Edge;
use crate::edges::{Edges, Explanation};
use crate::https_record::{Http3Listeners, HttpsRecord, record_data};
use crate::query::Query;
use crate::rate_limit::{RateLimiter, Verdict};
use crate::response::{Code, Response, UDP_BYTES_MAX};
use crate::zone::{Owner, Profile, Zone};

/// Everything that responses depend on. It is immutable, and replaced as a whole.
#[derive(Debug, Clone, Default)]
pub struct Authority {
    /// Whether the node knows enough to answer. Otherwise, resolvers are made to ask another server.
    pub is_ready: bool,
    /// `None` if the fleet has no zone.
    pub served: Option<Arc<ServedZone>>,
    pub challenges: Arc<Challenges>,
}

/// A zone with the nodes that its names resolve to.
#[derive(Debug)]
pub struct ServedZone {
    pub zone: Arc<Zone>,
    pub locator: Arc<Locator>,
    edges: Edges,
    http3: Http3Listeners,
}

/// The circumstances of a query.
#[derive(Debug, Clone, Copy)]
pub struct Arrival<'l> {
    pub resolver: IpAddr,
    pub transport: Transport<'l>,
    pub now: Moment,
    /// Selects among the addresses of a region.
    pub random: u32,
}

#[derive(Debug, Clone, Copy)]
pub enum Transport<'l> {
    Udp(&'l RateLimiter),
    Tcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Responded(Code),
    /// The rate limit is exceeded, and the response has no records.
    Truncated,
    /// The rate limit is exceeded, and there is no response.
    Dropped,
    /// The message is no query.
    Ignored,
}

impl Outcome {
    pub fn has_response(self) -> bool {
        matches!(self, Self::Responded(_) | Self::Truncated)
    }
}

impl Authority {
    /// Replaces the contents of `bytes` by the response to `message`, if the outcome has one.
    pub fn respond(&self, message: &[u8], arrival: &Arrival<'_>, bytes: &mut Vec<u8>) -> Outcome {
        let Some(query) = Query::read(message) else { return Outcome::Ignored };
        let mut response = Response::begin(&query, bytes);
        let bytes_max = match arrival.transport {
            Transport::Tcp => u16::MAX,
            Transport::Udp(limiter) => match limiter.admit(arrival.resolver, arrival.now) {
                Verdict::Respond => {
                    query.edns.map_or(0, |edns| edns.payload_bytes_max).clamp(UDP_BYTES_MIN, UDP_BYTES_MAX)
                }
                Verdict::Truncate => {
                    response.finish(Code::NoError, 0);
                    return Outcome::Truncated;
                }
                Verdict::Drop => return Outcome::Dropped,
            },
        };
        let code = self.answer(&query, arrival, &mut response);
        response.finish(code, bytes_max.into());
        Outcome::Responded(code)
    }

    fn answer(&self, query: &Query<'_>, arrival: &Arrival<'_>, response: &mut Response<'_>) -> Code {
        if !query.is_standard() {
            return Code::NotImp;
        }
        let Some(question) = query.question.filter(|_| !query.is_malformed) else { return Code::FormErr };
        if query.edns.is_some_and(|edns| edns.version != 0) {
            return Code::BadVers;
        }
        let kind = RecordType::from(question.kind);
        if question.class != u16::from(DNSClass::IN) || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
            return Code::Refused;
        }
        if !self.is_ready {
            return Code::ServFail;
        }
        let Some(served) = &self.served else { return Code::Refused };
        let zone = &served.zone;
        let Some((owner, apex_at)) = zone.find(question.name) else { return Code::Refused };
        // ANY gets one record set (RFC 8482).
        match (&owner, kind) {
            (Owner::Tenant(profile), RecordType::A | RecordType::AAAA | RecordType::ANY) => {
                let client = served.locate(query, arrival.resolver);
                let select = |family| served.edges.select(profile, family, client);
                let addresses = match kind {
                    RecordType::A => select(Family::Ipv4),
                    RecordType::AAAA => select(Family::Ipv6),
                    _ => select(Family::Ipv4)
                        .filter(|found| !found.is_empty())
                        .or_else(|| select(Family::Ipv6)),
                };
                let Some(addresses) = addresses else { return Code::ServFail };
                response.is_scoped = !addresses.is_empty();
                let (last, first) = addresses.split_at(arrival.random as usize % addresses.len().max(1));
                for address in first.iter().chain(last).take(ADDRESSES_MAX) {
                    match address {
                        IpAddr::V4(address) => {
                            response.answer(RecordType::A, DnsZone::TTL_S, &address.octets());
                        }
                        IpAddr::V6(address) => {
                            response.answer(RecordType::AAAA, DnsZone::TTL_S, &address.octets());
                        }
                    }
                }
            }
            (Owner::Tenant(profile), RecordType::HTTPS) if profile.https_record != HttpsRecord::Absent => {
                let mut http3_port = None;
                if profile.https_record == HttpsRecord::WithHttp3 && !served.http3.is_empty() {
                    response.is_scoped = true;
                    http3_port = served.http3_port(profile, served.locate(query, arrival.resolver));
                }
                response.answer(kind, DnsZone::TTL_S, &record_data(http3_port));
            }
            (Owner::Challenge(tenant), RecordType::TXT | RecordType::ANY) => {
                for data in self.challenges.records(tenant, arrival.now) {
                    response.answer(RecordType::TXT, CHALLENGE_TTL_S, data);
                }
            }
            (Owner::Apex, RecordType::SOA | RecordType::ANY) => {
                response.answer(RecordType::SOA, APEX_TTL_S, &zone.soa);
            }
            (Owner::Apex, RecordType::NS) => {
                for name in &zone.name_servers {
                    response.answer(kind, APEX_TTL_S, name);
                }
            }
            _ => {}
        }
        let is_challenge = matches!(owner, Owner::Challenge(_) | Owner::Nobody { is_challenge: true });
        response.soa_if_empty(
            apex_at,
            if is_challenge { CHALLENGE_TTL_S } else { DnsZone::TTL_S },
            &zone.soa,
        );
        if matches!(owner, Owner::Nobody { .. }) { Code::NxDomain } else { Code::NoError }
    }
}

impl ServedZone {
    /// `here` is this node's region in the zone's policy.
    pub fn new(zone: Arc<Zone>, locator: Arc<Locator>, here: RegionIndex, edges: Vec<Edge>) -> Self {
        let http3 = Http3Listeners::new(&zone.policy.fleet, &edges);
        Self { edges: Edges::new(&zone.policy.fleet, here, edges), http3, zone, locator }
    }

    pub fn edges(&self) -> &[Edge] {
        &self.edges.all
    }

    /// Returns `None` if there is no such tenant at the default listener.
    pub fn explain(&self, id: &TenantId, client: Option<IpAddr>) -> Option<Explanation<'_>> {
        let policy = &self.zone.policy;
        let tenant = policy.tenant(policy.tenant_by_id(id)?).filter(|tenant| tenant.listener.is_none())?;
        let profile = Profile::of(tenant, policy, policy.fleet.all_regions());
        let location = client.map_or(Location::Unknown, |address| self.locator.locate(address));
        Some(self.edges.explain(&policy.fleet, &profile, location))
    }

    /// Returns the port at which all addresses that a client gets serve the tenant by HTTP/3.
    fn http3_port(&self, profile: &Profile, client: Location) -> Option<u16> {
        let addresses = [Family::Ipv4, Family::Ipv6]
            .map(|family| self.edges.select(profile, family, client).unwrap_or_default());
        let listener = self.http3.common_to(addresses.iter().flat_map(|addresses| addresses.iter()))?;
        // QUIC is never forwarded, and the client may be in another country than its resolver.
        profile.receivers.always_include(listener.regions).then_some(listener.port)
    }

    fn locate(&self, query: &Query<'_>, resolver: IpAddr) -> Location {
        if let Some(subnet) = query.edns.and_then(|edns| edns.subnet).filter(|subnet| subnet.prefix > 0) {
            let location = self.locator.locate(subnet.address);
            // An override can locate a private network.
            if location.is_known() || !is_private(subnet.address) {
                return location;
            }
        }
        self.locator.locate(resolver)
    }
}

const ADDRESSES_MAX: usize = 4;
const UDP_BYTES_MIN: u16 = 512;
const CHALLENGE_TTL_S: u32 = 1;
const APEX_TTL_S: u32 = 3_600;
