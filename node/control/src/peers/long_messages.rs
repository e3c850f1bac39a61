//! Sends and receives the messages of the history, which can have many megabytes, without holding up other tasks.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_node_base::BodyError;
use quinn::{RecvStream, SendStream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::history::INLINE_BYTES_MAX;

/// Returns how long a message of this size may take.
pub(super) fn time_for(bytes: usize) -> Duration {
    HISTORY_TIMEOUT + TIME_PER_MIB * (bytes >> 20) as u32
}

/// Writes a message without copying it, and ends the stream.
pub(super) async fn write_long(stream: &mut SendStream, parts: Vec<Bytes>) -> Result<(), BodyError> {
    write_parts(stream, parts).await?;
    Ok(stream.finish()?)
}

/// Like [`write_long`], but leaves the stream open.
pub(super) async fn write_parts(stream: &mut SendStream, mut parts: Vec<Bytes>) -> Result<(), BodyError> {
    let bytes: usize = parts.iter().map(Bytes::len).sum();
    if bytes > INLINE_BYTES_MAX {
        // Heartbeats and probes go first.
        stream.set_priority(-1)?;
    }
    timeout(time_for(bytes), stream.write_all_chunks(&mut parts)).await??;
    Ok(())
}

/// Reads the rest of a stream. The time for that grows with what has arrived.
pub(super) async fn read_long(stream: &mut RecvStream, bytes_max: usize) -> Result<Bytes, BodyError> {
    let mut pieces = read_pieces(stream, bytes_max).await?;
    if pieces.len() <= 1 {
        return Ok(pieces.pop().unwrap_or_default());
    }
    let mut whole = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
    for piece in pieces {
        whole.extend_from_slice(&piece);
        tokio::task::yield_now().await;
    }
    Ok(whole.freeze())
}

/// Like [`read_long`], in pieces of about 1 MiB.
pub(super) async fn read_pieces(stream: &mut RecvStream, bytes_max: usize) -> Result<Vec<Bytes>, BodyError> {
    let started_at = Instant::now();
    let mut pieces = Vec::new();
    let mut last = BytesMut::new();
    let mut bytes = 0;
    loop {
        let time = time_for(bytes);
        let read = timeout_at(started_at + time, stream.read_chunk(READ_BYTES_MAX, true)).await;
        let read = read.map_err(|_| format!("the message takes more than {} s", time.as_secs()))?;
        let Some(chunk) = read? else { break };
        bytes += chunk.bytes.len();
        if bytes > bytes_max {
            return Err(BodyError::from(format!("more than {bytes_max} bytes")));
        }
        last.extend_from_slice(&chunk.bytes);
        if last.len() >= INLINE_BYTES_MAX {
            pieces.push(std::mem::take(&mut last).freeze());
            tokio::task::yield_now().await;
        }
    }
    pieces.extend((!last.is_empty()).then(|| last.freeze()));
    Ok(pieces)
}

/// The time for a call about the history. All documents of a large fleet take seconds on a slow link.
pub(super) const HISTORY_TIMEOUT: Duration = Duration::from_mins(1);
/// The additional time for each MiB.
pub(super) const TIME_PER_MIB: Duration = Duration::from_secs(1);
const READ_BYTES_MAX: usize = 64 * 1024;
