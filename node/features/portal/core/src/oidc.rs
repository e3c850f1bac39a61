//! The messages of `OpenID` Connect's code flow with PKCE, from the side of a client.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use form_urlencoded::{Serializer, byte_serialize};
use serde::{Deserialize, Serialize};

use crate::seal::Sealed;
use crate::session::LocalPath;

mod claims;

pub use claims::{Claims, Signed, TokenError};

/// What the portal needs of a provider's discovery document.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Metadata {
    pub issuer: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub jwks_uri: String,
    pub userinfo_endpoint: Option<String>,
    /// Where Entra ID lists the groups that do not fit into a token.
    pub msgraph_host: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// A sign-in that has begun. The browser keeps it in a cookie, so any node can complete it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub issuer: String,
    pub client_id: String,
    pub next: LocalPath,
    /// Whether the provider is to ask for credentials although it has a session, so that the user can change the account.
    pub is_fresh: bool,
    /// Whether the browser returns by way of a shared callback, and so with a [`Handover`].
    #[serde(default)]
    pub is_shared: bool,
    redirect_uri: String,
    state: String,
    nonce: String,
    verifier: String,
}

/// Proves to a shared callback that a tenant's portal has begun a sign-in. It is a part of `state`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ticket;

/// The query with which a browser has reached a shared callback, on its way to the portal.
///
/// A customer can point its own domain anywhere, and a code is valid for all tenants of the callback. So it leaves the
/// callback only sealed for one of them.
#[derive(Serialize, Deserialize)]
pub struct Handover(pub String);

/// Why the browser's return from a provider has no code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallbackError {
    /// It does not belong to this attempt. Anyone may have written its texts, so they are not shown.
    OtherAttempt,
    Refused(ProviderError),
}

/// An error that a provider reports, as a short line of text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProviderError(String);

/// The request that exchanges a code for tokens.
pub struct TokenRequest {
    /// The value of the header `Authorization`.
    pub authorization: Option<String>,
    /// A form.
    pub body: String,
}

/// Where a client sends its secret: `client_secret_basic` or `client_secret_post`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretPlace {
    Header,
    Body,
}

/// The response to a [`TokenRequest`].
#[derive(Deserialize)]
pub struct Tokens {
    pub id_token: String,
    pub access_token: Option<String>,
}

impl Attempt {
    pub fn new(
        issuer: &str,
        client_id: &str,
        redirect_uri: String,
        next: LocalPath,
        random: [u8; 96],
    ) -> Self {
        let part = |number: usize| URL_SAFE_NO_PAD.encode(&random[number * 32..][..32]);
        Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            next,
            is_fresh: false,
            is_shared: false,
            redirect_uri,
            state: part(0),
            nonce: part(1),
            verifier: part(2),
        }
    }

    /// Makes the provider return the browser to a shared callback. `state` must be unpredictable.
    pub fn share(&mut self, redirect_uri: String, state: String) {
        self.is_shared = true;
        self.redirect_uri = redirect_uri;
        self.state = state;
    }

    /// Returns where to send the browser. It asks for `scopes` in addition to the usual ones.
    pub fn authorization_url(
        &self,
        metadata: &Metadata,
        scopes: &[String],
        parameters: &[(String, String)],
    ) -> String {
        let needs_prompt = self.is_fresh && parameters.iter().all(|(name, _)| name != "prompt");
        // Google does not support `login`.
        let prompt = if self.issuer == GOOGLE { "select_account" } else { "login" };
        let further = scopes.iter().map(String::as_str).filter(|scope| !SCOPES.contains(scope));
        let scopes: Vec<&str> = SCOPES.into_iter().chain(further).collect();
        let query = Serializer::new(String::new())
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", &self.state)
            .append_pair("nonce", &self.nonce)
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier.as_bytes())))
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(needs_prompt.then_some(("prompt", prompt)))
            .extend_pairs(parameters)
            .finish();
        with_query(&metadata.authorization_endpoint, &query)
    }

    /// Returns the code in the query with which the browser has returned.
    pub fn code(&self, query: &str) -> Result<String, CallbackError> {
        let value = |name: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.into_owned())
        };
        let state = value("state").unwrap_or_default();
        // RFC 9207: a code of one provider must not be sent to another.
        let is_other_issuer = value("iss").is_some_and(|issuer| !self.has_issuer(&issuer));
        if verify_slices_are_equal(state.as_bytes(), self.state.as_bytes()).is_err() || is_other_issuer {
            return Err(CallbackError::OtherAttempt);
        }
        if let Some(error) = value("error") {
            return Err(CallbackError::Refused(ProviderError::new(
                &error,
                value("error_description").as_deref(),
            )));
        }
        value("code").ok_or_else(|| {
            CallbackError::Refused(ProviderError::new("missing_code", Some("no code was sent")))
        })
    }

    fn has_issuer(&self, named: &str) -> bool {
        named == self.issuer || self.issuer == GOOGLE && GOOGLE.strip_prefix("https://") == Some(named)
    }

    /// Returns the request for tokens. A public client has no `secret`.
    pub fn token_request(&self, code: &str, secret: Option<&str>, place: SecretPlace) -> TokenRequest {
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("code_verifier", &self.verifier);
        if let Some(secret) = secret
            && place == SecretPlace::Header
        {
            // RFC 6749, section 2.3.1, encodes both parts once more.
            let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
            let credentials = STANDARD.encode(format!("{}:{}", encoded(&self.client_id), encoded(secret)));
            return TokenRequest { authorization: Some(format!("Basic {credentials}")), body: form.finish() };
        }
        form.append_pair("client_id", &self.client_id);
        if let Some(secret) = secret {
            form.append_pair("client_secret", secret);
        }
        TokenRequest { authorization: None, body: form.finish() }
    }
}

impl Sealed for Attempt {
    const PURPOSE: &'static str = "sign-in";
    const LIFETIME_S: u64 = 600;
}

impl Sealed for Ticket {
    const PURPOSE: &'static str = "ticket";
    const LIFETIME_S: u64 = Attempt::LIFETIME_S;
}

impl Sealed for Handover {
    const PURPOSE: &'static str = "handover";
    const LIFETIME_S: u64 = 60;
}

impl Metadata {
    /// Returns the URL of the keys that Entra ID uses only for one client, as it does with a claims mapping policy.
    pub fn keys_of_client(&self, client_id: &str) -> Option<String> {
        let query = Serializer::new(String::new()).append_pair("appid", client_id).finish();
        self.msgraph_host.is_some().then(|| with_query(&self.jwks_uri, &query))
    }

    /// Returns where to send a secret, and where to try next. A provider lists what it supports, but can hold each client
    /// to the one method that it was registered with.
    pub fn secret_places(&self, has_needed_body: bool) -> (SecretPlace, Option<SecretPlace>) {
        let supports = |method: &str| {
            let listed = self.token_endpoint_auth_methods_supported.as_ref();
            listed.is_none_or(|listed| listed.iter().any(|known| known == method))
        };
        match (supports("client_secret_basic"), supports("client_secret_post")) {
            (_, false) => (SecretPlace::Header, None),
            (false, true) => (SecretPlace::Body, None),
            (true, true) if has_needed_body => (SecretPlace::Body, Some(SecretPlace::Header)),
            (true, true) => (SecretPlace::Header, Some(SecretPlace::Body)),
        }
    }
}

impl ProviderError {
    /// Returns the error in the body of a response, if it has one.
    pub fn of_body(body: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Written {
            error: String,
            error_description: Option<String>,
        }
        let written: Written = serde_json::from_slice(body).ok()?;
        Some(Self::new(&written.error, written.error_description.as_deref()))
    }

    /// Returns the code without the description, which may name the user.
    pub fn code(&self) -> &str {
        let code = self.0.split(':').next().unwrap_or_default();
        let is_plain = code.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        if is_plain { code } else { "an unknown error" }
    }

    fn new(code: &str, description: Option<&str>) -> Self {
        let text =
            description.map_or_else(|| code.to_owned(), |description| format!("{code}: {description}"));
        Self(one_line(&text, ERROR_CHARS_MAX))
    }
}

fn with_query(endpoint: &str, query: &str) -> String {
    format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' })
}

fn one_line(text: &str, chars_max: usize) -> String {
    text.trim().chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(chars_max).collect()
}

const GOOGLE: &str = "https://accounts.google.com";
const SCOPES: [&str; 3] = ["openid", "profile", "email"];
const ERROR_CHARS_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(super) fn attempt() -> Attempt {
        let redirect_uri = "https://portal.example/sign-in/callback".to_owned();
        let random = std::array::from_fn(|at| at as u8);
        Attempt::new("https://id.example", "portal:1", redirect_uri, LocalPath::default(), random)
    }

    fn metadata(methods: &Value) -> Metadata {
        serde_json::from_value(json!({
            "issuer": "https://id.example",
            "authorization_endpoint": "https://id.example/auth?policy=a",
            "token_endpoint": "https://id.example/token",
            "jwks_uri": "https://id.example/keys",
            "token_endpoint_auth_methods_supported": methods,
        }))
        .unwrap()
    }

    #[test]
    fn authorization_url_has_the_challenge_of_rfc_7636_and_not_its_verifier() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        let attempt = Attempt { verifier: verifier.to_owned(), ..attempt() };
        let url = attempt.authorization_url(&metadata(&Value::Null), &["email".into(), "groups".into()], &[]);
        assert!(url.starts_with("https://id.example/auth?policy=a&response_type=code&"), "{url}");
        assert!(url.contains("&code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&"), "{url}");
        assert!(url.contains("&scope=openid+profile+email+groups&") && !url.contains(verifier), "{url}");
    }

    #[test]
    fn google_has_its_own_prompt_and_a_second_name() {
        let google = Attempt { issuer: GOOGLE.to_owned(), is_fresh: true, ..attempt() };
        let url = |name: &str| {
            google.authorization_url(&metadata(&Value::Null), &[], &[(name.into(), "a&b".into())])
        };
        assert!(url("hd").ends_with("S256&prompt=select_account&hd=a%26b"));
        assert!(url("prompt").ends_with("S256&prompt=a%26b"));
        assert!(google.has_issuer("accounts.google.com") && !attempt().has_issuer("id.example"));
    }

    #[test]
    fn callback_counts_only_with_the_state_and_issuer_of_the_attempt() {
        let attempt = attempt();
        let own = |rest: &str| attempt.code(&format!("state={}&{rest}", attempt.state));
        assert_eq!(own("code=a%2Fb&iss=https://id.example"), Ok("a/b".to_owned()));
        assert_eq!(own("code=a&iss=https://other.example"), Err(CallbackError::OtherAttempt));
        for query in ["code=a", "code=a&state=", "error=call+this+number&state=x"] {
            assert_eq!(attempt.code(query), Err(CallbackError::OtherAttempt));
        }
        let refused = CallbackError::Refused(ProviderError("access_denied: not you".to_owned()));
        assert_eq!(own("code=a&error=access_denied&error_description=not%0Ayou"), Err(refused));
    }

    #[test]
    fn secret_is_tried_only_where_the_provider_may_support_it() {
        use SecretPlace::{Body, Header};
        for methods in [Value::Null, json!(["client_secret_post", "client_secret_basic"])] {
            assert_eq!(metadata(&methods).secret_places(false), (Header, Some(Body)));
            assert_eq!(metadata(&methods).secret_places(true), (Body, Some(Header)));
        }
        assert_eq!(metadata(&json!(["client_secret_post"])).secret_places(false), (Body, None));
        assert_eq!(metadata(&json!(["client_secret_basic"])).secret_places(true), (Header, None));
    }

    #[test]
    fn secret_is_sent_in_one_place_at_a_time() {
        let request = |place, secret| attempt().token_request("c", secret, place);
        let basic = request(SecretPlace::Header, Some("a+b"));
        assert_eq!(basic.authorization, Some(format!("Basic {}", STANDARD.encode("portal%3A1:a%2Bb"))));
        assert!(!basic.body.contains("client_"));
        let post = request(SecretPlace::Body, Some("a+b"));
        assert!(
            post.authorization.is_none() && post.body.ends_with("&client_id=portal%3A1&client_secret=a%2Bb")
        );
        let public = request(SecretPlace::Header, None);
        assert!(public.authorization.is_none() && public.body.ends_with("&client_id=portal%3A1"));
    }

    #[test]
    fn error_of_a_provider_is_bounded() {
        let body = json!({ "error": "é".repeat(10_000) }).to_string();
        assert_eq!(ProviderError::of_body(body.as_bytes()).unwrap().0.chars().count(), ERROR_CHARS_MAX);
        assert_eq!(ProviderError::of_body(b"<html>"), None);
    }
}
