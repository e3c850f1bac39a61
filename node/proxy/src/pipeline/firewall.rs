//! Has the web application firewall inspect a request on the node that serves it.

use graticule_node_base::Reason;
use graticule_node_base::waf_outcome::{WafOutcome, WafResult};
use graticule_node_http::headers::ClientAddressHeader;
use graticule_node_policy::gate::verified_token_field;
use graticule_node_policy::policy::{Tenant, TenantId, Waf};
use graticule_node_waf_core::{RequestCopy, check_body, judge, protocol, refusal};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::regional::GuardedRequest;
use crate::body::BufferedBody;
use crate::gateway::{Gateway, UnlessEvicted};
use crate::message::UpstreamRequest;

/// Refuses a relayed request for lack of an engine before it is accepted, while the edge still has its body.
pub(super) fn admit(gateway: &Gateway, tenant: &TenantId, waf: &Waf) -> Result<(), Reason> {
    let firewall = &gateway.shared.firewall;
    if let Some(result) = firewall.outage()
        && let Some(reason) = refusal(waf, result)
    {
        firewall.count(tenant, &result.into());
        return Err(reason);
    }
    Ok(())
}

/// Inspects a request, unless it has passed on this node before.
pub(super) async fn inspect(
    guarded: &GuardedRequest<'_>,
    tenant: &Tenant,
    waf: &Waf,
    request: &mut UpstreamRequest,
) -> Result<(), Reason> {
    // The engine does not get them, so the backend must not either.
    protocol::remove_control_headers(&mut request.headers);
    let outcome = if let Some(earlier) = guarded.record.waf.get() {
        earlier
    } else {
        let scoring = UnlessEvicted::new(guarded.eviction, examine(guarded, tenant, waf, request));
        let outcome = scoring.await.ok_or(Reason::RequestTimeout)?;
        if let Some(reason) = guarded.body.fault() {
            return Err(reason);
        }
        guarded.gateway.shared.firewall.count(&tenant.id, &outcome);
        guarded.record.waf.get_or_init(|| Box::new(outcome))
    };
    refusal(waf, outcome.result).map_or(Ok(()), Err)
}

async fn examine(
    guarded: &GuardedRequest<'_>,
    tenant: &Tenant,
    waf: &Waf,
    request: &UpstreamRequest,
) -> WafOutcome {
    match score(guarded, tenant, waf, request).await {
        Ok(outcome) => outcome,
        // Detection also shows what the remedy, `body = false`, would find.
        Err(result @ (WafResult::TooLarge | WafResult::Encoded | WafResult::Streamed)) if !waf.blocks => {
            let head = score(guarded, tenant, &Waf { inspects_body: false, ..waf.clone() }, request).await;
            WafOutcome { result, verdict: head.ok().and_then(|outcome| outcome.verdict) }
        }
        Err(result) => result.into(),
    }
}

async fn score(
    guarded: &GuardedRequest<'_>,
    tenant: &Tenant,
    waf: &Waf,
    request: &UpstreamRequest,
) -> Result<WafOutcome, WafResult> {
    let GuardedRequest { gateway, record, .. } = *guarded;
    let firewall = &gateway.shared.firewall;
    if let Some(result) = firewall.outage() {
        return Err(result);
    }
    let buffered = if waf.inspects_body && !request.is_upgrade {
        read_body(guarded, &tenant.id, waf).await?
    } else {
        BufferedBody::default()
    };
    let body = if request.is_upgrade { &request.upgrade_body } else { buffered.bytes() };
    check_body(waf, &request.headers, body)?;
    let mut copy = RequestCopy::with_all_fields(
        &request.method,
        request.target.as_str(),
        &request.headers,
        body.clone(),
        waf,
    );
    if let Some(mut skipping) = copy.skip_in_head(&waf.skip_fields) {
        let skipped = loop {
            if let Some(skipped) = skipping.step() {
                break skipped;
            }
            yield_now().await;
        };
        copy.set_body(skipped);
    }
    if let ClientAddressHeader::Single(name) = &gateway.settings.client_address.header {
        copy.remove_addresses(name.as_str());
    }
    if let Some(gate) = &tenant.gate {
        // Only an authorizer can have set them.
        for name in &gate.reserved_headers {
            copy.remove_header(name);
        }
        if let Some(consumer) = record.consumer.as_ref().and_then(|name| gate.consumers.named(name.as_str()))
            && let Some(token) = verified_token_field(gate, consumer, &request.headers)
        {
            copy.skip(&[token].into());
        }
    }
    if copy.is_too_complex() {
        return Err(WafResult::Unreadable);
    }
    let message = protocol::encode(copy, waf);
    Ok(judge(waf, firewall.inspect(&gateway.world, &tenant.id, waf.timeout, message).await?))
}

async fn read_body(
    guarded: &GuardedRequest<'_>,
    tenant: &TenantId,
    waf: &Waf,
) -> Result<BufferedBody, WafResult> {
    let reading = guarded.gateway.buffers.read(guarded.body, waf.body_bytes_max as usize, tenant);
    // Detection must not break a client that ends its body only after a response.
    let result = if waf.blocks {
        reading.await
    } else {
        timeout(waf.timeout, reading).await.map_err(|_| WafResult::Streamed)?
    };
    result.map_err(|reason| match reason {
        Reason::BodyTooLarge => WafResult::TooLarge,
        Reason::Overloaded => WafResult::Overloaded,
        _ => WafResult::Unreadable,
    })
}
