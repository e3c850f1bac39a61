//! Handles three special cases of HTTP before the edge forwards a request: `Max-Forwards: 0`, a body that precedes an
//! upgrade, and `Expect: 100-continue` without a body. Each is an `EdgeDuty`.

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_state::Handling;
use http::{Method, StatusCode};

use super::admit::needs_access;
use crate::message::Response;
use crate::pipeline::authenticate::authenticate;
use crate::pipeline::edge_request::{EdgeRequest, Routed};
use crate::pipeline::parse::EdgeDuty;
use crate::pipeline::responses;
use crate::pipeline::route::route;
use crate::response_body::ResponseBody;

/// Returns whether an admitted request has a duty. One that lacks a region may still be forwarded after a wait.
#[inline]
pub(super) fn is_owed(edge: &EdgeRequest, routed: &Routed) -> bool {
    edge.facts.duty.is_some() && (routed.is_forwarded() || routed.lacks_region())
}

/// Returns the response if the request ends here.
pub(super) async fn fulfil(
    edge: &mut EdgeRequest,
    routed: &mut Routed,
) -> Result<Option<Response<ResponseBody>>, Reason> {
    edge.record_decision(routed);
    match edge.facts.duty {
        None => {}
        Some(EdgeDuty::Continue) => {
            if let Some((informational, version)) = &edge.facts.informational {
                informational.send(*version, StatusCode::CONTINUE, &Headers::new());
            }
        }
        Some(EdgeDuty::ReadBody) => {
            edge.body.read_before_upgrade(&mut edge.facts, edge.deadline).await?;
            // The rules may have changed while it read the body.
            *routed = route(edge).await;
            authenticate(edge, routed, needs_access).await?;
        }
        // Reflecting the request would show scripts the credentials that their browser has added.
        Some(EdgeDuty::Respond) if edge.facts.request.method == Method::TRACE => {
            return Err(Reason::NotSupported);
        }
        Some(EdgeDuty::Respond) => {
            edge.record.witness(|| Some(Handling::Answered));
            return Ok(Some(responses::empty(edge.facts.request_id())));
        }
    }
    Ok(None)
}
