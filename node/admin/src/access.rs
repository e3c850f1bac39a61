//! Authorizes callers of the admin API by token and role, and limits the rate of all calls together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use graticule_gossip_core::View;
use graticule_node_api::node_token::FILE_HEADER;
use graticule_node_api::{List, Problem, Route, Session};
use graticule_node_atomics::Moment;
use graticule_node_config::config::{AdminRole, AdminToken};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::tokens::{AdminTokens, bearer, insufficient_role};
use graticule_node_http::headers::gateway_mark;
use graticule_node_tenant_api::caller::Caller;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problems::{AdminError, unknown_path};
use super::{AdminState, NodeToken, host};

/// The access rules and rate limit of the admin API.
#[derive(derive_more::Debug)]
pub struct ApiAccess {
    pub(super) tokens: AdminTokens,
    /// Takes the place of `tokens` while there are none, unless `admin.open` is set.
    pub(super) node_token: Option<NodeToken>,
    /// Whether the warning about calls through a gateway node has been logged.
    has_warned_of_gateway: AtomicBool,
    /// The limit of all calls outside of the tenant API.
    calls: CallRate,
    /// The limits in the tenant API by the digest of a token, or under `None` for all callers if there are no tokens.
    #[debug(skip)]
    tenant_limits: Mutex<BTreeMap<Option<[u8; 32]>, Arc<TokenLimits>>>,
    /// The calls of the tenant API that are in progress. They can wait long, and must leave connections for others.
    tenant_calls: Arc<Semaphore>,
}

#[derive(Debug)]
struct TokenLimits {
    rate: CallRate,
    in_progress: Arc<Semaphore>,
}

/// The number of calls that are currently permitted, and the time of the last call. Only callers of this API contend
/// for the lock.
#[derive(Debug)]
struct CallRate(Mutex<(f64, Moment)>);

/// Counts a call of the tenant API as in progress until it is dropped.
pub(super) type Admission = [OwnedSemaphorePermit; 2];

impl ApiAccess {
    /// Requires callers to have one of `tokens`, or else `node_token`. Without both, every caller is accepted.
    pub fn new(tokens: Vec<AdminToken>, node_token: Option<NodeToken>) -> Self {
        Self {
            tenant_limits: Mutex::default(),
            tenant_calls: Arc::new(Semaphore::new(TENANT_CALLS_MAX)),
            tokens: AdminTokens::new(tokens),
            node_token,
            has_warned_of_gateway: AtomicBool::new(false),
            calls: CallRate::new(),
        }
    }

    /// Returns whether the node has `[[admin.tokens]]` at present.
    pub fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Replaces the tokens. Those that stay keep the state of their limits.
    pub(super) fn replace_tokens(&self, tokens: &[AdminToken]) {
        self.tenant_limits
            .lock()
            .retain(|digest, _| tokens.iter().any(|token| Some(token.sha256) == *digest));
        self.tokens.replace(tokens.to_vec());
    }

    /// Refuses a call that a gateway node has sent or forwarded, because tenants decide where those go. Logs
    /// only the first one, because any client can repeat it.
    fn check_not_through_gateway(&self, headers: &HeaderMap) -> Result<(), Problem> {
        if !gateway_mark::is_in(headers) {
            return Ok(());
        }
        if !self.has_warned_of_gateway.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                host = headers.get(header::HOST).and_then(|host| host.to_str().ok()),
                "refused an admin call that came through a gateway node; remove this address from the tenant's \
                 document that names it"
            );
        }
        let detail = "the admin API accepts no requests that came through a gateway node; call it directly";
        Err(ProblemKind::ThroughGateway.with(detail))
    }

    /// Authorizes a call at a node without `[[admin.tokens]]`. `view` has the members of the mesh.
    fn check_without_tokens(
        &self,
        request: &Request,
        route: Option<Route>,
        view: &View,
    ) -> Result<(), Problem> {
        match &self.node_token {
            Some(own) if route != Some(Route::Metrics) || !own.listen.ip().to_canonical().is_loopback() => {
                own.check(bearer(request.headers()))?;
            }
            _ => host::check(request.uri(), request.headers())?,
        }
        if request.method().is_safe() { Ok(()) } else { check_change(route, view) }
    }

    fn limits_of(&self, token: Option<&AdminToken>) -> Arc<TokenLimits> {
        let new =
            || TokenLimits { rate: CallRate::new(), in_progress: Arc::new(Semaphore::new(TOKEN_CALLS_MAX)) };
        let mut limits = self.tenant_limits.lock();
        Arc::clone(limits.entry(token.map(|token| token.sha256)).or_insert_with(|| Arc::new(new())))
    }

    /// Authorizes a call outside of the tenant API, and counts it for its limit.
    fn admit(&self, request: &Request, now: Moment) -> Result<(), Problem> {
        let route = Route::of(request.uri().path());
        if route.is_some_and(Route::is_open) {
            return Ok(());
        }
        let token = bearer(request.headers());
        let is_post = request.method() == Method::POST;
        let purger = self.tokens.purger(token);
        let role = if route == Some(Route::Purge) && purger.is_some() {
            // The handler checks the tenant, which is in the body.
            AdminRole::Purger
        } else if is_post {
            AdminRole::Operator
        } else {
            AdminRole::Viewer
        };
        self.tokens.check(token, role)?;
        match purger.as_deref() {
            // Purgers have limits of their own, because tenants hold such tokens.
            Some(purger) => self.limits_of(Some(purger)).rate.admit(now)?,
            None => self.calls.admit(now)?,
        }
        // With another method, a change reaches no handler.
        if is_post && let Some(change) = route.filter(|route| route.is_change()) {
            check_not_from_browser(request.headers())?;
            check_parameters(change, request.uri().query().unwrap_or_default())?;
        }
        Ok(())
    }

    /// Authorizes a call of the tenant API, and counts it for the limits of its token.
    pub(super) fn admit_to_tenants(&self, head: &Parts, now: Moment) -> Result<(Caller, Admission), Problem> {
        let known = self.has_tokens().then(|| self.tokens.authenticate(bearer(&head.headers))).transpose()?;
        let token = known.as_deref();
        if let Some(purger) = token.filter(|token| token.role == AdminRole::Purger) {
            return Err(insufficient_role(purger, AdminRole::Tenants));
        }
        if !head.method.is_safe() {
            if let Some(viewer) = token.filter(|token| token.role == AdminRole::Viewer) {
                return Err(insufficient_role(viewer, AdminRole::Operator));
            }
            check_not_from_browser(&head.headers)?;
        }
        let limits = self.limits_of(token);
        limits.rate.admit(now)?;
        let acquire = |calls: &Arc<Semaphore>| Arc::clone(calls).try_acquire_owned();
        let (Ok(own), Ok(shared)) = (acquire(&limits.in_progress), acquire(&self.tenant_calls)) else {
            let detail = format!(
                "this node has at most {TOKEN_CALLS_MAX} calls of a token in progress, and {TENANT_CALLS_MAX} of all; \
                 send fewer at a time"
            );
            return Err(ProblemKind::TooManyCalls.with(detail));
        };
        let caller = Caller {
            name: token.map(|token| token.name.clone()),
            // `screen` has checked and removed it.
            has_local_token: token.is_none() && self.node_token.is_some(),
            role: token.map_or(AdminRole::Operator, |token| token.role),
            tenants: token.and_then(|token| token.tenants.clone()),
            owner: token.and_then(|token| token.owner.clone()),
        };
        Ok((caller, [own, shared]))
    }

    /// Returns the name and role of a token. If the API has no tokens, every caller is an operator.
    pub(super) fn session(&self, token: Option<&str>) -> Session {
        let known = token.and_then(|token| self.tokens.known(token));
        let role = known.as_ref().map_or(AdminRole::Operator, |known| known.role);
        Session {
            name: known.map(|known| known.name.clone()),
            role: role.into_str().to_owned(),
            lists: List::ALL.map(|list| list.name().to_owned()).into(),
        }
    }
}

impl CallRate {
    fn new() -> Self {
        Self(Mutex::new((CALLS_BURST, Moment::default())))
    }

    /// Counts one call. Fails if the rate limit is exceeded.
    fn admit(&self, now: Moment) -> Result<(), Problem> {
        // The lock guards two numbers, which are valid even if its holder has panicked.
        let mut calls = self.0.lock();
        let (left, since) = *calls;
        let left = (left + now.since(since).as_secs_f64() * CALLS_PER_SECOND_MAX).min(CALLS_BURST);
        *calls = ((left - 1.0).max(0.0), now);
        if left < 1.0 {
            let detail = format!("this node accepts {CALLS_PER_SECOND_MAX} calls per second; send fewer");
            return Err(ProblemKind::TooManyCalls.with(detail));
        }
        Ok(())
    }
}

/// Middleware for all routes. None is served through a gateway node. At a node without `[[admin.tokens]]`, it decides
/// alone, and every call that passes is an operator's.
pub(super) async fn screen(
    State(state): State<Arc<AdminState>>,
    mut request: Request,
    next: Next,
) -> Response {
    let access = &state.access;
    if let Err(problem) = access.check_not_through_gateway(request.headers()) {
        return refusal(problem);
    }
    if access.has_tokens() {
        return next.run(request).await;
    }
    let route = Route::of(request.uri().path());
    if !route.is_some_and(Route::is_open) {
        let view = Arc::clone(&state.peers.view.borrow());
        if let Err(problem) = access.check_without_tokens(&request, route, &view) {
            return refusal(problem);
        }
    }
    let Some(own) = &access.node_token else { return next.run(request).await };
    // Handlers pass the caller's token on to other nodes, which must never get this one.
    request.headers_mut().remove(header::AUTHORIZATION);
    let mut response = next.run(request).await;
    if route == Some(Route::Health)
        && let Some(path) = own.path()
    {
        response.headers_mut().insert(FILE_HEADER, path);
    }
    response
}

/// Refuses a change at a node without `[[admin.tokens]]` if other nodes have some. Most changes spread without the
/// caller's token, so those nodes could not refuse them. `route` is `None` for the tenant API.
fn check_change(route: Option<Route>, view: &View) -> Result<(), Problem> {
    // These stay at this node, or every node that they reach checks the token or the signature.
    let is_contained = matches!(
        route,
        Some(
            Route::Drain
                | Route::Undrain
                | Route::Disconnect
                | Route::UsageAcknowledge
                | Route::WebhookTest
                | Route::HistoryFound
                | Route::HistoryRecover
                | Route::HistoryRestore
                | Route::HistoryChanges
        )
    );
    // A fleet that has given up its tokens must be able to remove a dead node that had them.
    let removes_nodes = matches!(route, Some(Route::Forget | Route::HistoryVoters));
    let mut members = view.members.iter().filter(|(_, member)| member.alive || !removes_nodes);
    match members.find(|(_, member)| member.announcement.has_tokens) {
        Some((node, _)) if !is_contained => {
            let detail = format!(
                "`{node}` has `[[admin.tokens]]` and this node has none, so it cannot change the fleet; call a node \
                 that has them, or add them to this node's node.toml"
            );
            Err(ProblemKind::FleetHasTokens.with(detail))
        }
        _ => Ok(()),
    }
}

/// Refuses a change by a web page. Any page that an operator opens could make the browser send a POST request to a
/// loopback address.
fn check_not_from_browser(headers: &HeaderMap) -> Result<(), Problem> {
    if !headers.contains_key(header::ORIGIN) {
        return Ok(());
    }
    let detail =
        "web pages cannot use this call; use the command `graticule` or another client that is no browser";
    Err(ProblemKind::Browser.with(detail))
}

/// Refuses a change with an unknown parameter. If it were ignored, `?nod=eu-2` would drain the called node.
fn check_parameters(route: Route, query: &str) -> Result<(), Problem> {
    let known = route.parameter_names();
    let mut names =
        query.split('&').filter_map(|pair| pair.split('=').next()).filter(|name| !name.is_empty());
    let Some(unknown) = names.find(|name| known.iter().all(|other| other != name)) else { return Ok(()) };
    let expected = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Err(ProblemKind::BadQuery.with(format!("`{unknown:.64}`: unknown parameter; expected {expected}")))
}

/// Middleware for all routes outside of the tenant API. Open routes such as health probes need nothing; the others
/// require a sufficient role and are rate-limited. Web pages cannot make changes.
pub(super) async fn guard(State(state): State<Arc<AdminState>>, request: Request, next: Next) -> Response {
    if request.uri().path().starts_with("/v1/tenants/") {
        // The paths of the tenant API have their own routes, so this one is wrong. Its tokens may learn that.
        let checked = state.access.tokens.check(bearer(request.headers()), AdminRole::Tenants);
        let uri = request.uri().clone();
        return match checked {
            Ok(()) => unknown_path(uri).await.into_response(),
            Err(problem) => refusal(problem),
        };
    }
    let admitted = state.access.admit(&request, state.clock.now());
    match admitted {
        Ok(()) => next.run(request).await,
        Err(problem) => refusal(problem),
    }
}

/// Keeps tenants from publishing the listener for metrics. Its calls do not count for the rate limit of operators.
pub(super) async fn guard_metrics(
    State(state): State<Arc<AdminState>>,
    request: Request,
    next: Next,
) -> Response {
    match state.access.check_not_through_gateway(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => refusal(problem),
    }
}

/// Middleware for all paths of `admin.tenant_api`, which faces the internet. A stranger learns neither which paths exist
/// nor that a token has another role, and needs a new connection for each attempt.
pub(super) async fn guard_tenant_listener(
    State(state): State<Arc<AdminState>>,
    request: Request,
    next: Next,
) -> Response {
    let token = bearer(request.headers());
    let known = token.and_then(|token| state.access.tokens.known(token));
    if known.is_none_or(|known| known.role != AdminRole::Tenants) {
        let kind = if token.is_some() { ProblemKind::UnknownToken } else { ProblemKind::NoToken };
        let detail = "send `Authorization: Bearer TOKEN` with a token of the role `tenants`; this port accepts no other";
        return ([(header::CONNECTION, "close")], refusal(kind.with(detail))).into_response();
    }
    match state.access.check_not_through_gateway(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => refusal(problem),
    }
}

/// Returns the response to a refused call, with the header that tells clients how to proceed.
fn refusal(problem: Problem) -> Response {
    let hint = match problem.status {
        401 => Some([(header::WWW_AUTHENTICATE, "Bearer")]),
        429 => Some([(header::RETRY_AFTER, "1")]),
        _ => None,
    };
    (hint, AdminError(problem)).into_response()
}

/// The sustained rate limit, in calls per second.
const CALLS_PER_SECOND_MAX: f64 = 1_000.0;
/// The maximum number of calls in a burst.
const CALLS_BURST: f64 = 2_000.0;

/// The maximum number of calls of the tenant API that are in progress, for one token and for all.
const TOKEN_CALLS_MAX: usize = 48;
const TENANT_CALLS_MAX: usize = 96;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use aws_lc_rs::digest::{SHA256, digest};

    use super::*;

    fn access() -> ApiAccess {
        let token = |name: &str, role, token: &str| {
            let sha256 = digest(&SHA256, token.as_bytes()).as_ref().try_into().unwrap();
            AdminToken { name: name.to_owned(), role, sha256, tenants: None, owner: None }
        };
        ApiAccess::new(
            vec![token("eve", AdminRole::Viewer, "see"), token("olga", AdminRole::Operator, "do")],
            None,
        )
    }

    fn status(access: &ApiAccess, token: Option<&str>, role: AdminRole) -> u16 {
        access.tokens.check(token, role).map_or_else(|problem| problem.status, |()| 200)
    }

    #[test]
    fn viewer_can_read_and_operator_can_also_change() {
        let access = access();
        for (token, view, operate) in
            [(Some("see"), 200, 403), (Some("do"), 200, 200), (Some("other"), 401, 401), (None, 401, 401)]
        {
            assert_eq!(status(&access, token, AdminRole::Viewer), view, "{token:?}");
            assert_eq!(status(&access, token, AdminRole::Operator), operate, "{token:?}");
        }
    }

    #[test]
    fn call_limit_recovers_over_time() {
        let access = access();
        let now = Moment::from_millis(1_000_000);
        let admitted = (0..5_000).filter(|_| access.calls.admit(now).is_ok()).count();
        assert_eq!(admitted, 2_000);
        let later = now + Duration::from_millis(100);
        let admitted = (0..5_000).filter(|_| access.calls.admit(later).is_ok()).count();
        assert!((99..=101).contains(&admitted), "{admitted}");
    }

    #[test]
    fn refusal_tells_clients_how_to_proceed() {
        let hints = |status| {
            let response = refusal(Problem { status, ..ProblemKind::InsufficientRole.with("") });
            assert_eq!(response.status().as_u16(), status);
            [header::WWW_AUTHENTICATE, header::RETRY_AFTER].map(|name| response.headers().contains_key(name))
        };
        assert_eq!([401, 429, 403].map(hints), [[true, false], [false, true], [false, false]]);
    }

    #[test]
    fn session_has_the_name_and_role_of_the_token() {
        let Session { name, role, .. } = access().session(Some("see"));
        assert_eq!((name.as_deref(), role.as_str()), (Some("eve"), "viewer"));
        let Session { name, role, .. } = ApiAccess::new(Vec::new(), None).session(Some("see"));
        assert_eq!((name, role.as_str()), (None, "operator"));
    }
}
