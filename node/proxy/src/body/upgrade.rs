//! The data that a client sends through an upgraded connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

use super::BodyError;

/// The sender of the client's data, held by the task that has taken over the client's connection.
#[derive(Debug)]
pub struct UpgradeInput(Box<Input>);

/// Boxed, because every response has room for it.
#[derive(Debug)]
struct Input {
    sender: mpsc::Sender<Bytes>,
    idle_timeout: Option<Duration>,
}

/// The client's data as a body, which begins when the connection has been taken over. It fails if the
/// input is dropped before it is finished.
#[derive(Debug)]
pub struct UpgradeBody {
    pieces: mpsc::Receiver<Bytes>,
    ended: bool,
}

/// The client disconnected without ending its data.
#[derive(Debug, thiserror::Error)]
#[error("the client's upgraded connection ended early")]
struct BrokenOff;

/// Creates an input, and the body that receives its data.
pub fn upgrade() -> (UpgradeInput, UpgradeBody) {
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    (UpgradeInput(Box::new(Input { sender, idle_timeout: None })), UpgradeBody { pieces, ended: false })
}

impl UpgradeInput {
    /// Returns the idle timeout that replaces the node's, if the pool has one.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        self.0.idle_timeout
    }

    pub(crate) fn set_idle_timeout(&mut self, timeout: Option<Duration>) {
        self.0.idle_timeout = timeout;
    }

    /// Sends data of the client, as soon as there is room. Returns whether the body still exists.
    pub(crate) async fn pass_on(&self, piece: Bytes) -> bool {
        piece.is_empty() || self.0.sender.send(piece).await.is_ok()
    }

    /// Ends the client's data.
    pub async fn finish(self) {
        // An empty chunk marks the end; a dropped sender means that the client disconnected. The body
        // may be gone.
        let _ = self.0.sender.send(Bytes::new()).await;
    }
}

impl Body for UpgradeBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let piece = ready!(self.pieces.poll_recv(cx));
        self.ended = piece.as_ref().is_none_or(Bytes::is_empty);
        Poll::Ready(match piece {
            Some(piece) if piece.is_empty() => None,
            Some(piece) => Some(Ok(Frame::data(piece))),
            None => Some(Err(BrokenOff.into())),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::new()
    }
}

/// The maximum number of chunks that wait to be read from the body. Each is at most as long as one read.
const PIECES_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::run;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn finished_input_ends_the_body_and_dropped_input_fails_it() {
        run(async {
            let (input, mut body) = upgrade();
            assert!(input.pass_on(Bytes::from_static(b"a")).await);
            input.finish().await;
            assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "a");
            assert!(!body.is_end_stream());
            assert!(body.frame().await.is_none());
            assert!(body.is_end_stream());

            let (input, mut body) = upgrade();
            drop(input);
            assert!(body.frame().await.unwrap().is_err());
            assert!(body.frame().await.is_none());
        });
    }

    #[test]
    fn input_waits_while_the_body_is_not_read() {
        run(async {
            let (input, body) = upgrade();
            for _ in 0..PIECES_MAX {
                assert!(input.pass_on(Bytes::from_static(b"a")).await);
            }
            let soon = std::time::Duration::from_millis(1);
            assert!(tokio::time::timeout(soon, input.pass_on(Bytes::from_static(b"a"))).await.is_err());
            drop(body);
            assert!(!input.pass_on(Bytes::from_static(b"a")).await);
        });
    }
}
