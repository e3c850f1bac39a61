//! Records a request as a span of its trace.

use std::time::UNIX_EPOCH;

use graticule_node_base::outcome::Outcome;
use graticule_node_http::headers::TraceContext;
use graticule_node_link::node_state::{Span, parent_span};
use graticule_node_policy::policy::{AddressMask, Tenant};

use super::{LoggedHead, RequestRecord};

impl RequestRecord {
    /// Returns the ID of this node's span, if it records one. Backends and peers receive it as the
    /// parent span.
    pub(in crate::gateway) fn span(&mut self) -> Option<u64> {
        let span = self.traced().map(|(head, ..)| head.span.max(1))?;
        let traces = self.gateway.recorders.traces.as_ref()?;
        self.spans.get_or_insert_with(|| traces.admits(self.begun)).then_some(span)
    }

    /// Returns the data of a span, if the request is traced and the tenant's rules allow recording it
    /// here.
    fn traced(&self) -> Option<(&LoggedHead, TraceContext, &Tenant, AddressMask)> {
        self.gateway.recorders.traces.as_ref()?;
        let head = self.head.as_ref()?;
        let context = head.trace.filter(|context| context.sampled)?;
        let (owner, addresses) = self.recorded()?;
        Some((head, context, owner, addresses))
    }

    pub(super) fn trace(&self, outcome: Outcome) {
        let (Some(traces), Some((head, context, owner, addresses))) =
            (&self.gateway.recorders.traces, self.traced())
        else {
            return;
        };
        // A span that was not admitted has no children.
        if self.spans != Some(true) {
            return;
        }
        traces.push(Span {
            trace: context.trace,
            parent: parent_span(context, head.span),
            id: head.span.max(1),
            ended: self.gateway.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default(),
            outcome,
            accepted: self.accepted.map(|accepted| accepted.since(self.begun)),
            protocol: self.protocol,
            tenant: owner.id.clone(),
            region: self.region().map(|region| region.name.clone()),
            client: head.client.map(|client| (client, addresses)),
            method: head.request.method.to_string(),
            host: head.request.authority.host().to_owned(),
            path: head.request.target.path().to_owned(),
        });
    }
}
