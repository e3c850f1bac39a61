//! A backend that responds with its region and records the requests that it receives.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;
use std::time::Instant;

use http::{HeaderMap, Method};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

mod serve;

/// One request as it arrived.
#[derive(Debug, Clone)]
pub struct Received {
    /// When its head arrived.
    pub at: Instant,
    /// The id that the test assigned to it.
    pub id: Option<String>,
    pub method: Method,
    /// Path and query.
    pub target: String,
    pub headers: HeaderMap,
    /// The body, once it was received completely.
    pub body: Option<BodySeen>,
    pub trailers: Option<HeaderMap>,
    /// How many bytes of the response body were passed to the connection.
    pub answered_bytes: Arc<AtomicU64>,
    /// When the end of the response was passed to the connection.
    pub answered: Option<Instant>,
    /// When the client disconnected before that.
    pub gone: Option<Instant>,
}

/// A received body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodySeen {
    /// Its length.
    pub bytes: u64,
    /// SHA-256 of its contents.
    pub fingerprint: [u8; 32],
}

/// A server in one region, which runs on its own thread.
///
/// `/healthz` returns 200 and is not recorded. Query parameters control the other responses: `read_ms=N`
/// delays reading the body, `wait_ms=N` delays the response, `bytes=N` returns a pattern of that length
/// instead of `{"region":..,"id":..}`, `trailers=1` adds the trailer `x-sum: 7`, and `early=1` responds
/// before the body has arrived.
#[derive(Debug)]
pub struct Backend {
    pub region: String,
    /// Its address, which it keeps while it is stopped.
    pub address: SocketAddr,
    log: Log,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The received requests in the order of their arrival.
#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<Received>>>);

impl Backend {
    /// Starts a backend on a free port.
    pub fn start(region: &str) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, crate::ports::consecutive(1)));
        let mut backend = Self { region: region.to_owned(), address, log: Log::default(), running: None };
        backend.resume();
        backend
    }

    /// Stops it like a crash: open connections are closed, and new ones are refused.
    pub fn stop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().expect("a backend's thread");
        }
    }

    /// Restarts it at the same address. Recorded requests are kept.
    pub fn resume(&mut self) {
        if self.running.is_none() {
            let (stop, stopped) = oneshot::channel();
            let (ready, bound) = std::sync::mpsc::sync_channel::<()>(1);
            let region = self.region.clone();
            let address = self.address;
            let log = self.log.clone();
            let thread = std::thread::spawn(move || {
                let serving = serve::run(address, region, log, move || drop(ready));
                serve::runtime().block_on(async {
                    tokio::select! { () = serving => {}, _ = stopped => {} }
                });
            });
            // This only waits until it has tried to bind its address. If that failed, requests to it
            // fail.
            let _ = bound.recv();
            self.running = Some((stop, thread));
        }
    }

    /// Returns all received requests.
    pub fn received(&self) -> Vec<Received> {
        self.log.lock().clone()
    }

    /// Returns the received requests with this id.
    pub fn named(&self, id: &str) -> Vec<Received> {
        self.log.lock().iter().filter(|received| received.id.as_deref() == Some(id)).cloned().collect()
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic of that thread has been printed already.
            let _ = thread.join();
        }
    }
}

impl Log {
    fn lock(&self) -> MutexGuard<'_, Vec<Received>> {
        self.0.lock()
    }

    /// Adds a request, and returns its index for [`Log::change`].
    fn enter(&self, received: Received) -> usize {
        let mut log = self.lock();
        log.push(received);
        log.len() - 1
    }

    fn change(&self, entry: usize, change: impl FnOnce(&mut Received)) {
        change(&mut self.lock()[entry]);
    }
}
