//! The models that the consumer of a request may use. Of the documents of two nodes, the newer one decides.

use std::cmp::Ordering;

use graticule_node_http::headers::Headers;

use super::attestation::HEADER;
use crate::policy::{Consumer, ConsumerName, Digest, Tenant};

/// What the edge's document says about the models of a relayed request's consumer.
///
/// It travels as a further line of the [`Attestation`](super::Attestation), and is removed with it.
#[derive(Debug, Clone)]
pub struct AttestedModels {
    /// The tags of the permitted aliases; `None` for all.
    tags: Option<Vec<u64>>,
    /// How this node's document compares with that of the edge.
    version: Ordering,
}

/// The lists that must have an alias. Without any, all models are permitted.
#[derive(Debug, Clone, Copy)]
pub struct ModelAccess<'a> {
    own: Option<&'a Consumer>,
    of_edge: Option<&'a [u64]>,
}

impl AttestedModels {
    pub fn write(aliases: &[Box<str>], headers: &mut Headers) {
        let tags = aliases.iter().map(|alias| format!("{:x}", tag(alias)));
        let line = [SCHEME.to_owned()].into_iter().chain(tags).collect::<Vec<_>>().join(" ");
        headers.append_known(HEADER, line.as_bytes());
    }

    /// `version` compares this node's document with that of the edge.
    pub fn read(headers: &Headers, version: Ordering) -> Self {
        let line =
            headers.get_all(HEADER.name()).find_map(|line| str::from_utf8(line).ok()?.strip_prefix(SCHEME));
        let tags =
            line.map(|tags| tags.split(' ').filter_map(|tag| u64::from_str_radix(tag, 16).ok()).collect());
        Self { tags, version }
    }
}

impl<'a> ModelAccess<'a> {
    /// `attested` is set if the edge is another node.
    pub fn of(
        tenant: &'a Tenant,
        consumer: Option<&ConsumerName>,
        attested: Option<&'a AttestedModels>,
    ) -> Self {
        let own = consumer.and_then(|name| tenant.gate.as_ref()?.consumers.named(name.as_str()));
        match attested {
            None | Some(AttestedModels { version: Ordering::Greater, .. }) => Self { own, of_edge: None },
            // Files can differ although their versions are equal.
            Some(AttestedModels { version: Ordering::Equal, tags }) => Self { own, of_edge: tags.as_deref() },
            Some(AttestedModels { version: Ordering::Less, tags }) => {
                Self { own: None, of_edge: tags.as_deref() }
            }
        }
    }

    pub fn permits(self, alias: &str) -> bool {
        self.own.is_none_or(|consumer| consumer.may_use_model(alias))
            && self.of_edge.is_none_or(|tags| tags.contains(&tag(alias)))
    }
}

/// The names themselves could exceed the limit for headers.
fn tag(alias: &str) -> u64 {
    Digest::of(alias).prefix()
}

const SCHEME: &str = "Graticule-Models";
