//! Finds out whether a request that was sent through a lost tunnel has reached a backend, so that it can be retried safely.
//!
//! Over the next tunnel, the edge asks the serving node to *seal* the earlier one: to pass no more of its unsafe requests to
//! backends, and to return its watermark. This module has both sides of that call.

use std::rc::Rc;

use graticule_node_base::BodyError;
use graticule_node_link::tunnel::{FrameReader, FrameWriter, Session, Watermarks, tunnel_id};
use graticule_node_mesh::framing::{SealDecoder, SealFrame, SealProtocol, StreamKind};
use quinn::StreamId;

use super::tunnels::Tunnel;

/// Waits until `tunnel` has another connection than that of `session`, and has the peer seal the latter. Returns whether
/// the request on `stream` is unprocessed and will remain so. `false` proves nothing: the peer may have been restarted.
pub(super) async fn is_unprocessed(tunnel: &Tunnel, session: &Rc<Session>, stream: StreamId) -> bool {
    let Some(id) = tunnel_id(session.connection()) else { return false };
    let mut asked = Rc::clone(session);
    loop {
        asked = tunnel.successor_of(&asked).await;
        match call(&asked, SealFrame::Seal(id)).await {
            Ok(Some(SealFrame::Sealed { unprocessed_from })) => {
                return unprocessed_from.is_some_and(|first| stream.index() >= first);
            }
            Ok(_) => return false,
            Err(error) => {
                tracing::debug!(node = %tunnel.target.node, %error, "cannot seal an earlier tunnel");
            }
        }
    }
}

async fn call(session: &Rc<Session>, frame: SealFrame) -> Result<Option<SealFrame>, BodyError> {
    let (sender, receiver) = session.connection().open_bi().await?;
    let mut opening = FrameWriter::buffer();
    opening.extend_from_slice(&StreamKind::Seal.preface());
    FrameWriter::new(Rc::clone(session), sender, opening).seal(frame).await?;
    Ok(FrameReader::new(receiver, SealDecoder::default()).next().await?)
}

/// Answers a seal stream. The caller must set a deadline.
pub(super) async fn answer(
    watermarks: &Watermarks,
    mut reader: FrameReader<SealProtocol>,
    writer: FrameWriter,
) -> Result<(), BodyError> {
    let Some(SealFrame::Seal(id)) = reader.next().await? else {
        return Err("a seal stream does not name a tunnel".into());
    };
    Ok(writer.seal(SealFrame::Sealed { unprocessed_from: watermarks.seal(id) }).await?)
}
