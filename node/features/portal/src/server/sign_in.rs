//! Begins and ends sessions: by a link from the operator's service, or by OIDC.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_policy::policy::{SignIn, Tenant};
use graticule_node_portal_core::oidc::{Attempt, CallbackError};
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::seal::{Keys, SealError, Sealed};
use graticule_node_portal_core::session::{CookieName, Link, LocalPath, Role, Session, User};
use graticule_node_portal_core::view::SignInPage;
use graticule_node_state::PortalRequest;
use http::{Method, header};

use super::random;
use super::reply::{Failure, Reply};
use super::visit::{Member, Visit, cookie};
use crate::oidc::{Identity, Issuer, Providers, SignInError};
use crate::secrets;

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

pub(super) fn sign_out(member: &Member, request: &PortalRequest) -> Result<Reply, Failure> {
    member.read_form(&request.body)?;
    Ok(Reply::redirect(&Route::SignedOut.path())
        .with_header(header::SET_COOKIE, &CookieName::SESSION.clear()))
}

pub(super) async fn by_link(visit: &Visit, keys: &Keys) -> Result<Reply, Failure> {
    let message = match keys.open(visit.query.get("token"), visit.now_s) {
        Ok(Link { user, next }) => return begin_session(visit, keys, user, &next),
        Err(SealError::Expired) => {
            "This link has expired. Open the portal again from where you got the link."
        }
        Err(SealError::Invalid) => {
            "This link is not valid. Open the portal again from where you got the link."
        }
    };
    show(visit, &LocalPath::default(), Occasion::Failed(Failure::new(401, message))).await
}

/// Sends the browser to the provider.
pub(super) async fn start(visit: &Visit, keys: &Keys, providers: &Providers) -> Result<Reply, Failure> {
    let settings = settings(&visit.tenant).ok_or_else(Failure::not_found)?;
    let redirect_uri = visit.own_origin() + &Route::SignInCallback.path();
    let mut attempt =
        Attempt::new(&settings.issuer, &settings.client_id, redirect_uri, next(visit), random()?);
    attempt.is_fresh = !visit.query.get("fresh").is_empty();
    match providers.authorization_url(&issuer(settings), &attempt, &settings.scopes).await {
        Ok(url) => {
            let cookie = CookieName::SIGN_IN.set(&visit.seal(keys, &attempt)?, Attempt::LIFETIME_S);
            Ok(Reply::redirect(&url).with_header(header::SET_COOKIE, &cookie))
        }
        Err(error) => show(visit, &attempt.next, Occasion::Failed(failure_of(&error))).await,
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
    let settings = settings(&visit.tenant).ok_or_else(Failure::not_found)?;
    let attempt = cookie(request, CookieName::SIGN_IN)
        .and_then(|cookie| keys.open::<Attempt>(cookie, visit.now_s).ok())
        .filter(|attempt| *attempt.issuer == *settings.issuer && *attempt.client_id == *settings.client_id)
        .map(|attempt| (attempt.code(request.target.query().unwrap_or_default()), attempt));
    let (user, attempt) = match attempt {
        Some((Ok(code), attempt)) => (identify(visit, settings, providers, &attempt, &code).await, attempt),
        Some((Err(CallbackError::Refused(error)), attempt)) => (
            Err(Failure::new(403, format!("The provider has not signed you in. It reports: {error}"))),
            attempt,
        ),
        // Another tab has signed in, or the browser has gone back.
        _ if member.is_some() => return Ok(Reply::redirect(&Route::Home.path())),
        // The cookie stays, so that a request from another site cannot end an attempt.
        None | Some((Err(CallbackError::OtherAttempt), _)) => {
            let message = "This sign-in has expired, or began in another browser or tab. Sign in again.";
            return show(visit, &LocalPath::default(), Occasion::Failed(Failure::new(400, message))).await;
        }
    };
    let reply = match user {
        Ok(user) => begin_session(visit, keys, user, &attempt.next)?,
        Err(failure) => show(visit, &attempt.next, Occasion::Failed(failure)).await?,
    };
    Ok(reply.with_header(header::SET_COOKIE, &CookieName::SIGN_IN.clear()))
}

async fn identify(
    visit: &Visit,
    settings: &SignIn,
    providers: &Providers,
    attempt: &Attempt,
    code: &str,
) -> Result<User, Failure> {
    let Visit { server, tenant, now_s, .. } = visit;
    let secret = client_secret(visit, settings).await?;
    let issuer = issuer(settings);
    let identified = providers
        .identify(&issuer, attempt, code, secret.as_deref(), *now_s, server.secrets.background())
        .await;
    let Identity { claims, user_info_error } = identified.map_err(|error| {
        // The provider's own text may name the user.
        if !matches!(error, SignInError::Refused(_)) && may_warn(visit) {
            tracing::warn!(tenant = %tenant.id, %error, cause = error.cause(), "sign-in to a portal failed");
        }
        failure_of(&error)
    })?;
    let is_admitted = settings.admits(&tenant.id, claims.members());
    let teams = settings.teams_claim.as_ref().and_then(|claim| claim.find(claims.members()));
    // What the token lacks may be in the user info.
    if let Some(error) = user_info_error
        && (!is_admitted || teams.is_none() && settings.teams_claim.is_some())
    {
        return Err(failure_of(&error));
    }
    if !is_admitted {
        return Err(Failure::new(
            403,
            "Your account has no access to this portal. Ask its admins, or use another account.",
        ));
    }
    let role = if settings.is_admin(&tenant.id, claims.members()) { Role::Admin } else { Role::Developer };
    // An admin acts for all teams, and needs none.
    if role == Role::Admin {
        return claims.user(role, teams).or_else(|_| claims.user(role, None)).map_err(unusable);
    }
    if teams.is_none() && settings.teams_claim.as_ref().is_some_and(|claim| claims.omits(&claim.to_string()))
    {
        return Err(unusable(
            "it has left out your groups, and should send only those assigned to the portal",
        ));
    }
    claims.user(role, teams).map_err(unusable)
}

fn unusable(reason: impl Display) -> Failure {
    Failure::new(403, format!("The portal cannot use what the provider says about your account: {reason}."))
}

async fn client_secret(visit: &Visit, settings: &SignIn) -> Result<Option<String>, Failure> {
    let Some(id) = settings.secret(&visit.tenant.id) else { return Ok(None) };
    secrets::client_secret(&visit.server.secrets, &visit.tenant, &id).await.map(Some).map_err(|error| {
        let fault = "cannot read the file of `portal.sign_in.secret`";
        if may_warn(visit) {
            tracing::warn!(tenant = %visit.tenant.id, %error, "{fault}");
        }
        Failure::new(503, format!("Sign-in is not set up yet. Tell the operator that this node {fault}."))
    })
}

/// Anyone can make a sign-in fail, so at most one failure in a second is logged.
fn may_warn(visit: &Visit) -> bool {
    let now_s = visit.server.world.clock.wall_s();
    visit.server.warned_s.swap(now_s, Ordering::Relaxed) != now_s
}

fn begin_session(visit: &Visit, keys: &Keys, user: User, next: &LocalPath) -> Result<Reply, Failure> {
    let sealed = visit.seal(keys, &Session::new(user, random()?))?;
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
    let start = settings(&visit.tenant)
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

fn failure_of(error: &SignInError) -> Failure {
    let status = if matches!(error, SignInError::TimedOut { .. }) { 504 } else { 502 };
    Failure::new(
        status,
        format!("Sign-in has failed: {error}. Try again, and tell the portal's admins if it persists."),
    )
}

fn next(visit: &Visit) -> LocalPath {
    LocalPath::parse(visit.query.get("next")).unwrap_or_default()
}

fn settings(tenant: &Tenant) -> Option<&SignIn> {
    tenant.portal.as_ref()?.sign_in.as_ref()
}

fn issuer(settings: &SignIn) -> Issuer {
    Issuer {
        name: settings.issuer.clone(),
        authorities: Arc::clone(&settings.key_source.authorities),
        networks: settings.key_source.networks.clone(),
    }
}
