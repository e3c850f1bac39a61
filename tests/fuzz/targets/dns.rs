//! Every datagram gets a valid and small response or none, and no answer names a node outside the receiving regions.
#![cfg_attr(not(test), no_main)]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_dns_core::{
    Arrival, Authority, Challenge, Code, Edge, Outcome, Ports, RateLimiter, ServedZone, Standing, Transport,
    Zone,
};
use graticule_node_policy::document::load;
use graticule_node_reader::source::Source;
use hickory_proto::op::Message;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub(crate) fn fuzz(input: &[u8]) {
    static AUTHORITY: LazyLock<Authority> = LazyLock::new(authority);
    static LIMITER: LazyLock<RateLimiter> = LazyLock::new(|| RateLimiter::new(0, 0));
    let arrival = Arrival {
        resolver: OUTSIDE.into(),
        transport: Transport::Udp(&LIMITER),
        now: Moment::default(),
        random: 0,
    };
    let mut bytes = Vec::new();
    let Outcome::Responded(code) = AUTHORITY.respond(input, &arrival, &mut bytes) else {
        return assert!(input.len() < 12 || input[2] >= 0x80);
    };
    assert_eq!(bytes[..2], input[..2]);
    assert!(bytes.len() <= if matches!(code, Code::NoError | Code::NxDomain) { 1_232 } else { input.len() });
    assert_eq!(AUTHORITY.respond(&bytes, &arrival, &mut Vec::new()), Outcome::Ignored);
    match (Message::from_vec(input), Message::from_vec(&bytes)) {
        (query, Ok(response)) => {
            assert!(response.answers.iter().all(|record| record.data.ip_addr() != Some(OUTSIDE.into())));
            assert!(
                response.queries.is_empty()
                    || query.ok().is_none_or(|query| query.queries == response.queries)
            );
        }
        // The library rejects some values that are echoed.
        (query, Err(error)) => assert!(query.is_err(), "{error}"),
    }
}

fn authority() -> Authority {
    let policy =
        load(&Source::new("fleet.toml", FLEET), &[Source::new("tenants/shop.toml", TENANT)]).unwrap().policy;
    let edge = |name: &str, addresses: Vec<IpAddr>| Edge {
        node: name.parse().unwrap(),
        region: name.parse().unwrap(),
        addresses,
        standing: Standing::Healthy,
        unreached: BTreeSet::new(),
        expired_limit: None,
        ports: Ports::default(),
        http3_port: Some(8443),
    };
    let edges =
        vec![edge("eu", vec![[192, 0, 2, 1].into(), [1_u16; 8].into()]), edge("us", vec![OUTSIDE.into()])];
    let zone = Zone::new(&Arc::new(policy)).unwrap();
    let served = ServedZone::new(zone.into(), Arc::default(), RegionIndex::new(1).unwrap(), edges);
    let mut authority = Authority { is_ready: true, served: Some(served.into()), ..Authority::default() };
    for number in 0..12 {
        let challenge = Challenge { tenant: "shop".parse().unwrap(), value: format!("{number:043}") };
        Arc::make_mut(&mut authority.challenges).add(&challenge, Moment::default());
    }
    authority
}

const OUTSIDE: [u8; 4] = [18, 9, 22, 69];
const FLEET: &str = "version = 1
mesh = 'test'
regions.eu = { country = 'DE', latitude = 50.1, longitude = 8.7 }
regions.us = { country = 'US', latitude = 39.0, longitude = -77.5 }
dns = { zone = 'edge.test', name_servers = ['ns.test'] }";
const TENANT: &str = "version = 1
id = 'shop'
redirect_http = true
match = [{ host = 'shop.example' }]
residency = { allow = ['country:DE'], receive = 'allowed' }
pools.eu.backends = ['10.0.0.1:80']";
