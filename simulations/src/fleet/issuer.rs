//! Simulated OIDC issuers: their signing keys, their faults, and the record of who fetched which keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::signature::Ed25519KeyPair;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::plan::{self, FleetPlan, IssuerPlan};
use crate::random::{Purpose, generator};
use crate::scenario::IssuerFault;
use crate::{Host, Process, Simulation};

pub(super) mod certificate;
mod server;
mod token;

pub(crate) use token::{Claims, Forgery};

/// A running issuer.
#[derive(Debug)]
pub(crate) struct Issuer {
    state: Rc<IssuerState>,
    host: Host,
    /// The certificate of the authority that signed its TLS certificate, in PEM format.
    authority: String,
    _process: Process,
}

#[derive(Debug)]
struct IssuerState {
    plan: IssuerPlan,
    random: RefCell<SmallRng>,
    /// Every key that it has had. The last one signs.
    keys: RefCell<Vec<SigningKey>>,
    /// A key that it never publishes.
    forger: Ed25519KeyPair,
    /// The active faults, by number.
    faults: RefCell<BTreeMap<u64, IssuerFault>>,
    changed: Notify,
    fetches: RefCell<Vec<Fetch>>,
}

#[derive(Debug)]
struct SigningKey {
    pair: Ed25519KeyPair,
    /// When the issuer removes the key from its JWKS.
    withdrawn: Option<Instant>,
}

/// A response with the published keys.
#[derive(Debug, Clone)]
pub(crate) struct Fetch {
    /// The address of the node that asked.
    pub(crate) by: IpAddr,
    /// When the response was sent.
    pub(crate) at: Instant,
    /// The numbers of the keys in it.
    pub(crate) keys: Vec<usize>,
    /// Whether no fault has delayed it. Otherwise, the node may have given up.
    pub(crate) is_prompt: bool,
}

/// Starts the issuers of a fleet, each on its own host.
pub(super) fn start_all(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Vec<Issuer>> {
    (1..).zip(&plan.issuers).map(|(number, issuer)| Issuer::start(simulation, issuer, number)).collect()
}

/// Adds to paths and texts of documents the certificates with which nodes verify issuers.
pub(super) fn with_authorities(
    mut documents: Vec<(String, String)>,
    issuers: &[Issuer],
) -> Vec<(String, String)> {
    documents
        .extend(issuers.iter().map(|issuer| (plan::issuer_ca_path(issuer.name()), issuer.authority.clone())));
    documents
}

impl Issuer {
    fn start(simulation: &Simulation, plan: &IssuerPlan, number: u8) -> io::Result<Self> {
        let name = plan::issuer_host(&plan.name);
        let address = Ipv4Addr::new(10, 1, 0, number).into();
        let host = simulation.host(&name, plan.coordinates, &[address])?;
        simulation.name(&name, &[address]);
        let mut random = generator(simulation.seed, Purpose::Issuer, &[number.into()]);
        let certificate::Identity { authority, acceptor } = certificate::create(&name, &mut random)?;
        let state = Rc::new(IssuerState {
            plan: plan.clone(),
            keys: RefCell::new(vec![SigningKey { pair: key_pair(&mut random)?, withdrawn: None }]),
            forger: key_pair(&mut random)?,
            random: RefCell::new(random),
            faults: RefCell::default(),
            changed: Notify::new(),
            fetches: RefCell::default(),
        });
        let process = Process::spawn(&name, server::run(Rc::clone(&state), host.world(), acceptor));
        Ok(Self { state, host, authority, _process: process })
    }

    pub(crate) fn name(&self) -> &str {
        &self.state.plan.name
    }

    pub(crate) fn token_lifetime(&self) -> Duration {
        self.state.plan.token_lifetime
    }

    /// Starts a fault, which lasts until [`Issuer::end_fault`] is called with the same `id`. A rotation
    /// cannot be undone.
    pub(crate) fn start_fault(&self, id: u64, fault: IssuerFault) -> io::Result<()> {
        if let IssuerFault::Rotated { overlap } = fault {
            let pair = key_pair(&mut self.state.random.borrow_mut())?;
            let mut keys = self.state.keys.borrow_mut();
            if let Some(previous) = keys.last_mut() {
                previous.withdrawn = Some(Instant::now() + overlap);
            }
            keys.push(SigningKey { pair, withdrawn: None });
        } else {
            self.state.faults.borrow_mut().insert(id, fault);
            self.state.changed.notify_waiters();
        }
        Ok(())
    }

    pub(crate) fn end_fault(&self, id: u64) {
        self.state.faults.borrow_mut().remove(&id);
        self.state.changed.notify_waiters();
    }

    /// Returns the number of the key that signs new tokens.
    pub(crate) fn current_key(&self) -> usize {
        self.state.keys.borrow().len() - 1
    }

    /// Returns when the issuer removes a key from its JWKS, which may be in the future.
    pub(crate) fn withdrawal(&self, key: usize) -> Option<Instant> {
        self.state.keys.borrow().get(key)?.withdrawn
    }

    /// Returns the responses with keys that it has sent to an address, in order.
    pub(crate) fn fetches_by(&self, address: IpAddr) -> Vec<Fetch> {
        self.state.fetches.borrow().iter().filter(|fetch| fetch.by == address).cloned().collect()
    }

    /// Returns the time of its wall clock in seconds since the Unix epoch.
    pub(crate) fn unix_seconds(&self) -> u64 {
        self.host.world().clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
    }

    /// Returns a token that names the current key. Faults do not affect clients: they get new tokens
    /// during an outage, so that nodes cannot rely on cached results.
    pub(crate) fn token(&self, claims: &Claims<'_>, forgery: Option<Forgery>) -> String {
        let number = self.current_key();
        let keys = self.state.keys.borrow();
        let signer = if forgery == Some(Forgery::OtherKey) { &self.state.forger } else { &keys[number].pair };
        token::encode(&plan::issuer_url(self.name()), claims, token::Signer { number, pair: signer }, forgery)
    }
}

pub(super) fn key_pair(random: &mut SmallRng) -> io::Result<Ed25519KeyPair> {
    Ed25519KeyPair::from_seed_unchecked(&random.random::<[u8; 32]>()).map_err(io::Error::other)
}
