//! What a node can do with a tenant's data, and the rule under which it does so.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The residency rule that applied to an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// 0 for the tenant's own rules, and then its routes in the order of the policy.
    pub table: u16,
    pub clients: Clients,
}

/// The part of a table of rules that applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clients {
    /// The node has not determined it.
    Any,
    /// The table's own permission.
    Other,
    /// The rule by the client's country with this index.
    Rule(u8),
    /// The client's country is unknown.
    Unknown,
}

/// A way in which a node handles a tenant's data.
/// `into_str` returns its name in JSON.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Event {
    /// It has read a client's request that arrived with TLS, whatever followed.
    Decrypted,
    /// It has read a client's request that arrived without TLS, whatever followed.
    Cleartext,
    /// It has read a request that another node relayed to it, whatever followed.
    Received,
    /// It has sent a request on to another node.
    Relayed,
    /// It has given a request to a backend, a model or its cache.
    Served,
    /// It has sent a redirect or a fixed response.
    Answered,
    Refused,
    CacheHit,
    /// It has passed a connection to another node without reading it.
    ConnectionForwarded,
    /// It has given a connection of a TCP or TLS service to a backend.
    ConnectionServed,
    /// A request or connection that an earlier record has counted is still open.
    Continued,
    Provider(Provider),
    Logged(Destination),
    Traced(Destination),
    Key(Key),
    /// A proxy in front of it has read a request first. The request also counts as decrypted or as cleartext.
    Proxied,
    Applied(Applied),
}

/// A node's statement that it uses the rules of the row, whether or not the tenant has requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Applied {
    /// When the process first had the row's revision, in milliseconds since 1970.
    pub since_ms: u64,
}

/// A model that has got a prompt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    /// Where it processes prompts; empty for anywhere.
    pub countries: Vec<String>,
    pub labels: Vec<String>,
    pub model: String,
    pub name: String,
}

/// Where a line of a log or a span goes.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Display,
)]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    /// It stays on the node.
    #[display("kept on the node")]
    Node,
    /// To a collector in the node's region.
    #[display("sent to a collector in the same region")]
    Local,
    #[display("sent to a collector in the region {_0}")]
    Region(String),
    #[display("sent to a collector in the country {_0}")]
    Country(String),
}

/// A private key for one of the tenant's hosts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Key {
    pub change: KeyChange,
    pub host: String,
    /// Whether it is the key of a wildcard that the node has for the platform or for other tenants.
    pub shared: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyChange {
    Arrived,
    Held,
    Deleted,
}

impl Rule {
    /// For what concerns neither a path nor a client: forwarded connections, and keys.
    pub const CONNECTION: Self = Self { table: 0, clients: Clients::Any };
}

impl Event {
    /// Returns whether a request was read, which a node has to do even to refuse it.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::Decrypted | Self::Received)
    }

    pub(crate) fn is_version_2(&self) -> bool {
        matches!(self, Self::Proxied | Self::Applied(_))
    }
}

/// Says what is counted.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decrypted | Self::Served | Self::Refused => {
                write!(f, "requests {}", self.into_str())
            }
            Self::Relayed => f.write_str("requests sent to other nodes"),
            Self::Answered => f.write_str("redirects and fixed responses"),
            Self::Cleartext => f.write_str("unencrypted requests read"),
            Self::Received => f.write_str("requests received from other nodes"),
            Self::Proxied => f.write_str("requests that a proxy read first"),
            Self::Applied(_) => f.write_str("rules applied"),
            Self::CacheHit => f.write_str("responses from the cache"),
            Self::ConnectionForwarded => f.write_str("connections forwarded"),
            Self::ConnectionServed => f.write_str("connections served"),
            Self::Continued => f.write_str("requests or connections still open"),
            Self::Provider(Provider { countries, model, name, .. }) => {
                let countries =
                    if countries.is_empty() { "any country".to_owned() } else { countries.join(", ") };
                write!(f, "calls of the model {model} of the provider {name} in {countries}")
            }
            Self::Logged(destination) => write!(f, "log lines {destination}"),
            Self::Traced(destination) => write!(f, "trace entries {destination}"),
            Self::Key(Key { change, host, shared }) => {
                let owner = if *shared { "the platform's wildcard key" } else { "the private key" };
                let change = match change {
                    KeyChange::Arrived => "arrived, and was held",
                    KeyChange::Held => "was held",
                    KeyChange::Deleted => "was deleted, or its host ceased to be the tenant's",
                };
                write!(f, "{owner} for {host} {change}")
            }
        }
    }
}
