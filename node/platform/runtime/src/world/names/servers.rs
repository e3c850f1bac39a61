//! Looks up the addresses of a name with DNS servers, trying one after the other until one answers.

use std::cmp::Reverse;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_base::resolved::{Family, Instance, Resolved};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ProtocolConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::os::{Native, Os};
use crate::world::NameRecord;

/// DNS servers in the order in which they are queried, and the search domains for short names.
pub(super) struct Servers {
    list: Vec<Server>,
    domains: Vec<Name>,
    /// Names with fewer dots are tried with the search domains first.
    dots_min: usize,
}

/// One server. It has its own resolver, because the library's pool of servers treats every error
/// response, such as `REFUSED`, as the final answer.
struct Server {
    resolver: TokioResolver,
    over_tcp: TokioResolver,
    /// When the server last left a query unanswered.
    last_unanswered: Mutex<Option<Instant>>,
    last_answered: Mutex<Option<Instant>>,
}

/// The records of one type and their time to live. The list is empty if the name has none.
type Answer = io::Result<(Vec<RData>, Duration)>;

impl Servers {
    /// Uses these servers, without search domains.
    pub(super) fn at(addresses: &[SocketAddr]) -> io::Result<Self> {
        let servers = addresses.iter().map(|address| name_server(*address)).collect();
        Self::new(&ResolverConfig::from_parts(None, Vec::new(), servers), &ResolverOpts::default())
    }

    /// Uses the servers and search domains of a `resolv.conf`.
    pub(super) fn of_machine(resolv_conf: &[u8]) -> io::Result<Self> {
        let (config, options) = Native::parse_resolv_conf(resolv_conf)?;
        Self::new(&config, &options)
    }

    pub(super) fn new(config: &ResolverConfig, options: &ResolverOpts) -> io::Result<Self> {
        let servers = config.name_servers().iter().map(|server| Server::new(server.clone(), options));
        let domains = config.domain().into_iter().chain(config.search()).cloned().collect();
        Ok(Self { list: servers.collect::<Result<_, _>>()?, domains, dots_min: options.ndots })
    }

    /// Returns the addresses of `name`, or an error if it has none or no server has answered.
    pub(super) async fn lookup(&self, name: &str) -> io::Result<Resolved> {
        let mut failure = io::Error::new(io::ErrorKind::NotFound, "no address");
        for name in self.candidates(name)? {
            let (ipv4, ipv6) =
                tokio::join!(self.records(&name, RecordType::A), self.records(&name, RecordType::AAAA));
            match join(ipv4, ipv6) {
                Ok(resolved) if resolved.addresses.is_empty() => {}
                Ok(resolved) => return Ok(resolved),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    pub(super) async fn targets(&self, name: &str, kind: NameRecord) -> io::Result<Vec<String>> {
        let name = Name::from_ascii(format!("{name}.")).map_err(io::Error::other)?;
        let record_type = match kind {
            NameRecord::Cname => RecordType::CNAME,
            NameRecord::Ns => RecordType::NS,
            NameRecord::Txt => RecordType::TXT,
            NameRecord::A => RecordType::A,
            NameRecord::Aaaa => RecordType::AAAA,
            NameRecord::Caa => RecordType::CAA,
        };
        let records = self.ask(&name, record_type).await?;
        let targets = records.iter().filter_map(|record| match (&record.data, kind) {
            (data, NameRecord::A | NameRecord::Aaaa) => data.ip_addr().map(|address| address.to_string()),
            (RData::CAA(caa), NameRecord::Caa) => Some(caa.to_string()),
            _ if record.name != name => None,
            (RData::TXT(text), NameRecord::Txt) => Some(text.to_string()),
            (RData::CNAME(target), NameRecord::Cname) => Some(target.to_ascii()),
            (RData::NS(target), NameRecord::Ns) => Some(target.to_ascii()),
            _ => None,
        });
        let mut targets: Vec<_> =
            targets.map(|target| target.trim_end_matches('.').to_ascii_lowercase()).collect();
        targets.sort_unstable();
        targets.dedup();
        Ok(targets)
    }

    async fn records(&self, name: &Name, kind: RecordType) -> Answer {
        let records = self.ask(name, kind).await?;
        let ttl = records.iter().map(|record| Duration::from_secs(record.ttl.into())).min();
        Ok((records.into_iter().map(|record| record.data).collect(), ttl.unwrap_or(Duration::MAX)))
    }

    /// Returns the SRV records of `name`, or an error if none were found and a query has failed.
    pub(super) async fn lookup_srv(&self, name: &str) -> io::Result<(Vec<Instance>, Duration)> {
        let instance = |record: &RData| {
            let RData::SRV(srv) = record else { return None };
            Some(Instance {
                host: srv.target.to_ascii(),
                port: srv.port,
                weight: srv.weight.into(),
                priority: srv.priority,
            })
        };
        let mut without_records = Ok((Vec::new(), Duration::ZERO));
        for name in self.candidates(name)? {
            match self.records(&name, RecordType::SRV).await {
                Ok((records, ttl)) => {
                    let instances: Vec<_> = records.iter().filter_map(instance).collect();
                    if !instances.is_empty() {
                        return Ok((instances, ttl));
                    }
                }
                Err(error) => without_records = Err(error),
            }
        }
        without_records
    }

    /// Returns the full names that `name` may refer to, in the order in which they are tried.
    fn candidates(&self, name: &str) -> io::Result<Vec<Name>> {
        let mut whole = Name::from_str_relaxed(name).map_err(io::Error::other)?;
        let is_short = usize::from(whole.num_labels()) <= self.dots_min;
        let mut names = Vec::new();
        if !whole.is_fqdn() {
            names.extend(self.domains.iter().filter_map(|domain| whole.clone().append_domain(domain).ok()));
            names.dedup();
            whole.set_fqdn(true);
        }
        names.insert(if is_short { names.len() } else { 0 }, whole);
        Ok(names)
    }

    /// Queries the servers in turn, each at most twice. Servers that were unresponsive recently come
    /// last.
    async fn ask(&self, name: &Name, kind: RecordType) -> io::Result<Vec<Record>> {
        let asking = async {
            let (mut unresponsive, others): (Vec<_>, Vec<_>) =
                self.list.iter().partition(|server| server.is_unresponsive());
            // A name that no server answers makes all of them look unresponsive, and must not put a dead one first.
            unresponsive.sort_by_cached_key(|server| Reverse(*server.last_answered.lock()));
            let order = others.into_iter().chain(unresponsive);
            let mut failure = io::Error::other("no DNS servers");
            for server in order.clone().chain(order) {
                match server.ask(name, kind).await {
                    Err(error) => failure = error,
                    answer => {
                        *server.last_answered.lock() = Some(Instant::now());
                        return answer;
                    }
                }
            }
            Err(failure)
        };
        timeout(ANSWER_DEADLINE, asking).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl Server {
    fn new(config: NameServerConfig, options: &ResolverOpts) -> io::Result<Self> {
        let mut tcp = config.clone();
        tcp.connections.retain(|connection| matches!(connection.protocol, ProtocolConfig::Tcp));
        Ok(Self {
            resolver: Self::resolver(config, options)?,
            over_tcp: Self::resolver(tcp, options)?,
            last_unanswered: Mutex::default(),
            last_answered: Mutex::default(),
        })
    }

    fn resolver(config: NameServerConfig, options: &ResolverOpts) -> io::Result<TokioResolver> {
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![config]);
        let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
            .with_options(options.clone());
        let options = builder.options_mut();
        // Callers cache an answer for its time to live. A second cache would only return older answers.
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        options.timeout = ATTEMPT_TIMEOUT;
        options.attempts = 0;
        // Callers limit their lookups by tenant. With the default of 32, one tenant could fill the TCP connection.
        options.max_active_requests = TCP_QUERIES_MAX;
        // Without EDNS, Consul responds with three of a name's addresses, and does not report that there are more.
        options.edns0 = true;
        builder.build().map_err(io::Error::other)
    }

    async fn ask(&self, name: &Name, kind: RecordType) -> io::Result<Vec<Record>> {
        match self.resolver.lookup(name.clone(), kind).await {
            Ok(mut found) => {
                // Consul cuts a response to the size of a datagram without setting the truncation flag.
                if kind == RecordType::SRV
                    && found.answers().len() > DATAGRAM_SRV_RECORDS_MAX
                    && let Ok(Ok(whole)) =
                        timeout(ATTEMPT_TIMEOUT, Box::pin(self.over_tcp.lookup(name.clone(), kind))).await
                {
                    found = whole;
                }
                Ok(found.answers().to_vec())
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(_))) => Ok(Vec::new()),
            Err(error) => {
                // Some servers ignore queries for IPv6 addresses, but work otherwise.
                if kind != RecordType::AAAA && !matches!(error, NetError::Dns(_)) {
                    *self.last_unanswered.lock() = Some(Instant::now());
                }
                Err(io::Error::other(error))
            }
        }
    }

    fn is_unresponsive(&self) -> bool {
        let since = *self.last_unanswered.lock();
        since.is_some_and(|since| since.elapsed() < UNRESPONSIVE_PERIOD)
    }
}

/// Combines the answers for both families. Returns an error if there is no address and one of the
/// families has failed.
fn join(ipv4: Answer, ipv6: Answer) -> io::Result<Resolved> {
    let mut resolved = Resolved { addresses: Vec::new(), ttl: Duration::MAX, failed: None };
    let mut failure = None;
    for (family, answer) in [(Family::Ipv4, ipv4), (Family::Ipv6, ipv6)] {
        match answer {
            Ok((records, ttl)) => {
                resolved.addresses.extend(records.iter().filter_map(RData::ip_addr));
                resolved.ttl = resolved.ttl.min(ttl);
            }
            Err(error) => (resolved.failed, failure) = (Some(family), Some(error)),
        }
    }
    failure.filter(|_| resolved.addresses.is_empty()).map_or(Ok(resolved), Err)
}

pub(super) fn name_server(address: SocketAddr) -> NameServerConfig {
    let with_port = |mut connection: ConnectionConfig| {
        connection.port = address.port();
        connection
    };
    let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(with_port).into();
    NameServerConfig::new(address.ip(), true, connections)
}

/// More SRV records, with their additional records, may have filled a datagram.
const DATAGRAM_SRV_RECORDS_MAX: usize = 2;
const TCP_QUERIES_MAX: usize = 4_096;
/// The time limit for one answer of one server.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for all servers together. It is shorter than the time that callers wait, so that a
/// missing answer for one family does not discard the other's.
const ANSWER_DEADLINE: Duration = Duration::from_secs(4);
/// How long an unresponsive server is queried after the others.
const UNRESPONSIVE_PERIOD: Duration = Duration::from_secs(30);
