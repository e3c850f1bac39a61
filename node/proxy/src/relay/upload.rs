//! Sends the body of a request into a tunnel.

use graticule_node_link::tunnel::{FrameWriter, Reset};
use graticule_node_policy::policy::TenantId;
use http_body::Frame;

use crate::body::Reader;

/// Sends everything that `body` yields through `writer`, as data of `tenant`.
pub(super) async fn send(tenant: TenantId, mut body: Reader, mut writer: FrameWriter) {
    // If a write fails, the peer has its response ready and has stopped reading. The response shows why.
    loop {
        let Ok(frame) = writer.next_frame(&mut body).await else { return };
        let Some(frame) = frame else { break };
        let sent = match frame.map(Frame::into_data) {
            Err(error) => {
                tracing::debug!(%error, "the client's body ended early");
                return writer.reset(Reset::Cancelled);
            }
            Ok(Ok(chunk)) => writer.data(&tenant, chunk).await,
            Ok(Err(frame)) => {
                if let Ok(trailers) = frame.into_trailers() {
                    writer.trailers(&trailers);
                }
                Ok(())
            }
        };
        if sent.is_err() {
            return;
        }
    }
    let _ = writer.finish().await;
}
