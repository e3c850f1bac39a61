//! Keeps endpoint slices by service, and selects the endpoints that get requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use graticule_node_policy::policy::Service;
use graticule_node_routing::pool::SourceReport;

use super::messages::{Change, EndpointSlice, Event, Metadata, Page};
use crate::protocols::ResponseError;

/// The slices at one resource version. Slices and services are named `NAMESPACE/NAME`.
#[derive(Debug, Default)]
pub(crate) struct Slices {
    by_name: BTreeMap<Box<str>, Slice>,
    /// Pairs of a service and one of its slices.
    by_service: BTreeSet<(Box<str>, Box<str>)>,
    version: String,
    pages: usize,
    /// The estimated memory of all slices.
    bytes: usize,
}

#[derive(Debug)]
struct Slice {
    service: Box<str>,
    /// The TCP ports of its pods, with the names that the Service gives them.
    ports: Vec<(String, u16)>,
    ready: Vec<IpAddr>,
    /// The pods that are terminating, but still serve.
    leaving: Vec<IpAddr>,
}

impl Slices {
    /// Adds a page of a list. Returns the token for the next page, if there is one.
    pub(crate) fn add_page(&mut self, body: &[u8]) -> Result<Option<String>, ResponseError> {
        let Page { metadata, items } = serde_json::from_slice(body)?;
        self.pages += 1;
        if self.pages > PAGES_MAX {
            return Err(ResponseError::Invalid("has more than 1,000 pages"));
        }
        for slice in items.unwrap_or_default() {
            self.remove(&slice.metadata);
            self.insert(slice)?;
        }
        self.set_version(metadata.resource_version)?;
        metadata.next.filter(|next| !next.is_empty()).map(checked_token).transpose()
    }

    /// Returns the services that the slice of the event belonged to, and belongs to now.
    pub(super) fn apply(&mut self, Event(change): Event) -> Result<[Option<Box<str>>; 2], ResponseError> {
        match change {
            Change::Modified(slice) => {
                self.set_version(slice.metadata.resource_version.clone())?;
                Ok([self.remove(&slice.metadata), self.insert(slice)?])
            }
            Change::Deleted { metadata } => {
                self.set_version(metadata.resource_version.clone())?;
                Ok([self.remove(&metadata), None])
            }
            Change::Bookmark { metadata } => {
                self.set_version(metadata.resource_version).map(|()| [None, None])
            }
            Change::Error { code, message } => {
                Err(ResponseError::Status { code, message: message.unwrap_or_default() })
            }
        }
    }

    pub(super) fn version(&self) -> &str {
        &self.version
    }

    /// Returns the ready endpoints of a service, or else those that are terminating but serving.
    pub(super) fn report(&self, service: &Service) -> SourceReport {
        let names = self
            .by_service
            .range((service.name.clone(), Box::default())..)
            .take_while(|(of, _)| *of == service.name);
        let slices: Vec<_> =
            names.filter_map(|(_, name)| self.by_name.get(name)).take(SERVICE_SLICES_MAX).collect();
        if slices.is_empty() {
            return SourceReport::unusable(
                "no EndpointSlice belongs to this Service; check its name, namespace and selector",
            );
        }
        let selector = service.selector.as_deref();
        let mut candidates: Vec<_> =
            slices.iter().filter_map(|slice| Some((slice, slice.port(selector)?))).collect();
        // The slice of a Service without pods has no ports.
        if candidates.is_empty()
            && let Some(slice) =
                slices.iter().find(|slice| !slice.ports.is_empty() || !slice.ready.is_empty())
        {
            return SourceReport::unusable(&slice.port_advice());
        }
        let has_ready = candidates.iter().any(|(slice, _)| !slice.ready.is_empty());
        // A pod with two address families is in two slices, and must not count twice.
        let has_ipv4 = |slice: &Slice| slice.addresses(has_ready).first().is_some_and(IpAddr::is_ipv4);
        if candidates.iter().any(|(slice, _)| has_ipv4(slice)) {
            candidates.retain(|(slice, _)| has_ipv4(slice));
        }
        let addresses = candidates.iter().flat_map(|(slice, port)| {
            slice.addresses(has_ready).iter().map(|address| SocketAddr::new(*address, *port))
        });
        let distinct: BTreeSet<_> = addresses.take(SERVICE_ENDPOINTS_MAX).collect();
        let is_ending = !has_ready && !distinct.is_empty();
        SourceReport { is_ending, ..SourceReport::found(distinct.into_iter().map(Into::into).collect()) }
    }

    fn set_version(&mut self, version: String) -> Result<(), ResponseError> {
        self.version = checked_token(version)?;
        Ok(())
    }

    fn insert(&mut self, written: EndpointSlice) -> Result<Option<Box<str>>, ResponseError> {
        let name = slice_name(&written.metadata);
        let Some(slice) = Slice::new(written) else { return Ok(None) };
        let service = slice.service.clone();
        self.bytes += slice.bytes(&name);
        self.by_service.insert((service.clone(), name.clone()));
        self.by_name.insert(name, slice);
        if self.bytes > BYTES_MAX {
            return Err(ResponseError::Invalid("has slices that need more than 64 MiB of memory"));
        }
        Ok(Some(service))
    }

    fn remove(&mut self, metadata: &Metadata) -> Option<Box<str>> {
        let (name, slice) = self.by_name.remove_entry(&slice_name(metadata))?;
        self.bytes -= slice.bytes(&name);
        self.by_service.remove(&(slice.service.clone(), name));
        Some(slice.service)
    }
}

impl Slice {
    /// Returns `None` if the slice belongs to no Service.
    fn new(EndpointSlice { metadata, ports, endpoints }: EndpointSlice) -> Option<Self> {
        let service = format!("{}/{}", metadata.namespace, metadata.labels?.service?).into();
        let tcp = ports
            .into_iter()
            .flatten()
            .filter(|port| port.protocol.as_ref().is_none_or(|protocol| protocol == "TCP"));
        let ports = tcp.filter_map(|port| {
            let number = u16::try_from(port.number?).ok().filter(|number| *number > 0)?;
            Some((port.name.unwrap_or_default(), number))
        });
        let mut slice =
            Self { service, ports: ports.take(PORTS_MAX).collect(), ready: Vec::new(), leaving: Vec::new() };
        for pod in endpoints.into_iter().flatten() {
            // Only the first address has a meaning.
            let Some(address) = pod.addresses.and_then(|addresses| addresses.first()?.parse().ok()) else {
                continue;
            };
            let conditions = pod.conditions.unwrap_or_default();
            if conditions.ready != Some(false) {
                slice.ready.push(address);
            } else if conditions.terminating == Some(true) && conditions.serving != Some(false) {
                slice.leaving.push(address);
            }
        }
        Some(slice)
    }

    fn addresses(&self, are_ready: bool) -> &[IpAddr] {
        if are_ready { &self.ready } else { &self.leaving }
    }

    fn port(&self, selector: Option<&str>) -> Option<u16> {
        let (_, number) = match selector {
            None => self.ports.first().filter(|_| self.ports.len() == 1)?,
            Some(selector) => self
                .ports
                .iter()
                .find(|(name, number)| name == selector || selector.parse() == Ok(*number))?,
        };
        Some(*number)
    }

    fn port_advice(&self) -> String {
        if self.ports.is_empty() {
            return "the Service has no TCP port; add one".to_owned();
        }
        let ports = self.ports.iter().map(|(name, number)| {
            if name.is_empty() { format!("`:{number}`") } else { format!("`:{name}`") }
        });
        format!(
            "the backend selects none of the ports of the Service's pods; end it with {}",
            ports.collect::<Vec<_>>().join(" or ")
        )
    }

    fn bytes(&self, name: &str) -> usize {
        let ports: usize = self.ports.iter().map(|port| size_of_val(port) + port.0.len()).sum();
        2 * (size_of::<Self>() + name.len() + self.service.len())
            + ports
            + size_of_val(&*self.ready)
            + size_of_val(&*self.leaving)
    }
}

fn slice_name(metadata: &Metadata) -> Box<str> {
    format!("{}/{}", metadata.namespace, metadata.name).into()
}

/// Checks a value that the next request repeats.
fn checked_token(token: String) -> Result<String, ResponseError> {
    if (1..=TOKEN_BYTES_MAX).contains(&token.len()) {
        Ok(token)
    } else {
        Err(ResponseError::Invalid("has an invalid `resourceVersion` or `continue`"))
    }
}

const BYTES_MAX: usize = 64 << 20;
const PAGES_MAX: usize = 1_000;
const PORTS_MAX: usize = 100;
const SERVICE_SLICES_MAX: usize = 1_024;
/// More than a pool uses, because slices can repeat addresses.
const SERVICE_ENDPOINTS_MAX: usize = 2_048;
const TOKEN_BYTES_MAX: usize = 4_096;
