//! A firewall engine with one rule, whose faults and pace a test controls.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use graticule_tests::{raw_backend, read_head};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// Rule 7 scores 5 for each `passwd`. The words `garbled`, `crash` and `held` cause what they say.
pub(super) struct Engine {
    /// The inspected requests, without probes.
    pub(super) seen: RefCell<Vec<String>>,
    /// Replaces every response, from its status on.
    pub(super) fault: Cell<Option<&'static str>>,
    /// Closing it releases the requests that are held.
    pub(super) hold: Semaphore,
}

impl Engine {
    pub(super) async fn start() -> (Rc<Self>, SocketAddr) {
        let engine =
            Rc::new(Self { seen: RefCell::default(), fault: Cell::default(), hold: Semaphore::new(0) });
        (Rc::clone(&engine), raw_backend(move |stream| Rc::clone(&engine).inspect(stream)).await)
    }

    pub(super) fn last(&self) -> String {
        self.seen.borrow().last().unwrap().clone()
    }

    async fn inspect(self: Rc<Self>, mut stream: TcpStream) {
        let mut request = read_head(&mut stream).await;
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
        if !request.contains("waf-probe") {
            self.seen.borrow_mut().push(request.clone());
        }
        if request.contains("held") {
            drop(self.hold.acquire().await);
        }
        let matches =
            if request.contains("x-graticule-waf-skip: 7\r") { 0 } else { request.matches("passwd").count() };
        let verdict = format!("302 Found\r\nlocation: /verdict/{}/r{}", 5 * matches, "_7".repeat(matches));
        let response = match self.fault.get() {
            Some(fault) => fault,
            None if request.contains("crash") => return,
            None if request.contains("garbled") => "400 Bad Request",
            None => &verdict,
        };
        drop(stream.write_all(format!("HTTP/1.1 {response}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await);
    }
}
