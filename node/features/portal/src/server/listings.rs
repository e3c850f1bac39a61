//! The pages about applications, their access and their keys.

use graticule_node_portal_core::form::Attempt;
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::view::{AccessPage, ApplicationPage, ApplicationsPage, Frame, KeysPage};

use super::reply::{Failure, Reply};
use super::visit::Member;
use crate::applications;

/// Responds with one of these pages. It shows the form of `attempt` as that was typed.
pub(super) async fn page(member: &Member, route: Route, attempt: Option<Attempt>) -> Result<Reply, Failure> {
    member.authorize(&route)?;
    let server = &member.visit.server;
    let actor = member.actor();
    let listing = match &route {
        Route::Application(id) => Box::pin(applications::get(&server.applications, &actor, id)).await?,
        _ => Box::pin(applications::list(&server.applications, &actor)).await?,
    };
    let rendering = member.render(move |_, frame| {
        let frame = Frame { done: frame.done.clone().filter(|_| attempt.is_none()), ..frame.clone() };
        let listing = &listing;
        let attempt = attempt.as_ref();
        Some(match route {
            Route::Application(_) => {
                ApplicationPage { listing, application: listing.applications.first()?, attempt }
                    .render(&frame)
            }
            Route::Access => AccessPage { listing, attempt }.render(&frame),
            Route::Keys => KeysPage { listing, attempt }.render(&frame),
            _ => ApplicationsPage { listing, attempt }.render(&frame),
        })
    });
    rendering.await?.map(Reply::page).ok_or_else(Failure::not_found)
}
