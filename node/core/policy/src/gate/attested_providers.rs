//! The providers that the edge's documents permit for a relayed request. The serving node uses no others.

use graticule_node_http::headers::Headers;

use super::attestation::HEADER;
use crate::policy::Provider;

/// Travels as a further line of the [`Attestation`](super::Attestation), and is removed with it.
#[derive(Debug, Clone, Default)]
pub struct AttestedProviders(Vec<u64>);

impl AttestedProviders {
    pub fn write<'p>(providers: impl Iterator<Item = &'p Provider>, headers: &mut Headers) {
        let tags = providers.map(|provider| format!("{:x} {:x}", provider.tag, provider.location_tag));
        headers.append_known(
            HEADER,
            [SCHEME.to_owned()].into_iter().chain(tags).collect::<Vec<_>>().join(" ").as_bytes(),
        );
    }

    /// Returns `None` if the edge does not take the request for one to a model.
    pub fn read(headers: &Headers) -> Option<Self> {
        let tags = headers
            .get_all(HEADER.name())
            .find_map(|line| str::from_utf8(line).ok()?.strip_prefix(SCHEME))?;
        Some(Self(tags.split(' ').filter_map(|tag| u64::from_str_radix(tag, 16).ok()).collect()))
    }

    pub fn contains(&self, provider: &Provider) -> bool {
        self.0.contains(&provider.tag) || self.0.contains(&provider.location_tag)
    }
}

const SCHEME: &str = "Graticule-Providers";
