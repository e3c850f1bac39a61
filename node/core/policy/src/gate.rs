//! Applies a tenant's [request policies](crate::policy::Gate) to requests and responses.
//!
//! The stages have a fixed order. The edge [screens](screen) a request while it is routed, and then
//! [authorizes](authorize) it. The node that sends it to a backend [asks](ask) the external authorizer and
//! [prepares](prepare_for_backend) the head. The edge [finishes](finish_response) every response.

mod admitted_request;
mod attestation;
mod attested_providers;
mod authorization;
mod basic;
mod challenge;
mod credential_cache;
mod field_client;
mod fingerprint;
mod forwarding;
mod generated_key;
mod held_credential;
mod idempotency_key;
pub mod issuer;
mod model_access;
mod own_response;
mod pinned_caller;
mod portal_origin;
mod presented;
mod response;
mod screening;
mod token;
mod token_kind;

pub use crate::rules::consumers::Effort;
pub use admitted_request::AdmittedRequest;
pub use attestation::{Attestation, EdgeCaching, must_authorize_again};
pub use attested_providers::AttestedProviders;
pub use authorization::{
    Caller, CertificateRefusal, Credentials, Denial, authorize, authorize_selected, involves_credentials,
    verify_selection,
};
pub use basic::PasswordCheck;
pub use challenge::challenge;
pub use credential_cache::CredentialCache;
pub use fingerprint::Fingerprint;
pub(crate) use forwarding::may_remove_credential;
pub use forwarding::{
    CONSUMER, SUBJECT, add_identity, prepare_for_backend, prepare_with_rule, remove_api_keys,
    remove_reserved_headers,
};
pub use generated_key::generated_key;
pub use held_credential::{HeldCredential, Secrets};
pub use idempotency_key::passes_on_idempotency_key;
pub use model_access::{AttestedModels, ModelAccess};
pub use own_response::own_response;
pub use pinned_caller::pinned_caller;
pub use portal_origin::{is_portal_preflight, origin_host, permit_portal};
pub use presented::verified_token_field;
pub use response::{finish_response, restore_host};
pub use screening::{Answer, ScreenedRequest, is_preflight, screen, screen_portal, screen_unattested};
pub use token::{MissingKey, TokenError, VerifiedToken, WantedKey, verify_token, verify_token_within};

pub use crate::rules::access::explain_access;
pub use crate::rules::consumers::encode_subject;
pub use crate::rules::error_pages::error_page;
pub use crate::rules::explain_stages;
pub use crate::rules::explanation::{Hypothesis, Stage};
pub use crate::rules::header_template::{TemplateInput, TemplateValues, has_templates};
pub use crate::rules::make_private;
pub use crate::rules::rewrite::rewritten_target;
pub use crate::rules::rewrite_responses::rewrite_response;
pub use crate::rules::shared::{OwnResponse, RequestUrl};

pub use crate::rules::shared::IDEMPOTENCY_KEY;

/// The request to an external authorizer, and what is taken from its response.
pub mod ask {
    pub use crate::rules::ask::{ApprovalCookies, copy_headers, question, redirect_to_sign_in};
}

#[cfg(test)]
mod tests;
