//! Makes the compressed copies of stored bodies, on threads that no request waits for.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_cache_core::{Body, Effort, Encoded, Profile};
use graticule_node_policy::policy::{Encoding, TenantId};
use graticule_node_runtime::task;

use crate::gateway::Gateway;
use crate::response_body::Encoder;

/// Returns the copy of a stored body in `encoding`, if there is one yet, and begins to make one that is due. `profile` is
/// that of a request which has found the body.
pub(super) fn copy_of(
    gateway: &Rc<Gateway>,
    tenant: &TenantId,
    profile: &Profile,
    body: &Arc<Body>,
    encoding: Encoding,
) -> Option<Arc<Body>> {
    if body.length() > Encoded::BODY_BYTES_MAX {
        return None;
    }
    let encoded = body.encoded(encoding);
    if let Some(effort) = encoded.count_hit()
        && let Some(slot) = gateway.copy_encoders.take(tenant)
        && encoded.claim(effort)
    {
        let making =
            make_copy(Rc::clone(gateway), tenant.clone(), *profile, Arc::clone(body), encoding, effort);
        task::spawn_detached("cache encoder", async move {
            making.await;
            drop(slot);
        });
    }
    encoded.copy()
}

async fn make_copy(
    gateway: Rc<Gateway>,
    tenant: TenantId,
    profile: Profile,
    body: Arc<Body>,
    encoding: Encoding,
    effort: Effort,
) {
    let cache = &gateway.shared.cache;
    let source = Arc::clone(&body);
    let job = move || compress(&source, encoding, effort);
    let Some(Ok(output)) = cache.encoder_threads.run(&tenant, job).await else { return };
    // The thread has a low priority, so it must not hold the locks that workers need.
    let memory = cache.memory();
    let mut copy = Body::default();
    copy.push(&output, &memory);
    copy.seal(&memory);
    cache.write().add_copy(&tenant, &profile, &body, encoding, copy);
    cache.trim();
}

fn compress(body: &Arc<Body>, encoding: Encoding, effort: Effort) -> io::Result<Bytes> {
    let mut encoder = Encoder::new(encoding, effort, Some(body.length() as u64))?;
    let mut rest = 0..body.length();
    while !rest.is_empty() {
        let piece = body.read(rest.clone());
        encoder.write(&piece)?;
        rest.start += piece.len();
    }
    encoder.finish()
}
