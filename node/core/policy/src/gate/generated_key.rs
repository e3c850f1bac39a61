//! Identifies the API key of a request for the call log.

use graticule_node_http::headers::Headers;

use super::attestation::Attestation;
use super::presented::presented;
use crate::policy::{ApiKeyDigest, Gate};

/// Returns the fingerprint of the generated API key that a request presents, valid or not. Other values have none,
/// because they can be passwords, which a hash does not hide.
pub fn generated_key(gate: &Gate, headers: &Headers) -> Option<u64> {
    let values = presented(gate.consumers.places(), true, headers).filter_map(|one| one.value.ok());
    let key = values.chain(Attestation::enclosed_keys(headers)).find(|value| value.starts_with(b"gk_"))?;
    Some(ApiKeyDigest::of(key).fingerprint())
}
