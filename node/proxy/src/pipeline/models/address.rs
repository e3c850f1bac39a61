//! Addresses a translated request to its provider: the path, the envelope of its cloud, and authentication.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::envelope::Envelope;
use graticule_node_http::headers::Headers;
use graticule_node_models::Credential;
use graticule_node_models_core::{Addressee, ApiError, ProviderRequest, Sealed, permitted_betas};
use graticule_node_policy::policy::{Policy, Provider};
use graticule_node_routing::providers::PermittedTarget;

use crate::pipeline::json_work::JsonWork;

/// Where a request goes, and who sends it.
pub(super) struct Address {
    /// The path and query.
    pub(super) target: String,
    pub(super) authentication: Headers,
    /// The value of `anthropic-beta`; empty for none.
    pub(super) betas: String,
}

pub(super) struct Addressing<'a> {
    /// The policy of `permitted`.
    pub(super) policy: &'a Arc<Policy>,
    pub(super) permitted: PermittedTarget<'a>,
    pub(super) credential: Option<&'a Credential>,
    pub(super) client_headers: &'a Headers,
    pub(super) unix_time: Duration,
    pub(super) work: &'a JsonWork,
}

/// A request with its final body, or why this target cannot take it.
pub(super) type Addressed = Result<(ProviderRequest, Address), ApiError>;

impl Addressing<'_> {
    pub(super) async fn address(&self, request: ProviderRequest) -> Result<Addressed, Reason> {
        let PermittedTarget { provider, target, .. } = self.permitted;
        let reads_body = provider.envelope != Envelope::Plain
            || provider.listed(&target.model).is_some_and(|listed| listed.edits.is_some())
            || self.credential.is_some_and(Credential::signs_body);
        let lines = self.client_headers.get_all(ANTHROPIC_BETA).filter_map(permitted_betas);
        let betas: Vec<_> = lines.filter_map(|line| request.offer.accepted_betas(&line)).collect();
        if !reads_body {
            return Ok(address(provider, &target.model, self.credential, &betas, request, self.unix_time));
        }
        let policy = Arc::clone(self.policy);
        let target = target.clone();
        let credential = self.credential.cloned();
        let unix_time = self.unix_time;
        let bytes = request.body.len();
        let job = move || {
            let provider = policy.fleet.provider(&target.provider)?;
            Some(address(provider, &target.model, credential.as_ref(), &betas, request, unix_time))
        };
        // Boxed, because it would enlarge the future of every request.
        Box::pin(self.work.run(bytes, job)).await?.ok_or(Reason::PolicySkew)
    }
}

fn address(
    provider: &Provider,
    model: &str,
    credential: Option<&Credential>,
    betas: &[String],
    mut request: ProviderRequest,
    unix_time: Duration,
) -> Addressed {
    let edits = provider.listed(model).and_then(|listed| listed.edits.as_deref());
    let addressee =
        Addressee { envelope: &provider.envelope, base_path: &provider.base_path, model, edits, betas };
    let Sealed { target, body, betas } =
        addressee.seal(request.endpoint.path(), std::mem::take(&mut request.body))?;
    let mut authentication = Headers::new();
    if let Some(credential) = credential {
        credential
            .headers(provider, &target, &body, unix_time, |name, value| authentication.append(name, value));
    }
    request.body = body;
    Ok((request, Address { target, authentication, betas }))
}

pub(super) const ANTHROPIC_BETA: &str = "anthropic-beta";
