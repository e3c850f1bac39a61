//! Forwards bytes in both directions on an upgraded client connection.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::body::{AdaptiveBuffer, UpgradeInput};
use crate::response_body::ResponseBody;

/// The upstream side of an upgraded connection.
#[derive(Debug)]
pub(super) struct UpgradeTarget {
    /// Data for the client.
    body: ResponseBody,
    /// Receives the client's data.
    input: UpgradeInput,
}

impl UpgradeTarget {
    /// Returns the upstream side of a response with status 101; `None` if its request did not ask for an
    /// upgrade.
    pub(super) fn of(mut body: ResponseBody) -> Option<Self> {
        let input = body.take_input()?;
        Some(Self { body, input })
    }

    /// Forwards bytes between the client's `stream`, from which `opening` has already been read, and the
    /// upstream side.
    ///
    /// The end of the client's data is forwarded, and the response continues. The end of the response
    /// ends the connection, and so does an idle time of `rest_max`, unless the pool has its own.
    pub(super) async fn carry<T>(self, stream: T, opening: Bytes, rest_max: Duration)
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let rest_max = self.input.idle_timeout().unwrap_or(rest_max);
        let (reader, writer) = tokio::io::split(stream);
        let moved = Cell::new(true);
        let carrying = async {
            let mut receiving = std::pin::pin!(receive(reader, opening, self.input, &moved));
            let mut sending = std::pin::pin!(send(self.body, writer, &moved));
            tokio::select! {
                biased;
                // Closing a connection with unread bytes resets it, and the reset can overtake the last
                // data.
                () = &mut sending => drop(timeout(LINGER, receiving).await),
                ended = &mut receiving => if ended.is_ok() { sending.await },
            }
        };
        tokio::select! {
            biased;
            () = carrying => {}
            () = rest(&moved, rest_max) => tracing::debug!("closed an idle upgraded connection"),
        }
    }
}

/// Forwards the client's data to its end. Discards it once the upstream side has stopped reading. Fails
/// if the client has disconnected.
async fn receive<T: AsyncRead>(
    mut reader: ReadHalf<T>,
    opening: Bytes,
    input: UpgradeInput,
    moved: &Cell<bool>,
) -> std::io::Result<()> {
    let mut is_accepting = input.pass_on(opening).await;
    let mut pieces = AdaptiveBuffer::default();
    while reader.read_buf(pieces.read_buffer()).await? > 0 {
        moved.set(true);
        let piece = pieces.take();
        is_accepting = is_accepting && input.pass_on(piece).await;
    }
    input.finish().await;
    Ok(())
}

/// Forwards data from the upstream side to the client. If the body fails, the client gets no orderly end
/// of the stream.
async fn send<T: AsyncWrite>(mut body: ResponseBody, mut writer: WriteHalf<T>, moved: &Cell<bool>) {
    let sending = async {
        while let Some(frame) = body.frame().await {
            let Ok(piece) = frame.map_err(std::io::Error::other)?.into_data() else { continue };
            writer.write_all(&piece).await?;
            writer.flush().await?;
            moved.set(true);
        }
        writer.shutdown().await
    };
    if let Err(error) = sending.await {
        tracing::debug!(%error, "upgraded connection failed");
    }
}

/// Completes when no data has been transferred for `rest_max`, or up to a quarter of that later.
async fn rest(moved: &Cell<bool>, rest_max: Duration) {
    let mut idle_checks = 0;
    loop {
        idle_checks = if moved.replace(false) { 0 } else { idle_checks + 1 };
        if idle_checks == IDLE_CHECKS {
            return;
        }
        tokio::time::sleep(rest_max / IDLE_CHECKS).await;
    }
}

/// How often a connection is looked at within its idle timeout.
const IDLE_CHECKS: u32 = 4;
/// How long a client may take to close the connection after its last data.
const LINGER: Duration = Duration::from_secs(1);
