//! Checks the tokens of the admin API, also in calls that other nodes make for their holders, and generates API keys.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::error::Unspecified;
use graticule_node_api::Problem;
use graticule_node_base::text::Hex;
use graticule_node_config::config::{AdminRole, AdminToken};
use graticule_node_policy::policy::TenantId;
use http::{HeaderMap, header};
use tokio::sync::watch;

use crate::problems::ProblemKind;

/// The admin API's tokens from `node.toml`. If there are none, every check passes: the node that the client has called has
/// already admitted it. All clones see a replacement.
#[derive(Debug, Clone)]
pub struct AdminTokens {
    tokens: watch::Sender<Vec<Arc<AdminToken>>>,
}

impl AdminTokens {
    pub fn new(tokens: Vec<AdminToken>) -> Self {
        Self { tokens: watch::Sender::new(tokens.into_iter().map(Arc::new).collect()) }
    }

    pub fn replace(&self, tokens: Vec<AdminToken>) {
        self.tokens.send_replace(tokens.into_iter().map(Arc::new).collect());
    }

    /// Returns a receiver that changes whenever the tokens are replaced.
    pub fn subscribe(&self) -> watch::Receiver<Vec<Arc<AdminToken>>> {
        self.tokens.subscribe()
    }

    pub fn is_empty(&self) -> bool {
        self.tokens.borrow().is_empty()
    }

    /// Checks that `token` has the permissions of `role`.
    pub fn check(&self, token: Option<&str>, role: AdminRole) -> Result<(), Problem> {
        if self.is_empty() {
            return Ok(());
        }
        let known = self.authenticate(token)?;
        if known.role < role {
            return Err(insufficient_role(&known, role));
        }
        Ok(())
    }

    /// Checks that `token` may purge the cache of `tenant`.
    pub fn check_purge(&self, token: Option<&str>, tenant: &TenantId) -> Result<(), Problem> {
        match self.purger(token) {
            None => self.check(token, AdminRole::Operator),
            Some(purger) if purger.tenants.iter().flatten().any(|listed| listed == tenant) => Ok(()),
            Some(purger) => Err(insufficient_role(&purger, AdminRole::Operator)),
        }
    }

    /// Checks that `token` may read `tenant` through the tenant API.
    pub fn check_reader(&self, token: Option<&str>, tenant: &TenantId) -> Result<(), Problem> {
        if self.is_empty() {
            return Ok(());
        }
        let known = self.authenticate(token)?;
        let is_listed = known.tenants.as_ref().is_none_or(|listed| listed.contains(tenant));
        if known.role == AdminRole::Purger || !is_listed {
            return Err(insufficient_role(&known, AdminRole::Viewer));
        }
        Ok(())
    }

    pub fn authenticate(&self, token: Option<&str>) -> Result<Arc<AdminToken>, Problem> {
        let Some(token) = token else {
            let detail = "send `Authorization: Bearer TOKEN`; commands take --token or GRATICULE_TOKEN";
            return Err(ProblemKind::NoToken.with(detail));
        };
        let detail =
            "this node does not know the token; `[[admin.tokens]]` in its node.toml lists the valid ones";
        self.known(token).ok_or_else(|| ProblemKind::UnknownToken.with(detail))
    }

    pub fn purger(&self, token: Option<&str>) -> Option<Arc<AdminToken>> {
        self.known(token?).filter(|known| known.role == AdminRole::Purger)
    }

    pub fn known(&self, token: &str) -> Option<Arc<AdminToken>> {
        // Compares hashes, so that the duration reveals nothing about any token.
        let hash = digest(&SHA256, token.as_bytes());
        self.tokens.borrow().iter().find(|known| known.sha256 == hash.as_ref()).cloned()
    }
}

pub fn insufficient_role(token: &AdminToken, needed: AdminRole) -> Problem {
    let name = &token.name;
    let detail = match token.role {
        AdminRole::Purger => format!("the token of `{name}` may only purge the tenants that it lists"),
        AdminRole::Tenants => format!("the token of `{name}` is for the tenant API only"),
        role => {
            format!(
                "the token of `{name}` is a {}'s, and this needs an {}'s",
                role.into_str(),
                needed.into_str()
            )
        }
    };
    ProblemKind::InsufficientRole.with(detail)
}

/// Returns the bearer token of a call.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Returns a key for a consumer. Fails if there are no random numbers.
pub fn new_api_key() -> Result<String, Unspecified> {
    let mut random = [0; KEY_BYTES];
    aws_lc_rs::rand::fill(&mut random)?;
    Ok(api_key_of(random))
}

/// Returns the API key that is made of these unpredictable bytes.
pub fn api_key_of(secret: [u8; KEY_BYTES]) -> String {
    format!("gk_{}", Hex(&secret))
}

/// As many as `graticule consumer key` draws.
const KEY_BYTES: usize = 24;
