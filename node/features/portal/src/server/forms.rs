//! Handles the forms that change applications: applies them here or at a node that can sign, and shows the result.

use graticule_node_portal_core::applications::AccessState;
use graticule_node_portal_core::form::{Attempt, Done, Fields, Mistake};
use graticule_node_portal_core::route::Action;
use graticule_node_portal_core::view::{Api, IssuedKeyPage};
use graticule_node_state::PortalRequest;

use super::outcome::{Outcome, apply};
use super::reply::{Failure, Reply};
use super::visit::Member;
use super::{apis, listings, relay};
use crate::applications::{self, Error};

pub(super) async fn submit(
    member: &Member,
    action: Action,
    request: &PortalRequest,
) -> Result<Reply, Failure> {
    let fields = member.read_form(&request.body)?;
    let command = match action.command(&fields, member.visit.now_s) {
        Ok(command) => command,
        Err(mistake) => return show_again(member, 422, Attempt { action, fields, mistake }).await,
    };
    let outcome = if member.visit.server.applications.publisher.can_sign() {
        apply(member, &action, &fields, command).await
    } else if member.visit.tenant.is_managed {
        Box::pin(relay::submit(member, request)).await.unwrap_or_else(Outcome::from)
    } else {
        Failure::from(Error::ReadOnly).into()
    };
    conclude(member, action, fields, outcome).await
}

async fn conclude(
    member: &Member,
    action: Action,
    fields: Fields,
    outcome: Outcome,
) -> Result<Reply, Failure> {
    let (status, mistake) = match outcome {
        Outcome::Applied { application, key: Some(secret), is_confirmed, .. } => {
            return show_key(member, application, secret, is_confirmed).await;
        }
        Outcome::Applied { application, key: None, is_granted, is_confirmed } => {
            let page = action.next(&fields, &application).path();
            let done = member.visit.seal(&member.keys, &action.done(&fields, is_granted, is_confirmed));
            // The change is made, so it must not look like a failure.
            let query = done.map_or_default(|done| format!("?{}={done}", Done::PARAMETER));
            return Ok(Reply::redirect(&(page + &query)));
        }
        Outcome::Failed { status: status @ (401 | 403 | 404), message } => {
            return Err(Failure::new(status, message));
        }
        Outcome::Failed { status, message } => (status, Mistake { field: None, message }),
        Outcome::Invalid { field, message } => (422, Mistake { field: Some(field), message }),
    };
    show_again(member, status, Attempt { action, fields, mistake }).await
}

async fn show_again(member: &Member, status: u16, attempt: Attempt) -> Result<Reply, Failure> {
    let route = attempt.action.origin(&attempt.fields);
    let message = attempt.mistake.message.clone();
    match Box::pin(listings::page(member, route, Some(attempt))).await {
        Ok(reply) => Ok(reply.with_status(status)),
        // What has become of the form matters more than why its page cannot be shown.
        Err(failure) if failure.status >= 500 => Err(Failure::new(status, message)),
        Err(failure) => Err(failure),
    }
}

/// Shows a new key. No node stores it, so there is no page to redirect to.
async fn show_key(
    member: &Member,
    application: String,
    secret: String,
    is_confirmed: bool,
) -> Result<Reply, Failure> {
    // Without the listing, the page only lacks its example.
    let listing =
        Box::pin(applications::get(&member.visit.server.applications, &member.actor(), &application)).await;
    let listing = listing.unwrap_or_default();
    let rendering = member.render(move |member, frame| {
        let is_granted = |scope: &str| {
            let mut all = listing.applications.iter().flat_map(|application| &application.access);
            all.any(|access| access.scope == scope && access.state == AccessState::Granted)
        };
        let mut apis = apis::visible(member);
        let is_open = |api: &Api<'_>| !api.is_draft && api.sunset_s.is_none_or(|end_s| frame.now_s < end_s);
        apis.retain(|api| api.scope.is_some_and(is_granted) && is_open(api));
        IssuedKeyPage { application: &application, secret: &secret, apis: &apis, is_confirmed }.render(frame)
    });
    Ok(Reply::page(rendering.await?))
}
