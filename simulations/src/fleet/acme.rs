//! A simulated ACME certificate authority (RFC 8555): its faults, and the record of its requests.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_runtime::world::World;
use http::StatusCode;
use tokio::sync::watch;
use tokio::time::Instant;

use super::issuer::certificate;
use crate::plan::{ACME_HOST, HTTPS_PORT};
use crate::random::{Purpose, generator};
use crate::{Process, Simulation};

mod accounts;
mod orders;
mod problem;
mod server;
mod signer;
pub(super) mod validation;

use accounts::Accounts;
use orders::Orders;
use signer::Signer;
pub use validation::ChallengeKind;

/// A running certificate authority.
#[derive(Debug)]
pub struct AcmeCa {
    state: Rc<CaState>,
    /// The root of the certificate with which it serves its API, in PEM format.
    api_root: String,
    _process: Process,
}

#[derive(Debug)]
struct CaState {
    world: World,
    signer: Signer,
    accounts: RefCell<Accounts>,
    orders: RefCell<Orders>,
    lifetime: Cell<Duration>,
    fault: Cell<Option<CaFault>>,
    requests: watch::Sender<Vec<AcmeRequest>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CaFault {
    /// It closes connections without a response.
    Down,
    /// It cannot reach the port of this challenge.
    Blocked(ChallengeKind),
    /// It shows finalized orders as `processing`.
    Slow,
    /// It issues certificates for another name.
    WrongName,
    /// It issues certificates for another key.
    WrongKey,
    /// It issues certificates that have expired.
    Expired,
}

/// A signed request that the authority has processed.
#[derive(Debug, Clone, Copy)]
pub struct AcmeRequest {
    pub by: IpAddr,
    pub step: AcmeStep,
    pub status: StatusCode,
}

/// The resource that a request addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcmeStep {
    NewAccount,
    NewOrder,
    Authorization,
    Challenge(ChallengeKind),
    Order,
    Finalize,
    Certificate,
}

impl AcmeCa {
    pub(super) fn start(simulation: &Simulation) -> io::Result<Self> {
        let amsterdam = Coordinates::new(52.37, 4.9).map_err(io::Error::other)?;
        let world = simulation.host(ACME_HOST, amsterdam, &[ADDRESS])?.world();
        simulation.name(ACME_HOST, &[ADDRESS]);
        let mut random = generator(simulation.seed, Purpose::Acme, &[]);
        let identity = certificate::create(ACME_HOST, &mut random)?;
        let listener = world.net.listen((ADDRESS, HTTPS_PORT).into(), false)?;
        let state = Rc::new(CaState {
            world,
            signer: Signer::new(&mut random).map_err(io::Error::other)?,
            accounts: RefCell::default(),
            orders: RefCell::default(),
            lifetime: Cell::new(LIFETIME),
            fault: Cell::default(),
            requests: watch::Sender::default(),
        });
        let process = Process::spawn(ACME_HOST, server::run(Rc::clone(&state), listener, identity.acceptor));
        Ok(Self { state, api_root: identity.authority, _process: process })
    }

    /// Replaces the current fault.
    pub fn set_fault(&self, fault: Option<CaFault>) {
        self.state.fault.set(fault);
    }

    /// Sets how long new certificates are valid; 90 days by default.
    pub fn set_lifetime(&self, lifetime: Duration) {
        self.state.lifetime.set(lifetime);
    }

    /// Uses up the orders that the existing accounts have left within their rate limit.
    pub fn exhaust_rate_limits(&self) {
        self.state.accounts.borrow_mut().exhaust(Instant::now());
    }

    /// Returns the number of accepted orders for a host name.
    pub fn orders(&self, host: &str) -> usize {
        self.state.orders.borrow().count(host)
    }

    /// Returns all signed requests so far, in order.
    pub fn requests(&self) -> Vec<AcmeRequest> {
        self.state.requests.borrow().clone()
    }

    /// Waits for the next request of a step. Returns before its sender has the response.
    pub async fn next_request(&self, step: AcmeStep) -> AcmeRequest {
        let mut requests = self.state.requests.subscribe();
        let seen = requests.borrow().len();
        loop {
            // This cannot fail, because `self` owns the sender.
            let _ = requests.changed().await;
            if let Some(request) = requests.borrow()[seen..].iter().find(|request| request.step == step) {
                return *request;
            }
        }
    }

    pub(super) fn api_root(&self) -> &str {
        &self.api_root
    }

    /// Returns the root of the certificates that it issues.
    pub(super) fn root(&self) -> &rcgen::Certificate {
        self.state.signer.root()
    }
}

fn url(path: &str) -> String {
    format!("https://{ACME_HOST}{path}")
}

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 2, 0, 1));
const LIFETIME: Duration = Duration::from_hours(90 * 24);
