//! The providers that the edge's documents permit for a relayed request. The serving node uses no others.

use graticule_node_http::headers::Headers;

use super::attestation::HEADER;
use crate::policy::Provider;

/// Travels as a further line of the [`Attestation`](super::Attestation), and is removed with it.
#[derive(Debug, Clone, Default)]
pub struct AttestedProviders(Vec<u64>);

impl AttestedProviders {
    /// Each provider comes with one of its models, or with `None` if all are permitted.
    pub fn write<'p>(
        providers: impl Iterator<Item = (&'p Provider, Option<&'p str>)>,
        headers: &mut Headers,
    ) {
        let tags = providers.map(|(provider, model)| {
            let [tag, location_tag] =
                model.map_or([provider.tag, provider.location_tag], |model| provider.tags_of(model));
            format!("{tag:x} {location_tag:x}")
        });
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

    pub fn contains(&self, provider: &Provider, model: &str) -> bool {
        let has_any = |tags: [u64; 2]| tags.iter().any(|tag| self.0.contains(tag));
        has_any([provider.tag, provider.location_tag_of(model)]) || has_any(provider.tags_of(model))
    }
}

const SCHEME: &str = "Graticule-Providers";
