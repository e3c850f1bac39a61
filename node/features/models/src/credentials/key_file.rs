//! Reads the key files that describe credentials in JSON.
//!
//! A tenant's file may hold only secrets of its own. It can name no file, no address, and not the machine's identity.

use std::path::PathBuf;

use aws_lc_rs::signature::RsaKeyPair;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_http::url::{BaseUrl, HttpUrl, IssuerUrl};
use graticule_node_policy::policy::{BackendAuthorities, Cloud, CloudAccess};
use http::{HeaderName, HeaderValue};
use serde_json::{Map, Value};

use super::caller_identity::CallerIdentity;
use super::exchange::{Exchange, Grant, Progress, RenewalError};
use super::secret::{AwsKeys, Secret, is_token, token_in};

pub(crate) enum Described {
    Fixed(Secret),
    Renewed(Recipe),
}

/// How a token is obtained.
pub struct Recipe {
    /// The keys with which the first exchange is signed.
    keys: Option<AwsKeys>,
    pub token_file: Option<TokenFile>,
    /// At least one.
    pub exchanges: Vec<Exchange>,
    /// Who vouches for the token services.
    pub authorities: BackendAuthorities,
}

/// A file with a token that proves the workload's identity. It is rotated, and so read for each renewal.
pub struct TokenFile {
    pub path: PathBuf,
    /// The member with the token, if the file is JSON.
    member: Option<String>,
}

/// Quotes nothing of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    #[error("expected one line of ASCII text")]
    NotALine,
    #[error("the key is in quotes, which would be sent with it; remove them")]
    Quoted,
    #[error("expected only the key, found an assignment to a variable; remove the name and `=`")]
    Assignment,
    #[error("expected a key, found JSON; give the provider a `cloud`")]
    NoCloud,
    #[error("expected a JSON object")]
    NotJson,
    #[error("expected one of these as `type` for the provider's cloud: {0}")]
    Type(&'static str),
    #[error(
        "this `type` uses an identity of the node, which a tenant's file must not; give the tenant secrets of its own"
    )]
    IdentityOfNode,
    #[error("a tenant's file cannot name a token service; the provider's `token_url` does")]
    OwnTokenService,
    #[error("`{0}` is missing or invalid; expected {1}")]
    Member(&'static str, &'static str),
    #[error("it has an unknown member; this `type` has {0}")]
    UnknownMember(&'static str),
}

/// Reads a file for a provider with this `access`.
pub(crate) fn describe(
    json: &str,
    access: &CloudAccess,
    is_of_tenant: bool,
) -> Result<Described, KeyFileError> {
    let members: Map<String, Value> = serde_json::from_str(json).map_err(|_| KeyFileError::NotJson)?;
    let file = KeyFile { members: &members, access, is_of_tenant };
    let kind = members.get("type").and_then(Value::as_str).unwrap_or_default();
    let types = match access.cloud {
        Cloud::Vertex => "service_account, external_account, google_machine",
        Cloud::Bedrock { .. } => "aws_keys, aws_web_identity, aws_machine, aws_container",
        Cloud::Azure => "entra_secret, entra_workload, entra_machine",
    };
    if !types.split(", ").any(|known| known == kind) {
        return Err(KeyFileError::Type(types));
    }
    if is_of_tenant && !SELF_CONTAINED.contains(&kind) {
        return Err(KeyFileError::IdentityOfNode);
    }
    let recipe = match &access.cloud {
        Cloud::Vertex if kind == "service_account" => file.service_account()?,
        Cloud::Vertex if kind == "external_account" => file.external_account()?,
        Cloud::Vertex => file.google_machine()?,
        Cloud::Bedrock { region, .. } => file.aws(kind, region)?,
        Cloud::Azure if kind == "entra_machine" => file.entra_machine()?,
        Cloud::Azure => file.entra(kind)?,
    };
    Ok(match recipe {
        Recipe { keys: Some(keys), exchanges, .. } if exchanges.is_empty() => Described::Fixed(keys.into()),
        recipe => Described::Renewed(recipe),
    })
}

impl Recipe {
    /// Returns what the first exchange gets. `token_file` is the contents of that file, if there is one.
    pub fn begin(&self, token_file: Option<&[u8]>) -> Result<Progress, RenewalError> {
        let mut progress = Progress { keys: self.keys.clone(), ..Progress::default() };
        if let Some((file, contents)) = self.token_file.as_ref().zip(token_file) {
            let unusable = || RenewalError::TokenFile(format!("{}: it has no token", file.path.display()));
            progress.token = token_in(contents, file.member.as_deref()).ok_or_else(unusable)?;
        }
        Ok(progress)
    }
}

struct KeyFile<'f> {
    members: &'f Map<String, Value>,
    access: &'f CloudAccess,
    is_of_tenant: bool,
}

impl KeyFile<'_> {
    /// Reads the file that Google's console downloads.
    fn service_account(&self) -> Result<Recipe, KeyFileError> {
        let written = self.optional("token_uri")?.filter(|uri| !GOOGLE_TOKEN_URLS.contains(&uri.as_str()));
        let url = match written.as_deref().map(|uri| secure_url("token_uri", uri)).transpose()? {
            Some(url) if self.is_of_tenant && self.access.token_url.as_deref() != Some(&url) => {
                return Err(KeyFileError::OwnTokenService);
            }
            Some(url) if self.access.token_url.is_none() => url,
            _ => self.token_service(GOOGLE_TOKEN_URLS[0])?,
        };
        let pem = self.members.get("private_key").and_then(Value::as_str).unwrap_or_default();
        let encoded: String = pem.lines().map(str::trim).filter(|line| !line.starts_with("-----")).collect();
        let key = STANDARD.decode(encoded).ok().filter(|der| der.len() <= PRIVATE_KEY_BYTES_MAX);
        let key = key.and_then(|der| RsaKeyPair::from_pkcs8(&der).ok());
        let grant = Grant::ServiceAccount {
            key: key
                .ok_or(KeyFileError::Member("private_key", "an RSA key of 2048 to 4096 bits in PKCS #8"))?,
            key_id: self.optional("private_key_id")?,
            email: self.required("client_email")?,
            audience: written.unwrap_or_else(|| GOOGLE_TOKEN_URLS[0].to_owned()),
        };
        Ok(self.recipe(vec![Exchange { url, grant }]))
    }

    /// Reads the file of `gcloud iam workload-identity-pools create-cred-config`.
    fn external_account(&self) -> Result<Recipe, KeyFileError> {
        let source = CredentialSource(self.members.get("credential_source").unwrap_or(&Value::Null));
        let caller = source.caller_identity()?;
        let (token_file, mut exchanges) = if caller.is_some() {
            (None, source.aws_machine()?)
        } else if let Some(path) = source.0["file"].as_str() {
            (Some(TokenFile { path: path.into(), member: source.token_member()? }), Vec::new())
        } else {
            (None, vec![source.subject_token()?])
        };
        let written = self.optional("token_url")?;
        let grant = Grant::Federation {
            audience: self.required("audience")?,
            token_type: self.required("subject_token_type")?,
            caller,
        };
        let url = self.token_service(written.as_deref().unwrap_or(GOOGLE_STS_URL))?;
        exchanges.push(Exchange { url, grant });
        if let Some(url) = self.optional(IMPERSONATION_URL)? {
            let options = self.members.get("service_account_impersonation").unwrap_or(&Value::Null);
            let lifetime_s = match &options[LIFETIME] {
                Value::Null => Some(IMPERSONATION_LIFETIME_S),
                Value::String(text) => text.parse().ok(),
                number => number.as_u64(),
            };
            let lifetime_s = lifetime_s.ok_or(KeyFileError::Member(LIFETIME, "a number of seconds"))?;
            let grant = Grant::Impersonation { lifetime_s };
            exchanges.push(Exchange { url: secure_url(IMPERSONATION_URL, &url)?, grant });
        }
        Ok(Recipe { token_file, ..self.recipe(exchanges) })
    }

    fn google_machine(&self) -> Result<Recipe, KeyFileError> {
        self.permit_only("metadata_url")?;
        let url = self.metadata_url("/computeMetadata/v1/instance/service-accounts/default/token")?;
        Ok(self.recipe(vec![Exchange { url, grant: Grant::GoogleMachine }]))
    }

    fn aws(&self, kind: &str, region: &str) -> Result<Recipe, KeyFileError> {
        let domain = if region.starts_with("eusc-") { "amazonaws.eu" } else { "amazonaws.com" };
        let sts = self.token_service(&format!("https://sts.{region}.{domain}"))?;
        let mut recipe = self.recipe(Vec::new());
        match kind {
            "aws_keys" => {
                self.permit_only("access_key_id, secret_access_key, session_token, role_arn, external_id")?;
                recipe.keys = Some(AwsKeys {
                    access_key_id: self.required("access_key_id")?,
                    secret_access_key: self.required("secret_access_key")?,
                    session_token: self.optional("session_token")?,
                });
            }
            "aws_web_identity" => {
                self.permit_only("role_arn, token_file")?;
                let grant = Grant::WebIdentity { role: self.required("role_arn")? };
                recipe.token_file = Some(self.token_file()?);
                recipe.exchanges.push(Exchange { url: sts, grant });
                return Ok(recipe);
            }
            "aws_machine" => {
                self.permit_only("metadata_url, role_arn, external_id")?;
                let roles = self.metadata_url("/latest/meta-data/iam/security-credentials/")?;
                recipe.exchanges = vec![
                    Exchange {
                        url: self.metadata_url("/latest/api/token")?,
                        grant: Grant::AwsMachineSession,
                    },
                    Exchange { url: roles.clone(), grant: Grant::AwsMachineRole },
                    Exchange { url: roles, grant: Grant::AwsMachineKeys },
                ];
            }
            _ => {
                self.permit_only("metadata_url, token_file, role_arn, external_id")?;
                recipe.token_file =
                    self.members.contains_key("token_file").then(|| self.token_file()).transpose()?;
                recipe.exchanges.push(Exchange { url: self.metadata_url("")?, grant: Grant::AwsContainer });
            }
        }
        if let Some(role) = self.optional("role_arn")? {
            let grant =
                Grant::Role { role, external_id: self.optional("external_id")?, region: region.to_owned() };
            recipe.exchanges.push(Exchange { url: sts, grant });
        }
        Ok(recipe)
    }

    fn entra(&self, kind: &str) -> Result<Recipe, KeyFileError> {
        let (secret, token_file) = if kind == "entra_secret" {
            self.permit_only("tenant_id, client_id, client_secret, scope")?;
            (Some(self.required("client_secret")?), None)
        } else {
            self.permit_only("tenant_id, client_id, token_file, scope")?;
            (None, Some(self.token_file()?))
        };
        let directory = self.required("tenant_id")?;
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let invalid = KeyFileError::Member("tenant_id", "the id or domain of a directory");
        if !directory.split('.').all(is_label) {
            return Err(invalid);
        }
        let mut url = self.token_service(ENTRA_URL)?;
        let target = format!("{}/{directory}/oauth2/v2.0/token", url.target.path().trim_end_matches('/'));
        url.target = target.parse().map_err(|_| invalid)?;
        let grant =
            Grant::Entra { client_id: self.required("client_id")?, secret, scope: self.entra_scope()? };
        Ok(Recipe { token_file, ..self.recipe(vec![Exchange { url, grant }]) })
    }

    fn entra_machine(&self) -> Result<Recipe, KeyFileError> {
        self.permit_only("metadata_url, client_id, scope")?;
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("api-version", "2018-02-01");
        query.append_pair("resource", self.entra_scope()?.trim_end_matches("/.default"));
        if let Some(client_id) = self.optional("client_id")? {
            query.append_pair("client_id", &client_id);
        }
        let url = self.metadata_url(&format!("/metadata/identity/oauth2/token?{}", query.finish()))?;
        Ok(self.recipe(vec![Exchange { url, grant: Grant::EntraMachine }]))
    }

    fn entra_scope(&self) -> Result<String, KeyFileError> {
        Ok(self.optional("scope")?.unwrap_or_else(|| ENTRA_SCOPE.to_owned()))
    }

    fn recipe(&self, exchanges: Vec<Exchange>) -> Recipe {
        Recipe { keys: None, token_file: None, exchanges, authorities: self.access.authorities.clone() }
    }

    /// Returns the provider's `token_url`, or else `usual`.
    fn token_service(&self, usual: &str) -> Result<HttpUrl, KeyFileError> {
        self.access.token_url.as_deref().map_or_else(|| secure_url("token_url", usual), |url| Ok(url.clone()))
    }

    /// The address has no default, so that a node contacts only one that its operator has written.
    fn metadata_url(&self, below: &str) -> Result<HttpUrl, KeyFileError> {
        let base = self.members.get("metadata_url").and_then(Value::as_str).and_then(BaseUrl::parse);
        let url = base.and_then(|base| HttpUrl::parse(&format!("{base}{below}")));
        url.ok_or(KeyFileError::Member("metadata_url", "the URL of the machine's metadata service"))
    }

    fn token_file(&self) -> Result<TokenFile, KeyFileError> {
        let path = self.members.get("token_file").and_then(Value::as_str).map(PathBuf::from);
        let path = path.filter(|path| path.is_absolute());
        Ok(TokenFile {
            path: path.ok_or(KeyFileError::Member("token_file", "an absolute path"))?,
            member: None,
        })
    }

    /// A misspelled role must not leave a node with other rights than were meant.
    fn permit_only(&self, names: &'static str) -> Result<(), KeyFileError> {
        let is_known = |name: &String| name == "type" || names.split(", ").any(|known| known == name);
        if self.members.keys().all(is_known) { Ok(()) } else { Err(KeyFileError::UnknownMember(names)) }
    }

    fn required(&self, name: &'static str) -> Result<String, KeyFileError> {
        self.optional(name)?.ok_or(KeyFileError::Member(name, PLAIN_TEXT))
    }

    fn optional(&self, name: &'static str) -> Result<Option<String>, KeyFileError> {
        match self.members.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) if is_token(text) => Ok(Some(text.clone())),
            Some(_) => Err(KeyFileError::Member(name, PLAIN_TEXT)),
        }
    }
}

/// Where an external account gets the proof of its identity. No address has a default.
struct CredentialSource<'f>(&'f Value);

impl CredentialSource<'_> {
    /// Returns `None` unless the source is a machine of AWS.
    fn caller_identity(&self) -> Result<Option<CallerIdentity>, KeyFileError> {
        let environment = &self.0["environment_id"];
        if environment.is_null() {
            return Ok(None);
        }
        if environment.as_str() != Some("aws1") {
            return Err(KeyFileError::Member("environment_id", "`aws1`"));
        }
        let caller = self.0[VERIFICATION_URL].as_str().and_then(CallerIdentity::parse);
        caller.map(Some).ok_or(KeyFileError::Member(VERIFICATION_URL, "a URL with `https://`"))
    }

    fn aws_machine(&self) -> Result<Vec<Exchange>, KeyFileError> {
        let mut exchanges = Vec::new();
        if !self.0[AWS_SESSION_URL].is_null() {
            exchanges.push(Exchange { url: self.url(AWS_SESSION_URL)?, grant: Grant::AwsMachineSession });
        }
        exchanges.extend([
            Exchange { url: self.url("region_url")?, grant: Grant::AwsMachineZone },
            Exchange { url: self.url("url")?, grant: Grant::AwsMachineRole },
            Exchange { url: self.url("url")?, grant: Grant::AwsMachineKeys },
        ]);
        Ok(exchanges)
    }

    fn subject_token(&self) -> Result<Exchange, KeyFileError> {
        if self.0["url"].is_null() {
            return Err(KeyFileError::Member("credential_source", "one with a `file` or a `url`"));
        }
        let header = |(name, value): (&String, &Value)| {
            let value = value.as_str()?;
            let is_valid = name.parse::<HeaderName>().is_ok() && HeaderValue::from_str(value).is_ok();
            is_valid.then(|| (name.clone(), value.to_owned()))
        };
        let headers = match &self.0["headers"] {
            Value::Null => Some(Vec::new()),
            written => written.as_object().and_then(|headers| headers.iter().map(header).collect()),
        };
        let headers = headers.ok_or(KeyFileError::Member("headers", "an object of HTTP headers"))?;
        Ok(Exchange {
            url: self.url("url")?,
            grant: Grant::SubjectToken { headers, member: self.token_member()? },
        })
    }

    /// Returns the member with the token; `None` if the whole text is the token.
    fn token_member(&self) -> Result<Option<String>, KeyFileError> {
        let format = &self.0["format"];
        match (format["type"].as_str(), format["subject_token_field_name"].as_str()) {
            (Some("text"), _) | (None, None) => Ok(None),
            (Some("json") | None, Some(member)) => Ok(Some(member.to_owned())),
            _ => Err(KeyFileError::Member("format", "`text`, or `json` with a `subject_token_field_name`")),
        }
    }

    fn url(&self, name: &'static str) -> Result<HttpUrl, KeyFileError> {
        let url = self.0[name].as_str().and_then(HttpUrl::parse);
        url.ok_or(KeyFileError::Member(name, "a URL in `credential_source`"))
    }
}

fn secure_url(member: &'static str, written: &str) -> Result<HttpUrl, KeyFileError> {
    let url = IssuerUrl::parse(written).ok_or(KeyFileError::Member(member, "a URL with `https://`"))?;
    Ok(HttpUrl::clone(&url))
}

/// The types that use nothing but the file.
const SELF_CONTAINED: [&str; 3] = ["service_account", "aws_keys", "entra_secret"];
const PLAIN_TEXT: &str = "a string of ASCII without spaces";
/// The second is in older files.
const GOOGLE_TOKEN_URLS: [&str; 2] =
    ["https://oauth2.googleapis.com/token", "https://accounts.google.com/o/oauth2/token"];
const GOOGLE_STS_URL: &str = "https://sts.googleapis.com/v1/token";
const IMPERSONATION_URL: &str = "service_account_impersonation_url";
const LIFETIME: &str = "token_lifetime_seconds";
const IMPERSONATION_LIFETIME_S: u64 = 3_600;
const VERIFICATION_URL: &str = "regional_cred_verification_url";
const AWS_SESSION_URL: &str = "imdsv2_session_token_url";
const ENTRA_URL: &str = "https://login.microsoftonline.com";
const ENTRA_SCOPE: &str = "https://cognitiveservices.azure.com/.default";
/// Enough for 4096 bits. Longer keys would take a share of the CPU that one tenant is not due.
const PRIVATE_KEY_BYTES_MAX: usize = 2_500;
