//! Finds the endpoints of a provider, and exchanges a code for the claims of a user.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::gate::issuer::discovery_url;
use graticule_node_policy::policy::{KeyId, KeySet};
use graticule_node_portal_core::oidc::{
    Attempt, Claims, Metadata, ProviderError, SecretPlace, TokenError, Tokens,
};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::HttpClient;
use http::StatusCode;
use serde_json::{Map, Value};
use tokio::time::Instant;

mod client;
mod graph;

use client::Client;

/// The providers of all tenants of a node.
pub(crate) struct Providers {
    world: World,
    http_client: HttpClient,
    /// Anyone can begin to sign in, which must not cause a request to the provider each time.
    discoveries: RefCell<BTreeMap<Issuer, Discovery>>,
    /// The clients whose secret was last accepted in the body, with their ids.
    secrets_in_body: RefCell<BTreeSet<(Issuer, String)>>,
}

/// A provider, and how a tenant's document lets the node reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Issuer {
    pub(crate) name: Box<str>,
    /// The certificates, in DER, by which its servers are verified; empty for the public authorities.
    pub(crate) authorities: Arc<[Vec<u8>]>,
    /// The networks that its servers must be in; `None` for all.
    pub(crate) networks: Option<NetworkSet>,
}

/// What a provider says about a user.
pub(crate) struct Identity {
    pub(crate) claims: Claims,
    /// Why the claims lack those of the user info, although the provider has it.
    pub(crate) user_info_error: Option<SignInError>,
    access_token: Option<String>,
}

/// Why a sign-in has failed. The text is for the user, and has no secret and no address behind a name.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum SignInError {
    #[error("{url} cannot be reached")]
    Unreachable { url: String, cause: String },
    #[error("{url} needs a certificate for its name from a public authority or `issuer_ca`")]
    Untrusted { url: String },
    #[error("{url} has not responded in time")]
    TimedOut { url: String },
    #[error("{url} has responded with status {status}")]
    Status { url: String, status: StatusCode },
    #[error("the response of {url} is not {expected}")]
    Unexpected { url: String, expected: &'static str },
    #[error("the discovery document names another issuer, {0:?}; `issuer` must be exactly that")]
    OtherIssuer(String),
    #[error("`{0}` of the discovery document is not an https URL")]
    Endpoint(&'static str),
    #[error("the provider offers no access to Microsoft Graph")]
    NoGraph,
    #[error("the provider reports: {0}")]
    Refused(ProviderError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("this node has an internal error")]
    Internal,
}

struct Discovery {
    result: Result<Rc<Endpoints>, SignInError>,
    until: Instant,
}

/// A discovery document whose URLs are checked.
struct Endpoints {
    metadata: Metadata,
    token: IssuerUrl,
    keys: IssuerUrl,
    user_info: Option<IssuerUrl>,
}

impl Providers {
    pub(crate) fn new(world: World, http_client: HttpClient) -> Self {
        Self { world, http_client, discoveries: RefCell::default(), secrets_in_body: RefCell::default() }
    }

    /// Returns where to send the browser for an attempt.
    pub(crate) async fn authorization_url(
        &self,
        issuer: &Issuer,
        attempt: &Attempt,
        scopes: &[String],
        parameters: &[(String, String)],
    ) -> Result<String, SignInError> {
        Ok(attempt.authorization_url(&self.endpoints(issuer).await?.metadata, scopes, parameters))
    }

    /// Redeems the code of an attempt. Keys are fetched each time, so a new or withdrawn one counts at once.
    pub(crate) async fn identify(
        &self,
        issuer: &Issuer,
        attempt: &Attempt,
        code: &str,
        secret: Option<&str>,
        now_s: u64,
        background: &Background,
    ) -> Result<Identity, SignInError> {
        let endpoints = self.endpoints(issuer).await?;
        let client = Client::new(&self.world, &self.http_client, issuer)?;
        let body = self.redeem(issuer, &endpoints, attempt, code, secret).await?;
        let tokens: Tokens = serde_json::from_slice(&body)
            .map_err(|_| unexpected(&endpoints.token, "JSON with `id_token`"))?;
        let verify_with = async |url: &IssuerUrl| -> Result<Claims, SignInError> {
            let keys = client.get(url, None).await?;
            let url = url.clone();
            let attempt = attempt.clone();
            let token = tokens.id_token.clone();
            let verifying = background.run(move || {
                let keys = KeySet::parse(&keys).map_err(|_| unexpected(&url, "a JSON Web Key Set"))?;
                verify(&token, &keys, &attempt, now_s).map_err(SignInError::Token)
            });
            verifying.await.map_err(|_| SignInError::Internal)?
        };
        let own_keys = endpoints.metadata.keys_of_client(&attempt.client_id);
        let mut claims =
            match (verify_with(&endpoints.keys).await, own_keys.as_deref().and_then(IssuerUrl::parse)) {
                (Err(SignInError::Token(TokenError::Signature)), Some(url)) => verify_with(&url).await?,
                (result, _) => result?,
            };
        let mut user_info_error = None;
        if let Some((url, token)) = endpoints.user_info.as_ref().zip(tokens.access_token.as_ref()) {
            match user_info(&client, url, token).await {
                Ok(members) => claims.add(members)?,
                Err(error) => user_info_error = Some(error),
            }
        }
        Ok(Identity { claims, user_info_error, access_token: tokens.access_token })
    }

    /// Adds the groups that Entra ID has left out of a token.
    pub(crate) async fn add_groups(
        &self,
        issuer: &Issuer,
        identity: &mut Identity,
    ) -> Result<(), SignInError> {
        let endpoints = self.endpoints(issuer).await?;
        let source = endpoints.metadata.msgraph_host.as_ref().zip(identity.access_token.as_ref());
        let (host, token) = source.ok_or(SignInError::NoGraph)?;
        let scheme = if endpoints.token.is_cleartext { "http" } else { "https" };
        let client = Client::new(&self.world, &self.http_client, issuer)?;
        let groups = graph::groups(&client, &format!("{scheme}://{host}/"), token).await?;
        identity.claims.set_groups(groups);
        Ok(())
    }

    /// Returns the response with the tokens. If the provider refuses the client, the secret is tried in its other place.
    ///
    /// Some providers spend the code on the refused request. The place is remembered, so that the next sign-in succeeds.
    async fn redeem(
        &self,
        issuer: &Issuer,
        endpoints: &Endpoints,
        attempt: &Attempt,
        code: &str,
        secret: Option<&str>,
    ) -> Result<Bytes, SignInError> {
        let client = Client::new(&self.world, &self.http_client, issuer)?;
        let send = |place| client.post(&endpoints.token, attempt.token_request(code, secret, place));
        let registration = (issuer.clone(), attempt.client_id.clone());
        let (usual, other) =
            endpoints.metadata.secret_places(self.secrets_in_body.borrow().contains(&registration));
        let first = send(usual).await;
        let may_retry = secret.is_some() && first.as_ref().is_err_and(SignInError::may_concern_client);
        let (true, Some(other)) = (may_retry, other) else { return first };
        let second = send(other).await;
        if second.as_ref().is_err_and(|error| !error.concerns_code()) {
            return first;
        }
        let mut in_body = self.secrets_in_body.borrow_mut();
        if in_body.len() >= CLIENTS_MAX {
            in_body.pop_first();
        }
        match other {
            SecretPlace::Body => in_body.insert(registration),
            SecretPlace::Header => in_body.remove(&registration),
        };
        second.or(first)
    }

    async fn endpoints(&self, issuer: &Issuer) -> Result<Rc<Endpoints>, SignInError> {
        if let Some(known) =
            self.discoveries.borrow().get(issuer).filter(|known| Instant::now() < known.until)
        {
            return known.result.clone();
        }
        let result = self.discover(issuer).await.map(Rc::new);
        if let Err(error) = &result {
            tracing::warn!(issuer = &*issuer.name, %error, cause = error.cause(), "cannot discover the provider of a portal");
        }
        let now = Instant::now();
        let mut discoveries = self.discoveries.borrow_mut();
        discoveries.retain(|_, known| now < known.until);
        if discoveries.len() >= DISCOVERIES_MAX {
            discoveries.pop_first();
        }
        let until = now + if result.is_ok() { DISCOVERY_LIFETIME } else { FAILURE_LIFETIME };
        discoveries.insert(issuer.clone(), Discovery { result: result.clone(), until });
        result
    }

    async fn discover(&self, issuer: &Issuer) -> Result<Endpoints, SignInError> {
        let url = discovery_url(&issuer.name).ok_or(SignInError::Endpoint("issuer"))?;
        let body = Client::new(&self.world, &self.http_client, issuer)?.get(&url, None).await?;
        let metadata = serde_json::from_slice(&body).map_err(|_| unexpected(&url, "a discovery document"))?;
        Endpoints::check(metadata, &issuer.name, url.is_cleartext)
    }
}

impl Endpoints {
    /// A remote provider must not direct requests to the cleartext services of this machine, so only a local one may.
    fn check(metadata: Metadata, issuer: &str, is_local: bool) -> Result<Self, SignInError> {
        if metadata.issuer != issuer {
            return Err(SignInError::OtherIssuer(metadata.issuer.chars().take(SHOWN_CHARS_MAX).collect()));
        }
        let url = |name: &'static str, text: &str| {
            let is_usable = |url: &IssuerUrl| text.len() <= URL_BYTES_MAX && (is_local || !url.is_cleartext);
            IssuerUrl::parse(text).filter(is_usable).ok_or(SignInError::Endpoint(name))
        };
        url("authorization_endpoint", &metadata.authorization_endpoint)?;
        let user_info = metadata.userinfo_endpoint.as_deref().filter(|text| !text.is_empty());
        Ok(Self {
            token: url("token_endpoint", &metadata.token_endpoint)?,
            keys: url("jwks_uri", &metadata.jwks_uri)?,
            user_info: user_info.map(|text| url("userinfo_endpoint", text)).transpose()?,
            metadata,
        })
    }
}

impl SignInError {
    /// Returns further details for the operator's log.
    pub(crate) fn cause(&self) -> Option<&str> {
        if let Self::Unreachable { cause, .. } = self { Some(cause) } else { None }
    }

    /// RFC 6749 has `invalid_client` for this, but providers also report other errors, or only a status.
    fn may_concern_client(&self) -> bool {
        match self {
            Self::Refused(_) => !self.concerns_code(),
            Self::Status { status, .. } => matches!(status.as_u16(), 400 | 401 | 403),
            _ => false,
        }
    }

    fn concerns_code(&self) -> bool {
        matches!(self, Self::Refused(error) if error.code() == "invalid_grant")
    }
}

fn verify(token: &str, keys: &KeySet, attempt: &Attempt, now_s: u64) -> Result<Claims, TokenError> {
    Claims::verify(token, attempt, now_s, |signed| {
        let key_id = signed.key_id.and_then(KeyId::text);
        keys.verify(signed.algorithm, key_id.as_deref(), signed.message, signed.signature).is_ok()
    })
}

async fn user_info(
    client: &Client<'_>,
    url: &IssuerUrl,
    token: &str,
) -> Result<Map<String, Value>, SignInError> {
    serde_json::from_slice(&client.get(url, Some(token)).await?).map_err(|_| unexpected(url, "a JSON object"))
}

fn unexpected(url: &IssuerUrl, expected: &'static str) -> SignInError {
    SignInError::Unexpected { url: url.to_string(), expected }
}

const CLIENTS_MAX: usize = 4_096;
const DISCOVERIES_MAX: usize = 256;
const DISCOVERY_LIFETIME: Duration = Duration::from_mins(10);
const FAILURE_LIFETIME: Duration = Duration::from_secs(2);
const SHOWN_CHARS_MAX: usize = 200;
const URL_BYTES_MAX: usize = 2_048;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(member: &str, value: &str, is_local: bool) -> Result<(), String> {
        let mut document = json!({
            "issuer": "https://id.example",
            "authorization_endpoint": "https://id.example/auth",
            "token_endpoint": "https://tokens.example/",
            "jwks_uri": "https://id.example/keys",
        });
        document[member] = value.into();
        let checked =
            Endpoints::check(serde_json::from_value(document).unwrap(), "https://id.example", is_local);
        checked.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn discovery_document_must_name_exactly_the_issuer() {
        assert_eq!(check("issuer", "https://id.example", false), Ok(()));
        assert!(check("issuer", "https://id.example/", false).unwrap_err().contains("another issuer"));
    }

    #[test]
    fn endpoints_need_tls_unless_they_and_the_issuer_are_local() {
        for member in ["authorization_endpoint", "token_endpoint", "jwks_uri", "userinfo_endpoint"] {
            assert_eq!(check(member, "http://localhost:9000/", true), Ok(()));
            for (url, is_local) in [
                ("http://localhost:9000/", false),
                ("http://id.example/", true),
                ("javascript:alert(1)", true),
            ] {
                assert!(check(member, url, is_local).unwrap_err().contains(member), "{url}");
            }
        }
    }
}
