//! What the edge does for some admitted requests before it forwards them.

use std::rc::Rc;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::headers::{self, Headers};
use graticule_node_routing::decide::{Decision, ExplainedDecision};
use http::{Method, StatusCode};
use tokio::time::timeout_at;

use super::Pending;
use crate::body;
use crate::gateway::SharedSnapshot;
use crate::gateway::facts::EdgeDuty;
use crate::message::Response;
use crate::response_body::ResponseBody;

impl Pending {
    /// Fulfils a duty if the request is to be forwarded. Returns the response if the request ends here.
    pub(super) async fn fulfil(
        &mut self,
        duty: EdgeDuty,
        snapshot: &SharedSnapshot,
        decided: &ExplainedDecision,
    ) -> Option<Response<ResponseBody>> {
        if !matches!(decided.decision, Decision::Local { .. } | Decision::Relay { .. }) {
            return None;
        }
        self.facts.duty = None;
        let response = match duty {
            EdgeDuty::Continue => {
                let (early, version) = self.facts.early.as_ref()?;
                early.send(*version, StatusCode::CONTINUE, &Headers::new());
                return None;
            }
            EdgeDuty::ReadBody => {
                let reason = self.read_upgrade_body().await.err()?;
                self.refuse(reason)
            }
            // Reflecting the request would show scripts the credentials that their browser has added.
            EdgeDuty::Respond if self.facts.request.method == Method::TRACE => {
                self.refuse(Reason::NotSupported)
            }
            EdgeDuty::Respond => {
                let fields = self.request_id().map(|id| (headers::X_REQUEST_ID, id)).into_iter().collect();
                Response::from_parts(StatusCode::OK, fields, ResponseBody::own(Bytes::new()))
            }
        };
        self.account_for(snapshot, decided, false);
        Some(response)
    }

    /// Moves the body into the request, so that what follows belongs to the new protocol (RFC 9110, section 7.8). With a
    /// long body or trailers, the upgrade is ignored.
    async fn read_upgrade_body(&mut self) -> Result<(), Reason> {
        if self.body.length().is_none_or(|bytes| bytes <= UPGRADE_BODY_BYTES_MAX as u64) {
            let reading = self.body.read_ahead(UPGRADE_BODY_BYTES_MAX);
            match self.deadline {
                Some(deadline) => {
                    timeout_at(deadline, reading).await.map_err(|_| Reason::DeadlineExceeded)??;
                }
                None => reading.await?,
            }
        }
        let request = Rc::make_mut(&mut self.facts.request);
        if let Some(whole) = self.body.take_whole() {
            let (input, rest) = body::upgrade();
            request.upgrade_body = whole;
            self.input = Some(input);
            self.body = self.body.continued_by(rest);
        } else {
            request.ignore_upgrade();
            self.facts.upgrade = None;
        }
        Ok(())
    }
}

const UPGRADE_BODY_BYTES_MAX: usize = 256 * 1024;
