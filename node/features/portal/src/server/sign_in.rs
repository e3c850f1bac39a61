//! Begins and ends sessions: by a link from the operator's service, or by OIDC.

use graticule_node_policy::policy::SignIn;
use graticule_node_portal_core::names::{LinkUse, Names};
use graticule_node_portal_core::oidc::{Attempt, CallbackError, Handover, Ticket};
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::seal::{Keys, SealError, Sealed};
use graticule_node_portal_core::session::{CookieName, Link, LocalPath, Session, User};
use graticule_node_portal_core::view::SignInPage;
use graticule_node_state::PortalRequest;
use http::{Method, header};

use super::random;
use super::reply::{Failure, Reply};
use super::visit::{Member, Visit, cookie};
use crate::applications::sign_ins;
use crate::oidc::Providers;
use crate::secrets::keys_of;

mod account;
mod log;

use account::{identify, issuer};
pub(super) use log::Log;
use log::{failure_of, refusal};

/// Why the page for signing in is shown.
enum Occasion {
    Visit,
    SignedOut,
    Failed(Failure),
}

pub(super) async fn page(visit: &Visit) -> Result<Reply, Failure> {
    show(visit, &next(visit), Occasion::Visit).await
}

pub(super) async fn signed_out(visit: &Visit) -> Result<Reply, Failure> {
    show(visit, &LocalPath::default(), Occasion::SignedOut).await
}

/// Responds to a request that needs a session and has none.
pub(super) async fn demand(visit: &Visit, request: &PortalRequest) -> Result<Reply, Failure> {
    if request.method == Method::POST {
        let failure = Failure::new(401, "Your session has ended, so nothing was changed. Sign in again.");
        return show(visit, &LocalPath::default(), Occasion::Failed(failure)).await;
    }
    let next = LocalPath::parse(request.target.as_str()).unwrap_or_default();
    Ok(with_status(show(visit, &next, Occasion::Visit).await?, 401))
}

pub(super) async fn sign_out(member: &Member, request: &PortalRequest) -> Result<Reply, Failure> {
    member.read_form(&request.body)?;
    let visit = &member.visit;
    let record = Names::of_sign_out(&member.session, visit.now_s);
    let reply = if sign_ins::save(&visit.server.applications, &visit.tenant, record).await.is_some() {
        Reply::redirect(&Route::SignedOut.path())
    } else {
        show(visit, &LocalPath::default(), Occasion::Failed(Failure::new(503, SIGN_OUT_UNSAVED))).await?
    };
    Ok(reply.with_header(header::SET_COOKIE, &CookieName::SESSION.clear()))
}

pub(super) async fn by_link(visit: &Visit, keys: &Keys, member: Option<&Member>) -> Result<Reply, Failure> {
    let token = visit.query.get("token");
    let (cause, may_get_session) = match keys.open_dated(token, visit.now_s) {
        Ok((Link { user, next }, sealed_s)) => {
            let attempt = LinkUse::new(token, sealed_s, visit.now_s, random()?);
            let is_first = sign_ins::use_link(&visit.server.applications, &visit.tenant, &attempt).await;
            if is_first.ok_or_else(Failure::sign_ins_unavailable)? {
                return begin_session(visit, keys, member, user, &next);
            }
            // After a double click, the browser has the session of the first one, and needs no other.
            if member.is_some_and(|member| member.session.user.subject() == user.subject()) {
                return Ok(Reply::redirect(next.as_str()));
            }
            ("This link has been used", visit.query.get(AGAIN).is_empty())
        }
        Err(SealError::Expired) => ("This link has expired", false),
        Err(SealError::Invalid) => ("This link is not valid", false),
    };
    let failure = refusal(visit, 401, cause, "Open the portal again from where you got the link.");
    let reply = show(visit, &LocalPath::default(), Occasion::Failed(failure)).await?;
    if !may_get_session {
        return Ok(reply);
    }
    // The second click can leave before the cookie of the first arrives, so the browser asks once more.
    let again = format!("1; url={}?token={token}&{AGAIN}=1", Route::SignInLink.path());
    Ok(reply.with_header(header::REFRESH, &again))
}

/// Sends the browser to the provider.
pub(super) async fn start(visit: &Visit, keys: &Keys, providers: &Providers) -> Result<Reply, Failure> {
    let settings = visit.tenant.sign_in().ok_or_else(Failure::not_found)?;
    let redirect_uri = visit.own_origin() + &Route::SignInCallback.path();
    let mut attempt =
        Attempt::new(&settings.issuer, &settings.client_id, redirect_uri, next(visit), random()?);
    attempt.is_fresh = !visit.query.get("fresh").is_empty();
    let id = &visit.tenant.id;
    if let Some(host) = visit.policy.shared_callback(&visit.tenant) {
        let state = SignIn::shared_state(id, &visit.seal(keys, &Ticket)?);
        attempt.share(visit.origin.with_host(host) + SignIn::CALLBACK_PATH, state);
    } else if settings.callback_host.is_some() {
        let cause = "`callback_host` is decrypted outside the tenant's regions, so the provider must know its own host";
        log::warn(visit, "sign-in to a portal cannot use the shared callback", cause);
    }
    let (scopes, parameters) = (settings.scopes_of(id), settings.parameters_of(id));
    match providers.authorization_url(&issuer(settings), &attempt, &scopes, &parameters).await {
        Ok(url) => {
            let cookie = CookieName::SIGN_IN.set(&visit.seal(keys, &attempt)?, Attempt::LIFETIME_S);
            Ok(Reply::redirect(&url).with_header(header::SET_COOKIE, &cookie))
        }
        Err(error) => show(visit, &attempt.next, Occasion::Failed(failure_of(visit, &error))).await,
    }
}

pub(super) fn is_at_shared_callback(request: &PortalRequest) -> bool {
    request.tenant.is_callback_host(request.authority.split(':').next().unwrap_or_default())
}

/// Sends a browser from the shared callback to the portal that has begun its sign-in. Nothing else of a tenant is served at
/// that host, because all tenants share its origin.
pub(super) async fn hand_over(visit: &Visit, request: &PortalRequest) -> Result<Reply, Failure> {
    let keys = keys_of(&visit.server.secrets, &visit.tenant).await?;
    let query = request.target.query().unwrap_or_default();
    let ticket = SignIn::read_shared_state(query).map_or("", |(_, ticket)| ticket);
    let target = visit.own_origin() + SignIn::CALLBACK_PATH;
    match keys.open(ticket, visit.now_s) {
        Ok(Ticket) => {
            let handover = visit.seal(&keys, &Handover(query.to_owned()))?;
            Ok(Reply::redirect(&format!("{target}?{HANDOVER}={handover}")))
        }
        // The portal says so, and offers to sign in again.
        Err(SealError::Expired) => Ok(Reply::redirect(&target)),
        Err(SealError::Invalid) => {
            let failure = refusal(
                visit,
                400,
                "The `state` of this sign-in is not valid",
                "Open your portal, and sign in again.",
            );
            Ok(Reply::new("text/plain; charset=utf-8", failure.message).with_status(failure.status))
        }
    }
}

/// Responds to a browser that returns from the provider.
pub(super) async fn complete(
    visit: &Visit,
    keys: &Keys,
    member: Option<&Member>,
    providers: &Providers,
    request: &PortalRequest,
) -> Result<Reply, Failure> {
    let settings = visit.tenant.sign_in().ok_or_else(Failure::not_found)?;
    let code = |attempt: &Attempt| {
        if !attempt.is_shared {
            return attempt.code(request.target.query().unwrap_or_default());
        }
        let Handover(query) =
            keys.open(visit.query.get(HANDOVER), visit.now_s).map_err(|_| CallbackError::OtherAttempt)?;
        attempt.code(&query)
    };
    let attempt = cookie(request, CookieName::SIGN_IN)
        .and_then(|cookie| keys.open::<Attempt>(cookie, visit.now_s).ok())
        .filter(|attempt| *attempt.issuer == *settings.issuer && *attempt.client_id == *settings.client_id)
        .map(|attempt| (code(&attempt), attempt));
    let (user, attempt) = match attempt {
        Some((Ok(code), attempt)) => {
            (identify(visit, keys, settings, providers, &attempt, &code).await, attempt)
        }
        Some((Err(CallbackError::Refused(error)), attempt)) => {
            (Err(log::refusal_by_provider(visit, &error)), attempt)
        }
        // Another tab has signed in, or the browser has gone back.
        _ if member.is_some() => return Ok(Reply::redirect(&Route::Home.path())),
        // The cookie stays, so that a request from another site cannot end an attempt.
        None | Some((Err(CallbackError::OtherAttempt), _)) => {
            let failure = refusal(
                visit,
                400,
                "This sign-in has expired, or began in another browser or tab",
                "Sign in again.",
            );
            return show(visit, &LocalPath::default(), Occasion::Failed(failure)).await;
        }
    };
    let reply = match user {
        Ok(user) => begin_session(visit, keys, member, user, &attempt.next)?,
        Err(failure) => show(visit, &attempt.next, Occasion::Failed(failure)).await?,
    };
    Ok(reply.with_header(header::SET_COOKIE, &CookieName::SIGN_IN.clear()))
}

/// All tabs of a browser share the cookie, so a user who is signed in as `member` keeps that session.
fn begin_session(
    visit: &Visit,
    keys: &Keys,
    member: Option<&Member>,
    user: User,
    next: &LocalPath,
) -> Result<Reply, Failure> {
    let session = match member {
        Some(member) if member.session.user.subject() == user.subject() => member.session.renewed(user),
        _ => Session::new(user, random()?),
    };
    let sealed = visit.seal(keys, &session)?;
    let cookie = CookieName::SESSION.set(&sealed, Session::LIFETIME_S);
    Ok(Reply::redirect(next.as_str()).with_header(header::SET_COOKIE, &cookie))
}

async fn show(visit: &Visit, next: &LocalPath, occasion: Occasion) -> Result<Reply, Failure> {
    let is_signed_out = matches!(occasion, Occasion::SignedOut);
    let (status, failure) = match occasion {
        Occasion::Failed(failure) => (failure.status, Some(failure.message)),
        Occasion::Visit | Occasion::SignedOut => (200, None),
    };
    // Otherwise the provider would return the same account at once.
    let fresh = if is_signed_out || status == 403 { "&fresh=1" } else { "" };
    let start = visit
        .tenant
        .sign_in()
        .map(|_| format!("{}?next={}{fresh}", Route::SignInStart.path(), next.encoded()));
    let frame = visit.frame();
    let rendering = visit.in_background(move || {
        SignInPage { start: start.as_deref(), failure: failure.as_deref(), is_signed_out }.render(&frame)
    });
    Ok(with_status(Reply::page(rendering.await?), status))
}

fn with_status(reply: Reply, status: u16) -> Reply {
    let reply = reply.with_status(status);
    // HTTP demands a challenge. Browsers show the page if they do not know its scheme.
    if status == 401 { reply.with_header(header::WWW_AUTHENTICATE, "Cookie") } else { reply }
}

fn next(visit: &Visit) -> LocalPath {
    LocalPath::parse(visit.query.get("next")).unwrap_or_default()
}

/// The parameter of the query with which a browser returns to a link that was used.
const AGAIN: &str = "again";
/// The parameter of the query that has a [`Handover`].
const HANDOVER: &str = "handover";
const SIGN_OUT_UNSAVED: &str = "This browser is signed out, but the portal could not record that. A copy of its cookie \
    would work for up to an hour. Tell the operator.";
