//! Applies a tenant's [request policies](crate::policy::Gate) to requests and responses.
//!
//! The stages have a fixed order. The edge [screens](screen) a request while it is routed, and then
//! [authorizes](authorize) it. The node that sends it to a backend [asks](ask) the external authorizer and
//! [prepares](prepare_for_backend) the head. The edge [finishes](finish_response) every response.

pub mod ask;
mod attestation;
mod authorization;
mod challenge;
mod credential_cache;
mod explanation;
mod fingerprint;
mod forwarding;
pub mod issuer;
mod own_response;
mod presented;
mod response;
mod response_rewrite;
mod screening;
mod subject;
mod token;
mod token_kind;

pub use attestation::{Attestation, must_authorize_again};
pub use authorization::{Caller, CertificateRefusal, Credentials, Denial, authorize};
pub use challenge::challenge;
pub use credential_cache::CredentialCache;
pub use explanation::{Hypothesis, Stage, explain_access, explain_stages};
pub use fingerprint::Fingerprint;
pub use forwarding::{
    CONSUMER, SUBJECT, add_identity, prepare_for_backend, remove_api_keys, remove_reserved_headers,
    rewritten_target,
};
pub use own_response::{OwnResponse, RequestUrl, own_response};
pub use response::{error_page, finish_response};
pub use response_rewrite::rewrite_response;
pub use screening::{Answer, ScreenedRequest, screen};
pub use subject::encode_subject;
pub use token::{MissingKey, TokenError, VerifiedToken, WantedKey, verify_token};

#[cfg(test)]
mod tests;
