//! The keys of providers that this node has read from its files, and the tokens that it has obtained with them.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_base::text::sip_hash;
use graticule_node_policy::policy::{Cloud, Provider, TenantId};
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::credentials::{
    Described, KeyFileError, Renewal, Secret, SecretKind, Session, SessionState, SignedRequest, describe,
};

#[derive(Debug, Default)]
pub struct ProviderKeys {
    table: ArcSwap<KeyTable>,
    /// Those of new keys, until the control runtime begins them. There is at most one for each key that was read.
    renewals: Mutex<Vec<Renewal>>,
    has_renewals: Notify,
}

/// Keys by [`Provider::key_tag`]. `None` stands for a file that is missing or unusable.
#[derive(Debug, Default)]
pub struct KeyTable {
    pub platform: BTreeMap<u64, Option<Key>>,
    /// Only the files that exist. An unusable one must not put the tenant on the platform's account.
    pub tenants: BTreeMap<TenantId, BTreeMap<u64, Option<Key>>>,
    /// Why files that exist are unusable, by tag and tenant; `None` for the platform. It quotes nothing of them.
    pub errors: BTreeMap<(u64, Option<TenantId>), String>,
}

/// The contents of one key file.
#[derive(Debug, Clone)]
pub struct Key {
    /// A hash of the text.
    id: u64,
    source: Source,
}

#[derive(Debug, Clone)]
enum Source {
    Fixed(Arc<Secret>),
    Renewed(Session),
}

/// What one request authenticates with. Its hash stays the same while tokens are renewed.
#[derive(Debug, Clone)]
pub struct Credential {
    id: u64,
    secret: Arc<Secret>,
    session: Option<Arc<SessionState>>,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum MissingKey {
    #[error("this node has no key")]
    NoFile,
    #[error("this node has no valid token: {0}")]
    NoToken(String),
}

impl ProviderKeys {
    /// Returns the tenant's own credential, or else the platform's; `None` if the provider needs none.
    pub fn get(&self, tenant: &TenantId, provider: &Provider) -> Result<Option<Credential>, MissingKey> {
        if provider.key.is_none() {
            return Ok(None);
        }
        let table = self.table.load();
        let key = table.find(tenant, provider).ok_or(MissingKey::NoFile)?;
        let (secret, session) = match &key.source {
            Source::Fixed(secret) => (Arc::clone(secret), None),
            Source::Renewed(Session { state, .. }) => {
                let missing = || MissingKey::NoToken(key.failure().unwrap_or_else(|| PENDING.to_owned()));
                (state.secret.load_full().ok_or_else(missing)?, Some(Arc::clone(state)))
            }
        };
        Ok(Some(Credential { id: key.id, secret, session }))
    }

    /// Waits briefly if the key is so new that the token service has not responded yet.
    pub async fn wait_for_first_token(&self, tenant: &TenantId, provider: &Provider) {
        if provider.cloud.is_none() {
            return;
        }
        let pending = self.table.load().find(tenant, provider).and_then(|key| match &key.source {
            Source::Renewed(Session { attempted, .. }) if !*attempted.borrow() => Some(attempted.clone()),
            Source::Renewed(_) | Source::Fixed(_) => None,
        });
        if let Some(mut attempted) = pending {
            // Boxed, because it is rare and would enlarge the future of every request.
            let _ = Box::pin(timeout(FIRST_TOKEN_WAIT_MAX, attempted.wait_for(|is_done| *is_done))).await;
        }
    }

    pub fn table(&self) -> Arc<KeyTable> {
        self.table.load_full()
    }

    /// `renewals` are those of the keys that are new in `table`.
    pub fn replace(&self, table: KeyTable, renewals: Vec<Renewal>) {
        self.table.store(Arc::new(table));
        if !renewals.is_empty() {
            self.renewals.lock().extend(renewals);
            self.has_renewals.notify_one();
        }
    }

    /// Waits for the renewals of new keys.
    pub async fn new_renewals(&self) -> Vec<Renewal> {
        self.has_renewals.notified().await;
        std::mem::take(&mut *self.renewals.lock())
    }
}

impl KeyTable {
    /// Returns whether the tenant has a file of its own for the provider, also an unusable one.
    pub fn has_own(&self, tenant: &TenantId, provider: &Provider) -> bool {
        self.tenants.get(tenant).is_some_and(|keys| keys.contains_key(&provider.key_tag))
    }

    /// Returns why the file of the tenant `owner`, or of the platform, is unusable or yields no token.
    pub fn fault(&self, owner: Option<&TenantId>, provider: &Provider) -> Option<String> {
        let keys = owner.map_or(Some(&self.platform), |tenant| self.tenants.get(tenant))?;
        let key = keys.get(&provider.key_tag)?;
        self.errors.get(&(provider.key_tag, owner.cloned())).cloned().or_else(|| key.as_ref()?.failure())
    }

    /// Returns whether an error of a reload is about one of the unusable files.
    pub fn explains(&self, reload_error: &str) -> bool {
        self.errors.values().any(|cause| reload_error.ends_with(cause.as_str()))
    }

    fn find(&self, tenant: &TenantId, provider: &Provider) -> Option<&Key> {
        let own = self.tenants.get(tenant).and_then(|keys| keys.get(&provider.key_tag));
        own.or_else(|| self.platform.get(&provider.key_tag))?.as_ref()
    }
}

impl Key {
    /// Reads the file of the tenant `owner`, or of the platform. Its key needs the renewal, if there is one.
    pub fn parse(
        text: &str,
        provider: &Provider,
        owner: Option<&TenantId>,
    ) -> Result<(Self, Option<Renewal>), KeyFileError> {
        let id = id_of(text);
        let text = text.trim();
        let described = if text.starts_with('{') {
            describe(text, provider.cloud.as_ref().ok_or(KeyFileError::NoCloud)?, owner.is_some())?
        } else {
            check_plain_key(text)?;
            Described::Fixed(Secret { text: text.into(), kind: SecretKind::Key })
        };
        Ok(match described {
            Described::Fixed(secret) => (Self { id, source: Source::Fixed(Arc::new(secret)) }, None),
            Described::Renewed(recipe) => {
                let name = provider.key.as_deref().unwrap_or_default();
                let file =
                    owner.map_or_else(|| format!("providers/{name}"), |id| format!("tenants/{id}/{name}"));
                let (session, renewal) = Session::begin(recipe, file, owner.is_some());
                (Self { id, source: Source::Renewed(session) }, Some(renewal))
            }
        })
    }

    /// Returns whether it was read from this text.
    pub fn is_of(&self, text: &str) -> bool {
        self.id == id_of(text)
    }

    /// Returns why the last attempt to obtain a token has failed, if it has.
    fn failure(&self) -> Option<String> {
        let Source::Renewed(session) = &self.source else { return None };
        session.state.failure.load_full().map(|cause| String::clone(&cause))
    }
}

impl Credential {
    /// Returns what an error of the provider must not quote.
    pub fn secret(&self) -> &str {
        &self.secret.text
    }

    /// Has the token renewed before its time, because the provider no longer accepts it.
    pub fn report_refusal(&self) {
        if let Some(session) = &self.session {
            session.refusals.notify_one();
        }
    }

    /// Returns whether [`headers`](Self::headers) reads the whole body.
    pub fn signs_body(&self) -> bool {
        matches!(self.secret.kind, SecretKind::Aws(_))
    }

    /// Calls `add` with the headers that authenticate a POST. `now` is the time since the Unix epoch.
    pub fn headers(
        &self,
        provider: &Provider,
        target: &str,
        body: &[u8],
        now: Duration,
        mut add: impl FnMut(&str, &str),
    ) {
        let text = self.secret();
        match (&self.secret.kind, provider.cloud.as_ref().map(|access| &access.cloud)) {
            (SecretKind::Key, _) if &*provider.key_header != "authorization" || text.contains(' ') => {
                add(&provider.key_header, text);
            }
            (SecretKind::Key | SecretKind::Token, _) => add("authorization", &["Bearer ", text].concat()),
            (SecretKind::Aws(keys), Some(Cloud::Bedrock { region, service })) => {
                let request =
                    SignedRequest { region, service, host: provider.authority.as_str(), target, body };
                for (name, value) in request.headers(keys, now).into_iter().flatten() {
                    add(name, &value);
                }
            }
            // Such keys are read only for Bedrock.
            (SecretKind::Aws(_), _) => {}
        }
    }
}

impl Hash for Credential {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

/// Names what people copy together with a key, for which the provider would only say that the key is wrong.
fn check_plain_key(text: &str) -> Result<(), KeyFileError> {
    // Base64 has `=` only at its end.
    let is_assignment = text.trim_end_matches('=').split_once('=').is_some_and(|(name, _)| {
        let name = name.trim_start_matches("export ").trim_end();
        name.contains('_') && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    });
    if text.starts_with(['"', '\'', '`', '\u{2018}', '\u{201c}', '\u{201e}']) {
        Err(KeyFileError::Quoted)
    } else if is_assignment {
        Err(KeyFileError::Assignment)
    } else if text.is_empty() || !text.is_ascii() || HeaderValue::from_str(text).is_err() {
        Err(KeyFileError::NotALine)
    } else {
        Ok(())
    }
}

fn id_of(text: &str) -> u64 {
    sip_hash(text.trim())
}

const PENDING: &str = "the token service has not responded yet";
/// The next target waits meanwhile.
const FIRST_TOKEN_WAIT_MAX: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_variables_around_a_key_are_named() {
        for (text, expected) in [
            ("sk-a", Ok(())),
            ("A_B==", Ok(())),
            ("Token token=\"a\"", Ok(())),
            ("\"sk-a\"", Err(KeyFileError::Quoted)),
            ("'sk-a'", Err(KeyFileError::Quoted)),
            ("“sk-a”", Err(KeyFileError::Quoted)),
            ("OPENAI_API_KEY=sk-a", Err(KeyFileError::Assignment)),
            ("export API_KEY=\"sk-a\"", Err(KeyFileError::Assignment)),
            ("sk-a\nsk-b", Err(KeyFileError::NotALine)),
        ] {
            assert_eq!(check_plain_key(text), expected, "{text}");
        }
    }
}
