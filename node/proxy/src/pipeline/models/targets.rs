//! Tries the permitted targets of a request in turn, until one begins to answer.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_models::{Rest, RestCause, RestId};
use graticule_node_models_core::{ApiError, ModelRequest, ProviderRequest, Target};
use graticule_node_policy::policy::{Provider, Tenant};
use graticule_node_routing::providers::{PermittedTarget, ProviderRules};
use http::{HeaderValue, StatusCode};
use tokio::time::Instant;

use super::bill::{Attempt, Bill};
use super::call::{Answer, Call, CallError};
use super::json_work::JsonWork;
use super::stop::Stop;
use super::stream::EventStream;
use super::whole::WholeAnswer;
use crate::body::RequestBody;
use crate::gateway::RequestRecord;
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::regional::RegionalScope;
use crate::pipeline::responses;
use crate::response_body::ResponseBody;

pub(super) struct Targets<'a> {
    pub(super) scope: RegionalScope<'a>,
    pub(super) tenant: &'a Tenant,
    pub(super) record: &'a RequestRecord,
    pub(super) head: &'a UpstreamRequest,
    /// The normalized path.
    pub(super) path: &'a str,
    pub(super) request: &'a Arc<ModelRequest<'static>>,
    pub(super) output_tokens_max: Option<u64>,
    pub(super) work: JsonWork,
}

/// Why the targets so far have not answered. The client gets the first of these that applies.
#[derive(Default)]
struct Misses {
    /// The last failure of a provider that has received the prompt.
    failure: Option<Stop>,
    /// The rest that ends first.
    rest: Option<Rest>,
    /// Whether this node lacks a key or a connection, which another one may have.
    is_unreachable: bool,
    /// What the format of a target cannot express.
    unsupported: Option<ApiError>,
}

impl Targets<'_> {
    pub(super) async fn try_in_turn(
        &self,
        mut permitted: Vec<PermittedTarget<'_>>,
        mut bill: Bill,
    ) -> Result<Response<ResponseBody>, Stop> {
        let mut misses = Misses::default();
        permitted.sort_by_key(|permitted| self.is_silent(*permitted));
        for permitted in permitted {
            match self.try_one(permitted, &mut bill, &mut misses).await {
                Ok(Some(answer)) => return Ok(self.response(permitted, answer, bill)),
                Ok(None) => {}
                // An earlier target may have had the prompt, which this failure would deny.
                Err(Stop::Failed(failure)) if failure.is_unprocessed() => {
                    return Err(misses.failure.unwrap_or(Stop::Failed(failure)));
                }
                Err(stop) => return Err(stop),
            }
        }
        let resting = misses.rest.map(|Rest { until, cause }| {
            let error = if cause == RestCause::RateLimited {
                ApiError::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "rate_limit_exceeded",
                    "The providers of this model are at their rate limits.",
                )
            } else {
                ApiError::from_reason(Reason::ProviderUnavailable)
            };
            Stop::Resting(error, until.since(self.scope.gateway.world.clock.now()))
        });
        let unreachable = misses.is_unreachable.then(|| Reason::ProviderUnavailable.into());
        let stop = misses.failure.or(resting).or(unreachable).or(misses.unsupported.map(Stop::from));
        Err(stop.unwrap_or_else(|| Reason::PolicySkew.into()))
    }

    /// Returns `None` if the next target is to be tried.
    async fn try_one(
        &self,
        permitted: PermittedTarget<'_>,
        bill: &mut Bill,
        misses: &mut Misses,
    ) -> Result<Option<Answer>, Stop> {
        let PermittedTarget { target, provider, .. } = permitted;
        let clock = &self.scope.gateway.world.clock;
        let state = &self.scope.gateway.shared.models;
        let found = state.keys.get(&self.tenant.id, provider);
        let key = found.as_ref().ok().and_then(Option::as_ref);
        let key_text = key.map(HeaderValue::to_str).and_then(Result::ok).unwrap_or_default();

        let unix_time = clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        let translated = self.translate(permitted, key_text, unix_time).await?;
        if !self.is_still_permitted(permitted) {
            return Ok(None);
        }
        let ProviderRequest { path, body, reader } = match translated {
            Ok(translated) => translated,
            Err(error) => {
                misses.unsupported.get_or_insert(error);
                return Ok(None);
            }
        };
        let rest_id = RestId::of(permitted, key);
        if let Some(rest) = state
            .rests
            .get(rest_id, &self.tenant.id, clock.now())
            .filter(|rest| rest.cause != RestCause::Silent)
        {
            misses.rest = misses.rest.into_iter().chain([rest]).min_by_key(|rest| rest.until);
            return Ok(None);
        }
        let meter = state.meters.get(&self.tenant.id, target);
        meter.count_request();
        if found.is_err() {
            meter.count_failure("this node has no key", clock.now());
            misses.is_unreachable = true;
            return Ok(None);
        }

        self.record.slot().add_terms(|terms| terms.providers = vec![provider.name.clone()]);
        let body = RequestBody::whole(body.into(), false);
        let prices = provider.prices.get(&*target.model).copied();
        let attempt = bill.attempt.insert(Attempt {
            target: target.clone(),
            prices,
            meter: Arc::clone(&meter),
            upload: body.traffic().cloned(),
            reader,
        });
        let call = Call {
            scope: self.scope,
            last_attempt: self.record.last_attempt(),
            provider,
            key: key_text,
            client_headers: &self.head.headers,
            unix_time,
            work: &self.work,
        };
        let started = Instant::now();
        let error = match call
            .send(path, &body, &mut attempt.reader, self.scope.gateway.buffers.share(&self.tenant.id))
            .await
        {
            Ok(answer) => {
                meter.count_answer();
                return Ok(Some(answer));
            }
            Err(error) => error,
        };
        bill.abandon(matches!(error, CallError::InBody(_) | CallError::NoMemory));
        let cause = error.to_string();
        if !error.is_fault_of_client() && meter.count_failure(&cause, clock.now()) {
            tracing::warn!(tenant = %self.tenant.id, %target, cause, "requests to a model fail");
        }
        if !error.fails_over() {
            return Err(error.into());
        }
        if let Some((cause, duration)) = rest_after(&error, started.elapsed()) {
            let until = clock.now() + duration;
            state.rests.begin(rest_id, &self.tenant.id, Rest { until, cause }, clock.now());
            meter.count_rest(until);
        }
        match error {
            CallError::NoResponse(failure) if failure.is_unprocessed() => misses.is_unreachable = true,
            error => misses.failure = Some(error.into()),
        }
        Ok(None)
    }

    /// Returns the request in the format of a target, or what that cannot express.
    async fn translate(
        &self,
        permitted: PermittedTarget<'_>,
        key: &str,
        unix_time: Duration,
    ) -> Result<Result<ProviderRequest, ApiError>, Reason> {
        let Provider { api, legacy_chat, .. } = *permitted.provider;
        let model = permitted.target.model.clone();
        let key = key.to_owned();
        let output_tokens_max = self.output_tokens_max;
        let request = Arc::clone(self.request);
        let job = move || {
            request.for_target(
                &Target { api, model: &model, output_tokens_max, key: &key, legacy_chat },
                unix_time,
            )
        };
        self.work.run(self.request.body_bytes(), job).await
    }

    fn is_silent(&self, permitted: PermittedTarget<'_>) -> bool {
        let gateway = self.scope.gateway;
        let key = gateway.shared.models.keys.get(&self.tenant.id, permitted.provider).ok().flatten();
        let rest = gateway.shared.models.rests.get(
            RestId::of(permitted, key.as_ref()),
            &self.tenant.id,
            gateway.world.clock.now(),
        );
        rest.is_some_and(|rest| rest.cause == RestCause::Silent)
    }

    /// The upload, earlier attempts and the translation can take minutes, in which the rules may have become stricter.
    fn is_still_permitted(&self, permitted: PermittedTarget<'_>) -> bool {
        let newest = self.scope.gateway.snapshot();
        let policy = &newest.policy;
        Arc::ptr_eq(policy, &self.scope.snapshot.policy)
            || policy
                .tenant_in_life(&self.tenant.id, &self.tenant.life)
                .and_then(|index| policy.tenant(index))
                .is_some_and(|tenant| {
                    let rules =
                        ProviderRules::of(&policy.fleet, tenant, self.path, self.record.client_country());
                    rules.check(permitted.target).is_ok_and(|now| now.provider.tag == permitted.provider.tag)
                })
    }

    /// Has no header of the provider, because those describe the platform's account.
    fn response(&self, permitted: PermittedTarget<'_>, answer: Answer, bill: Bill) -> Response<ResponseBody> {
        let mut headers: Headers =
            [("content-type", answer.content_type), ("cache-control", "no-store")].into_iter().collect();
        if self.tenant.expose_region {
            headers.append("x-graticule-target", permitted.target.to_string());
        }
        responses::mark_provider(&mut headers, &permitted.provider.name);
        bill.add_budget_headers(&mut headers);
        let body = if self.request.is_stream() {
            ResponseBody::boxed(EventStream::new(
                answer,
                bill,
                self.work.clone(),
                Arc::clone(&self.scope.gateway.world.clock),
            ))
        } else {
            ResponseBody::boxed(WholeAnswer::new(answer))
        };
        Response::from_parts(StatusCode::OK, headers, body)
    }
}

/// Returns why and how long a target is avoided after an attempt that has taken `elapsed`.
fn rest_after(error: &CallError, elapsed: Duration) -> Option<(RestCause, Duration)> {
    match error {
        CallError::Status { status: StatusCode::TOO_MANY_REQUESTS, retry_after, .. } => {
            Some((RestCause::RateLimited, (*retry_after)?))
        }
        CallError::Status { retry_after, .. } => Some((RestCause::Unavailable, (*retry_after)?)),
        CallError::NoResponse(failure) if failure.is_unprocessed() && elapsed >= SILENCE_MIN => {
            Some((RestCause::Silent, SILENT_REST))
        }
        CallError::NoResponse(_) | CallError::InBody(_) | CallError::NoMemory => None,
    }
}

/// A connection that fails sooner costs the next request little.
const SILENCE_MIN: Duration = Duration::from_secs(2);
const SILENT_REST: Duration = Duration::from_secs(30);
