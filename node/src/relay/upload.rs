//! Sends the body of a request into a tunnel.

use graticule_node_core::policy::TenantId;
use http_body::Frame;
use http_body_util::BodyExt;

use crate::body::Reader;
use crate::tunnel::{FrameWriter, Reset};

/// Sends everything that `body` yields through `writer`, as data of `tenant`.
pub(super) async fn send(tenant: TenantId, mut body: Reader, mut writer: FrameWriter) {
    while let Some(frame) = body.frame().await {
        let sent = match frame.map(Frame::into_data) {
            Err(error) => {
                tracing::debug!(%error, "the client's body ended early");
                return writer.reset(Reset::Cancelled);
            }
            Ok(Ok(chunk)) => writer.data(&tenant, chunk).await,
            Ok(Err(frame)) => {
                frame.into_trailers().iter().for_each(|trailers| writer.trailers(trailers));
                Ok(())
            }
        };
        // A peer that has its response ready stops reading, and the response shows why.
        if sent.is_err() {
            return;
        }
    }
    // As above, an error means that the peer has a response.
    let _ = writer.finish().await;
}
