//! Reads the path, query, headers and body of a call, and checks that its caller may make it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::ownership::parse_domain;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, header};
use axum::response::Response;
use graticule_node_api::UnconfirmedNode;
use graticule_node_api::tenants::{Parameter, TenantRoute};
use graticule_node_config::config::AdminRole;
use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{Object, PATH_PREFIX, Precondition, Target, entity_tag, parse_object};
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::{ConsumerName, HostPattern, TenantId, TopUp};
use graticule_node_reader::source::Source;
use graticule_node_usage_core::is_month;
use serde_json::Value;
use tokio::time::timeout;

use crate::caller::Caller;
use crate::refusal::{Refusal, field_error};
use crate::upload::Upload;
use crate::{TenantApiState, requirement};

/// A call that its caller may make, without its body.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) route: TenantRoute,
    pub(super) caller: Caller,
    /// `None` for the list of tenants.
    tenant: Option<TenantId>,
    pub(super) target: Target,
    /// The values of all parameters of the path.
    pub(super) path_values: String,
    /// The number of the change in the path.
    pub(super) change: Option<u64>,
    /// The name of the quota in the path.
    pub(super) budget: Option<String>,
    pub(super) options: Options,
    pub(super) precondition: Precondition,
    /// A hash of `Idempotency-Key` and of the name of the token, if a change has that header.
    pub(super) idempotency_key: Option<[u8; 16]>,
    /// A random number, if the call has a precondition.
    pub(super) nonce: Option<u64>,
    /// Names the life of the tenant if the call creates it with an id that may have been used before.
    pub(super) life_number: u64,
    /// Random bytes for the TXT values of the hosts that it adds.
    pub(super) seed: [u8; 16],
    /// The time of the fleet when it has arrived, in seconds since 1970.
    pub(super) now_s: u64,
    /// The description in its body, once that has been read.
    pub(super) upload: Option<Arc<Upload>>,
    /// Whether a form of the portal has caused it.
    pub(super) is_of_portal: bool,
}

/// The parameters of a query.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent parameters")]
pub(super) struct Options {
    pub(super) after: Option<String>,
    pub(super) limit: Option<usize>,
    pub(super) plan: Option<String>,
    pub(super) owner: Option<String>,
    /// A key and its value.
    pub(super) metadata: Option<(String, String)>,
    pub(super) consumer: Option<String>,
    pub(super) month: Option<String>,
    pub(super) api_name: Option<String>,
    pub(super) operation: Option<String>,
    /// The first digit of a status.
    pub(super) status_class: Option<u8>,
    pub(super) request_id: Option<String>,
    pub(super) cursor: Option<String>,
    pub(super) check: Option<bool>,
    /// The keys that it sets for an API. `null` removes one.
    pub(super) api: Object,
    pub(super) dry_run: bool,
    pub(super) wait: bool,
    pub(super) now: bool,
    pub(super) adopt: bool,
    pub(super) force: bool,
    /// Implies `wait`.
    pub(super) require_all: bool,
}

pub(super) fn random<const BYTES: usize>() -> Result<[u8; BYTES], Refusal> {
    let mut random = [0; BYTES];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| no_randomness())?;
    Ok(random)
}

pub(super) fn no_randomness() -> Refusal {
    Refusal::new(ProblemKind::NoRandomness, "cannot get random numbers")
}

impl Call {
    pub(super) async fn read(
        route: TenantRoute,
        caller: Caller,
        head: &mut Parts,
        now_s: u64,
    ) -> Result<Self, Refusal> {
        let names = Path::<BTreeMap<String, String>>::from_request_parts(head, &()).await;
        let Path(names) = names.map_err(|_| Refusal::parameter("path", "expected UTF-8"))?;
        let tenant = names.get("id").map(|id| id.parse::<TenantId>()).transpose();
        let tenant = tenant.map_err(|error| Refusal::parameter("id", error))?;
        // Before everything else, so that the response reveals nothing about other tenants.
        if let Some(tenant) = tenant.as_ref().filter(|tenant| !caller.may_access(tenant)) {
            let detail = format!("this token is limited to other tenants than `{tenant}`");
            return Err(Refusal::new(ProblemKind::OtherTenant, detail));
        }
        let valid = |parameter| names.get(parameter).map(|value| name(parameter, value)).transpose();
        let target = match (valid("consumer")?, valid("key")?) {
            (Some(consumer), Some(name)) => Target::Key { consumer, name },
            (Some(consumer), None) => Target::Consumer(consumer),
            (None, _) => match tenant.as_ref().zip(names.get("host")) {
                Some((id, typed)) => Target::Domain { id: id.to_string(), host: host(route, typed)? },
                None => match valid("api")? {
                    Some(name) => Target::Api(name),
                    None => names.get("top_up").map_or(Ok(Target::Tenant), |id| top_up(id))?,
                },
            },
        };
        let change = names.get("change").map(|change| change.parse()).transpose();
        let change = change.map_err(|_| Refusal::parameter("change", "expected the number of a change"))?;
        let budget = valid("budget")?;
        let options = Options::read(route, head)?;
        if options.adopt && caller.role != AdminRole::Operator {
            return Err(Refusal::new(ProblemKind::InsufficientRole, "`adopt` needs an operator's token"));
        }
        let precondition = Precondition {
            if_match: list(head, &header::IF_MATCH),
            if_none_match: list(head, &header::IF_NONE_MATCH),
        };
        let is_change = route.method() != Method::GET && !options.dry_run;
        let idempotency_key = if is_change { idempotency_key(head, &caller)? } else { None };
        let nonce =
            (precondition != Precondition::default()).then(random).transpose()?.map(u64::from_le_bytes);
        let life_number = u64::from_le_bytes(random()?);
        let seed = random()?;
        Ok(Self {
            route,
            caller,
            tenant,
            target,
            path_values: names.into_values().collect::<Vec<_>>().join("/"),
            change,
            budget,
            options,
            precondition,
            idempotency_key,
            nonce,
            life_number,
            seed,
            now_s,
            upload: None,
            is_of_portal: false,
        })
    }

    /// Returns the call with which the portal changes this version of a tenant. It acts for the tenant, whoever owns it.
    pub(super) fn of_portal(
        tenant: TenantId,
        target: Target,
        version: u64,
        now_s: u64,
    ) -> Result<Self, Refusal> {
        Ok(Self {
            route: TenantRoute::PatchConsumer,
            caller: Caller {
                name: None,
                has_local_token: false,
                role: AdminRole::Operator,
                tenants: Some(vec![tenant.clone()]),
                owner: None,
            },
            tenant: Some(tenant),
            target,
            path_values: String::new(),
            change: None,
            budget: None,
            options: Options { wait: true, ..Options::default() },
            precondition: Precondition { if_match: Some(entity_tag(version)), if_none_match: None },
            idempotency_key: None,
            nonce: Some(u64::from_le_bytes(random()?)),
            life_number: 0,
            seed: random()?,
            now_s,
            upload: None,
            is_of_portal: true,
        })
    }

    /// Returns the tenant in the path.
    pub(super) fn tenant(&self) -> Result<&TenantId, Refusal> {
        self.tenant.as_ref().ok_or_else(|| Refusal::parameter("id", "expected the id of a tenant"))
    }
}

impl Options {
    /// Refuses unknown parameters, because a misspelled `dry_run` must not publish anything.
    fn read(route: TenantRoute, head: &Parts) -> Result<Self, Refusal> {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(&head.uri);
        let Query(pairs) = pairs.map_err(|_| Refusal::parameter("query", "it cannot be read"))?;
        let mut options = Self::default();
        for (at, (key, value)) in pairs.iter().enumerate() {
            if pairs[..at].iter().any(|(earlier, _)| earlier == key) {
                return Err(Refusal::parameter(key, "expected it only once"));
            }
            if route.force_flag() == Some(key.as_str()) {
                options.force = flag(key, value)?;
                continue;
            }
            let Some(parameter) = route.query().iter().find(|known| known.name() == key) else {
                let known: Vec<_> =
                    route.query().iter().map(|known| known.name()).chain(route.force_flag()).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(Refusal::parameter(key, format!("unknown parameter; this call has {known}")));
            };
            match parameter {
                Parameter::After => options.after = Some(name(key, value)?),
                Parameter::Plan => options.plan = Some(name(key, value)?),
                Parameter::Owner => options.owner = Some(name(key, value)?),
                Parameter::Metadata => {
                    let pair =
                        value.split_once('=').ok_or_else(|| Refusal::parameter(key, "expected KEY=VALUE"))?;
                    options.metadata = Some((pair.0.to_owned(), pair.1.to_owned()));
                }
                Parameter::Consumer => options.consumer = Some(name(key, value)?),
                Parameter::Limit => options.limit = Some(limit(key, value)?),
                Parameter::Month => options.month = Some(month(key, value)?),
                Parameter::Api => options.api_name = Some(name(key, value)?),
                Parameter::Operation => options.operation = Some(value.clone()),
                Parameter::Status => options.status_class = Some(status_class(key, value)?),
                Parameter::RequestId => options.request_id = Some(value.clone()),
                Parameter::Cursor => options.cursor = Some(value.clone()),
                Parameter::Check => options.check = Some(flag(key, value)?),
                Parameter::Prefix | Parameter::Validate | Parameter::State | Parameter::Scope => {
                    let name = if *parameter == Parameter::Prefix { PATH_PREFIX } else { parameter.name() };
                    options.api.insert(name.to_owned(), api_setting(*parameter, value)?);
                }
                Parameter::DryRun => options.dry_run = flag(key, value)?,
                Parameter::Wait => options.wait = flag(key, value)?,
                Parameter::Now => options.now = flag(key, value)?,
                Parameter::Adopt => options.adopt = flag(key, value)?,
                Parameter::RequireAll => options.require_all = flag(key, value)?,
            }
        }
        options.wait |= options.require_all;
        Ok(options)
    }

    /// Returns the response to a change, or an error in its place if `require_all` is not met.
    pub(super) async fn conclude(
        &self,
        unconfirmed: Option<Vec<UnconfirmedNode>>,
        response: Response,
    ) -> Response {
        match unconfirmed {
            Some(unconfirmed) if self.require_all => requirement::require_all(unconfirmed, response).await,
            _ => response,
        }
    }
}

/// Reads the body as a JSON object. `default` stands for an empty body.
pub(super) async fn body(
    state: &TenantApiState,
    body: Body,
    default: &'static [u8],
) -> Result<Object, Refusal> {
    let bytes = bytes(body).await?;
    let parsed = state.background.run(move || parse_object(if bytes.is_empty() { default } else { &bytes }));
    let bad = |error| Refusal::new(ProblemKind::BadBody, "").with_errors(vec![field_error(error)]);
    parsed.await?.map_err(bad)
}

pub(super) async fn bytes(body: Body) -> Result<Bytes, Refusal> {
    let late = format!("the body has not arrived within {} s", BODY_TIMEOUT.as_secs());
    let large = format!("expected a complete body of at most {} bytes", Source::BYTES_MAX);
    timeout(BODY_TIMEOUT, axum::body::to_bytes(body, Source::BYTES_MAX))
        .await
        .map_err(|_| Refusal::new(ProblemKind::SlowBody, late))?
        .map_err(|_| Refusal::new(ProblemKind::LargeBody, large))
}

fn idempotency_key(head: &Parts, caller: &Caller) -> Result<Option<[u8; 16]>, Refusal> {
    let Some(written) = list(head, &HeaderName::from_static("idempotency-key")) else { return Ok(None) };
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&written.len()) {
        let expected = format!("expected 1 to {IDEMPOTENCY_KEY_BYTES_MAX} characters");
        return Err(Refusal::parameter("Idempotency-Key", expected));
    }
    // The standard has a quoted string, and most clients send a plain one.
    let key = written.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(&written);
    let token = caller.name.as_deref().unwrap_or_default();
    Ok(Some(short_hash(&Canonical::of("idempotency-key").text(token).text(key))))
}

pub(super) fn short_hash(canonical: &Canonical) -> [u8; 16] {
    canonical.digest().0.first_chunk().copied().unwrap_or_default()
}

/// Returns whether a text can be the name of a consumer, a key or a plan.
pub(super) fn is_name(text: &str) -> bool {
    text.parse::<ConsumerName>().is_ok()
}

fn name(parameter: &str, value: &str) -> Result<String, Refusal> {
    is_name(value).then(|| value.to_owned()).ok_or_else(|| Refusal::parameter(parameter, EXPECTED_NAME))
}

fn status_class(parameter: &str, value: &str) -> Result<u8, Refusal> {
    match value.as_bytes() {
        [digit @ b'1'..=b'5', b'x', b'x'] => Ok(digit - b'0'),
        _ => Err(Refusal::parameter(parameter, "expected a class of statuses, from `1xx` to `5xx`")),
    }
}

fn api_setting(parameter: Parameter, value: &str) -> Result<Value, Refusal> {
    let (is_valid, expected) = match parameter {
        Parameter::Scope if value.is_empty() => return Ok(Value::Null),
        Parameter::Prefix => (value.starts_with('/'), "expected a path such as `/v2`"),
        Parameter::Validate => {
            (matches!(value, "off" | "detect" | "block"), "expected `off`, `detect` or `block`")
        }
        Parameter::State if value == "deprecated" => (
            false,
            "expected `draft` or `published`; `graticule tenant deprecate` deprecates the API's route",
        ),
        Parameter::State => (matches!(value, "draft" | "published"), "expected `draft` or `published`"),
        _ => (!value.contains(char::is_whitespace), "expected one scope without spaces"),
    };
    if is_valid { Ok(value.into()) } else { Err(Refusal::parameter(parameter.name(), expected)) }
}

fn top_up(id: &str) -> Result<Target, Refusal> {
    TopUp::is_id(id)
        .then(|| Target::TopUp(id.to_owned()))
        .ok_or_else(|| Refusal::parameter("top_up", TopUp::EXPECTED_ID))
}

/// A match can have hosts that are no domains, such as addresses. They can be read and removed, but not added.
fn host(route: TenantRoute, typed: &str) -> Result<HostPattern, Refusal> {
    parse_domain(typed).or_else(|error| match typed.parse() {
        Ok(host) if route != TenantRoute::PutDomain => Ok(host),
        _ => Err(Refusal::parameter("host", error)),
    })
}

fn month(parameter: &str, value: &str) -> Result<String, Refusal> {
    let expected = "expected a year and a month such as `2026-12`";
    is_month(value).then(|| value.to_owned()).ok_or_else(|| Refusal::parameter(parameter, expected))
}

fn limit(parameter: &str, value: &str) -> Result<usize, Refusal> {
    let limit = value.parse().ok().filter(|limit| (1..=Parameter::LIMIT_MAX).contains(limit));
    limit.ok_or_else(|| Refusal::parameter(parameter, format!("expected 1 to {}", Parameter::LIMIT_MAX)))
}

fn flag(parameter: &str, value: &str) -> Result<bool, Refusal> {
    match value.to_ascii_lowercase().as_str() {
        "" | "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(Refusal::parameter(parameter, "expected `true`, `false` or no value")),
    }
}

/// Returns all values of a header as one list.
fn list(head: &Parts, name: &HeaderName) -> Option<String> {
    let values = head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let values: Vec<_> = values.collect();
    (!values.is_empty()).then(|| values.join(","))
}

pub(super) const EXPECTED_NAME: &str = "expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`";

const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
