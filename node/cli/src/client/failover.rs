//! Chooses the node that gets a call, and goes on to the next one if it fails.
//!
//! A command stays with the first node that answers. A call is repeated at another node only if it changes nothing, or
//! was certainly not sent.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use graticule_cli_common::{AccessOptions, Origin, Silent, Target, unless_silent};
use http::Response;
use tokio::time::timeout;

use super::server::{Message, Server};
use crate::Failure;
use crate::output::print_error;

/// The admin APIs that a command may use, and what it has learned about them.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct AdminAccess {
    #[command(flatten)]
    options: AccessOptions,
    #[arg(skip)]
    learned: Box<Learned>,
}

/// Numbers are positions among the addresses.
#[derive(Debug, Default)]
struct Learned {
    target: OnceCell<Result<Target, String>>,
    chosen: Cell<Option<usize>>,
    /// The command does not wait for these a second time.
    silent: RefCell<BTreeSet<usize>>,
}

/// Sends calls to any of the addresses, or to a certain one. It is displayed as the address in use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller<'a> {
    access: &'a AdminAccess,
    only: Option<usize>,
}

/// Why a node has not responded.
#[derive(Debug)]
enum CallError {
    Silent,
    /// It answers other calls, but not this one.
    Late,
    /// The text has the cause, and advice.
    Unreachable(String),
}

impl From<AccessOptions> for AdminAccess {
    fn from(options: AccessOptions) -> Self {
        Self { options, learned: Box::default() }
    }
}

impl AdminAccess {
    /// Returns a caller for commands about the fleet, which any node can serve.
    pub(crate) fn at(&self) -> Caller<'_> {
        Caller { access: self, only: None }
    }

    /// Returns a caller for the first address alone.
    pub(crate) fn at_first(&self) -> Caller<'_> {
        Caller { access: self, only: Some(0) }
    }

    /// Returns a caller for a command that acts on the node that it calls. Fails unless the operator has said which
    /// node that is. `remedy` says how to do so.
    pub(crate) fn at_named_node(&self, remedy: &str) -> Result<Caller<'_>, Failure> {
        let Target { origin, addresses, .. } = self.target()?;
        let problem = match origin {
            Origin::CurrentContext => "the current context selects a fleet",
            Origin::NamedContext if addresses.len() > 1 => "the context has several",
            Origin::Default if is_variable_set() => "GRATICULE_ADMIN is empty",
            _ => return Ok(self.at_first()),
        };
        Err(Failure::Failed(format!("this command is about one node, but {problem}; {remedy}")))
    }

    /// Returns a caller for each address.
    pub(crate) fn at_each(&self) -> Result<Vec<Caller<'_>>, Failure> {
        Ok((0..self.target()?.addresses.len()).map(|at| Caller { access: self, only: Some(at) }).collect())
    }

    /// Returns whether a flag selects the fleet.
    pub(crate) fn is_named(&self) -> bool {
        self.options.names_fleet()
    }

    pub(crate) fn target(&self) -> Result<&Target, Failure> {
        let target = self.learned.target.get_or_init(|| self.options.target());
        target.as_ref().map_err(|message| Failure::Failed(message.clone()))
    }
}

impl Caller<'_> {
    /// Sends a call, and waits up to `time` for a node that is not silent.
    pub(super) async fn send(
        self,
        message: &Message<'_>,
        time: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let target = self.access.target()?;
        if target.is_read_only && message.is_change() {
            return Err(Failure::with_cause("nothing was changed", "the context has `read_only = true`"));
        }
        if target.origin == Origin::CurrentContext && is_variable_set() && message.is_change() {
            let cause =
                "GRATICULE_ADMIN is empty; unset it to use the current context, or name one with --context";
            return Err(Failure::with_cause("nothing was changed", cause));
        }
        let servers = self.servers()?;
        let mut remaining: Vec<_> = servers.iter().map(|(at, server)| (*at, server)).collect();
        let mut failures = Vec::new();
        while let Some((at, server)) = self.choose(&mut remaining, &mut failures).await {
            let is_sent = Cell::new(false);
            let error = match self.attempt(at, server, message, time, &is_sent).await {
                Ok(response) => {
                    for failure in &failures {
                        print_error(format_args!("warning: {failure}\n  using {} instead", self.address(at)));
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            failures.push(self.note_failure(at, &error));
            if is_sent.get() && message.is_change() {
                failures.push(
                    "the change may have been made, so it was not sent again; check before you repeat it"
                        .to_owned(),
                );
                break;
            }
        }
        Err(Failure::Failed(failures.join("\n  ")))
    }

    /// Returns whether all of its nodes have been silent.
    pub(crate) fn is_silent(self) -> bool {
        self.positions().all(|at| self.access.learned.silent.borrow().contains(&at))
    }

    /// Returns whether nothing listens at any of its addresses.
    pub(crate) async fn is_gone(self) -> bool {
        let Ok(servers) = self.servers() else { return false };
        for (_, server) in servers {
            if timeout(Silent::AFTER, server.is_gone()).await != Ok(true) {
                return false;
            }
        }
        true
    }

    /// Takes the node for the next attempt from `remaining`, and those before it that fail a probe. No change is sent
    /// to a node that is silent already, unless there is no other.
    async fn choose<'s>(
        self,
        remaining: &mut Vec<(usize, &'s Server<'s>)>,
        failures: &mut Vec<String>,
    ) -> Option<(usize, &'s Server<'s>)> {
        let chosen = &self.access.learned.chosen;
        if self.positions().len() == 1 {
            return remaining.pop();
        }
        if let Some(position) = remaining.iter().position(|(at, _)| chosen.get() == Some(*at)) {
            return Some(remaining.remove(position));
        }
        // All are probed at once, so that several silent nodes cost no more time than one.
        let mut probes: FuturesOrdered<_> =
            remaining.iter().map(|&(at, server)| self.probe(at, server)).collect();
        while let Some(result) = probes.next().await {
            let (at, server) = remaining.remove(0);
            match result {
                Ok(()) => {
                    chosen.set(Some(at));
                    return Some((at, server));
                }
                Err(error) => failures.push(self.note_failure(at, &error)),
            }
        }
        None
    }

    async fn probe(self, at: usize, server: &Server<'_>) -> Result<(), CallError> {
        self.check_not_silent(at)?;
        let response =
            timeout(Silent::AFTER, server.send(&Message::HEALTH)).await.map_err(|_| CallError::Silent)?;
        let status = response.map_err(|error| CallError::Unreachable(server.with_advice(&error)))?.status();
        // A proxy in front of the node says that it is down.
        if status.is_server_error() {
            return Err(CallError::Unreachable(format!("status {status}")));
        }
        Ok(())
    }

    async fn attempt(
        self,
        at: usize,
        server: &Server<'_>,
        message: &Message<'_>,
        time: Duration,
        is_sent: &Cell<bool>,
    ) -> Result<Response<Bytes>, CallError> {
        self.check_not_silent(at)?;
        let call = async {
            let (stream, token) = server.connect_to_node().await?;
            is_sent.set(true);
            server.exchange(stream, message, token.as_deref()).await
        };
        unless_silent(timeout(time, call), async || server.reacts().await)
            .await
            .map_err(|Silent| CallError::Silent)?
            .map_err(|_| CallError::Late)?
            .map_err(|error| CallError::Unreachable(server.with_advice(&error)))
    }

    fn check_not_silent(self, at: usize) -> Result<(), CallError> {
        if self.access.learned.silent.borrow().contains(&at) { Err(CallError::Silent) } else { Ok(()) }
    }

    /// Remembers that a node has failed, and returns the message for that.
    fn note_failure(self, at: usize, error: &CallError) -> String {
        let Learned { chosen, silent, .. } = &*self.access.learned;
        if chosen.get() == Some(at) {
            chosen.set(None);
        }
        if matches!(error, CallError::Silent) {
            silent.borrow_mut().insert(at);
        }
        match error {
            CallError::Silent | CallError::Late => format!("{}: {Silent}", self.address(at)),
            CallError::Unreachable(cause) => {
                format!("cannot reach the admin API at {}: {cause}", self.address(at))
            }
        }
    }
}

/// If `GRATICULE_ADMIN` is set and yet selects nothing, a script's lookup of an address has failed.
fn is_variable_set() -> bool {
    std::env::var_os("GRATICULE_ADMIN").is_some()
}

impl<'a> Caller<'a> {
    fn addresses(self) -> &'a [String] {
        self.access.target().map_or(&[], |target| &target.addresses)
    }

    fn address(self, at: usize) -> &'a str {
        self.addresses().get(at).map_or("", String::as_str)
    }

    fn positions(self) -> Range<usize> {
        self.only.map_or(0..self.addresses().len(), |at| at..at + 1)
    }

    fn servers(self) -> Result<Vec<(usize, Server<'a>)>, Failure> {
        let target = self.access.target()?;
        self.positions().map(|at| Ok((at, Server::admin(self.address(at), target)?))).collect()
    }
}

impl fmt::Display for Caller<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address(self.only.or(self.access.learned.chosen.get()).unwrap_or_default()))
    }
}
