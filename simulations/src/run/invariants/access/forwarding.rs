//! Checks the headers and the path with which an admitted request arrives at a backend.

use super::model::{self, Request, Verdict};
use crate::fleet::ReceivedRequest;
use crate::run::wallet::{Credential, IMPOSTOR};
use crate::scenario::Gate;

/// Describes an API key or an unverified identity that a backend has received. `gates` are the documents
/// that may have applied; one without consumers promises nothing.
pub(super) fn leak(
    receipt: &ReceivedRequest,
    credential: &Credential,
    gates: &[&Gate],
    verdicts: &[Verdict],
) -> Option<String> {
    if gates.iter().any(|gate| gate.consumers().next().is_none()) {
        return None;
    }
    let containing = |text: &str| receipt.other_headers.iter().find(|(_, value)| value.contains(text));
    if let Credential::Key(key) = credential
        && gates.iter().all(|gate| model::key_owner(gate, key).is_some())
        && let Some((name, _)) = containing(key)
    {
        return Some(format!("brought its API key to the backend in `{name}`"));
    }
    if let Some((name, _)) = containing(IMPOSTOR) {
        return Some(format!("brought the client's own `{name}` to the backend"));
    }
    let named = header(receipt, "x-graticule-consumer");
    let is_admitted = verdicts.iter().any(|verdict| matches!(verdict, Verdict::Admit(_)));
    (is_admitted && !verdicts.contains(&Verdict::Admit(named.clone())))
        .then(|| format!("names the wrong consumer to the backend: {}", named.as_deref().unwrap_or("none")))
}

/// Describes how a request differs from what any of `gates` makes of it.
pub(super) fn damage(receipt: &ReceivedRequest, request: &Request<'_>, gates: &[&Gate]) -> Option<String> {
    if let Credential::Token(token) = request.credential
        && header(receipt, "authorization") != Some(format!("Bearer {}", token.text))
    {
        return Some("reached the backend without its token".to_owned());
    }
    let prefix = header(receipt, "x-forwarded-prefix");
    (!gates.iter().any(|gate| is_rewritten_by(gate, request, receipt))).then(|| {
        let prefix = prefix.as_deref().unwrap_or("none");
        format!(
            "was sent as {}; no document rewrites it to this path, with the prefix {prefix}",
            request.path
        )
    })
}

/// Returns whether a backend has received the path and the prefix that a document makes of a request.
fn is_rewritten_by(gate: &Gate, request: &Request<'_>, receipt: &ReceivedRequest) -> bool {
    let path = receipt.target.split('?').next().unwrap_or_default();
    let prefix = header(receipt, "x-forwarded-prefix");
    match model::rewritten(gate, request.path) {
        Some((route, new)) => {
            path == new
                && prefix.as_deref().unwrap_or_default().trim_end_matches('/')
                    == route.path_prefix.trim_end_matches('/')
        }
        None => path == request.path && prefix.is_none(),
    }
}

/// Returns all values of a header, separated by commas.
fn header(receipt: &ReceivedRequest, name: &str) -> Option<String> {
    let values = receipt.other_headers.iter().filter(|(known, _)| known == name);
    values.map(|(_, value)| value.clone()).reduce(|all, value| format!("{all}, {value}"))
}
