//! Tells both the user and the operator why a sign-in has failed. The log gets nothing that identifies the user.

use std::collections::BTreeSet;

use graticule_node_policy::policy::TenantId;
use graticule_node_portal_core::oidc::ProviderError;
use parking_lot::Mutex;

use crate::oidc::SignInError;
use crate::server::reply::Failure;
use crate::server::visit::Visit;

/// Anyone can make a sign-in fail, so each cause is logged once in a second for a tenant.
#[derive(Debug, Default)]
pub(in crate::server) struct Log(Mutex<Second>);

#[derive(Debug, Default)]
struct Second {
    now_s: u64,
    causes: BTreeSet<(TenantId, String)>,
}

/// `cause` is a sentence without its full stop.
pub(super) fn refusal(visit: &Visit, status: u16, cause: &str, advice: &str) -> Failure {
    warn(visit, FAILED, cause);
    Failure::new(status, format!("{cause}. {advice}"))
}

pub(super) fn refusal_by_provider(visit: &Visit, error: &ProviderError) -> Failure {
    warn(visit, FAILED, &format!("the provider reports {}", error.code()));
    Failure::new(403, format!("The provider has not signed you in. It reports: {error}"))
}

pub(super) fn failure_of(visit: &Visit, error: &SignInError) -> Failure {
    warn(visit, FAILED, &cause_of(error));
    let status = if matches!(error, SignInError::TimedOut { .. }) { 504 } else { 502 };
    Failure::new(
        status,
        format!("Sign-in has failed: {error}. Try again, and tell the portal's admins if it persists."),
    )
}

/// Returns an error as it is logged.
pub(super) fn cause_of(error: &SignInError) -> String {
    match (error, error.cause()) {
        (SignInError::Refused(error), _) => format!("the provider reports {}", error.code()),
        (_, Some(cause)) => format!("{error}: {cause}"),
        (_, None) => error.to_string(),
    }
}

pub(super) fn warn(visit: &Visit, event: &str, cause: &str) {
    let now_s = visit.server.world.clock.wall_s();
    let mut second = visit.server.sign_in_log.0.lock();
    if second.now_s != now_s {
        *second = Second { now_s, causes: BTreeSet::new() };
    }
    if second.causes.len() < LINES_PER_SECOND_MAX
        && second.causes.insert((visit.tenant.id.clone(), cause.to_owned()))
    {
        tracing::warn!(tenant = %visit.tenant.id, cause, "{event}");
    }
}

pub(super) const FAILED: &str = "sign-in to a portal failed";
const LINES_PER_SECOND_MAX: usize = 16;
