//! The unidirectional streams of an HTTP/3 connection: this node's control stream, and those of the client.

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};
use graticule_node_http::http3::{self, PeerStreams, Scope, UniReader};
use quinn_proto::{Connection, Dir, ReadError, StreamId, VarInt};

pub(super) struct ControlStreams {
    own: StreamId,
    /// At most SETTINGS and two GOAWAY frames.
    unsent: BytesMut,
    peer: PeerStreams,
    /// The transport limits their number.
    readers: BTreeMap<StreamId, UniReader>,
}

impl ControlStreams {
    /// Opens the control stream. Returns `None` if the client permits no such stream.
    pub(super) fn open(state: &mut Connection, head_bytes_max: usize) -> Option<Self> {
        let own = state.streams().open(Dir::Uni)?;
        state.send_stream(own).set_priority(1).ok()?;
        let mut unsent = BytesMut::new();
        http3::write_control_preface(&mut unsent, head_bytes_max);
        Some(Self { own, unsent, peer: PeerStreams::default(), readers: BTreeMap::new() })
    }

    /// Queues GOAWAY with the first request stream that is not processed.
    pub(super) fn queue_goaway(&mut self, stream_id: u64) {
        http3::write_goaway(&mut self.unsent, stream_id);
    }

    /// Passes queued frames to the library, as far as flow control permits.
    #[inline]
    pub(super) fn flush(&mut self, state: &mut Connection) {
        while !self.unsent.is_empty()
            && let Ok(written) = state.send_stream(self.own).write(&self.unsent)
        {
            self.unsent.advance(written);
        }
    }

    /// Reads a stream that the client has just opened.
    pub(super) fn accept(&mut self, state: &mut Connection, id: StreamId) -> Result<(), http3::Error> {
        self.readers.insert(id, UniReader::default());
        self.read(state, id)
    }

    /// Reads what has arrived on a stream of the client. Fails if the connection must be closed.
    pub(super) fn read(&mut self, state: &mut Connection, id: StreamId) -> Result<(), http3::Error> {
        let Some(reader) = self.readers.get_mut(&id) else { return Ok(()) };
        let mut stream = state.recv_stream(id);
        let ended = loop {
            let chunk = stream.read(true).map(|mut chunks| chunks.next(usize::MAX));
            match chunk {
                Ok(Ok(Some(chunk))) => {
                    if let Err(error) = self.peer.read(reader, &chunk.bytes) {
                        break Err(error);
                    }
                }
                Ok(Err(ReadError::Blocked)) => return Ok(()),
                _ => break reader.finish(),
            }
        };
        self.readers.remove(&id);
        match ended {
            Err(error) if error.scope == Scope::Stream => {
                // This fails if the stream has ended.
                let _ = stream.stop(VarInt::from_u32(error.code.0));
                Ok(())
            }
            ended => ended,
        }
    }
}
