//! Holds the data that the streams of one HTTP/2 connection have received and not read yet.
//!
//! The HTTP library keeps each DATA frame separately. For small frames, such as gRPC messages, that takes
//! many times the memory of a window, and its only remedy is to close the whole connection. So the frames that
//! wait for slow readers are regularly joined into blocks. Their credit is returned only when they are read,
//! which leaves it to flow control to slow the sender.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;

/// The inboxes of a connection's streams. Their places are reused, so that a stream needs no allocation.
#[derive(Debug, Default)]
pub(super) struct Inboxes {
    entries: Vec<Option<Inbox>>,
    free: Vec<usize>,
}

/// The receiving side of one stream.
#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) stream: RecvStream,
    /// Data that precedes what `stream` holds.
    blocks: VecDeque<BytesMut>,
    /// The length of all blocks.
    bytes: usize,
}

impl Inboxes {
    /// Adds a stream, and returns its index.
    pub(super) fn insert(&mut self, stream: RecvStream) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() - 1
        });
        self.entries[index] = Some(Inbox { stream, blocks: VecDeque::new(), bytes: 0 });
        index
    }

    /// Returns the inbox at an index; `None` if it was removed.
    pub(super) fn get(&mut self, index: usize) -> Option<&mut Inbox> {
        self.entries.get_mut(index)?.as_mut()
    }

    /// Drops the stream at an index.
    pub(super) fn remove(&mut self, index: usize) {
        self.entries[index] = None;
        self.free.push(index);
    }

    /// Takes all unread frames from the HTTP library.
    pub(super) fn join_frames(&mut self) {
        self.entries.iter_mut().flatten().for_each(Inbox::join_frames);
    }
}

impl Inbox {
    /// Returns the next data, and lets the peer send as much again.
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let polled = match self.blocks.pop_front() {
            Some(block) => {
                self.bytes -= block.len();
                Poll::Ready(Some(Ok(block.freeze())))
            }
            None => self.stream.poll_data(cx),
        };
        if let Poll::Ready(Some(Ok(data))) = &polled {
            // This fails only on a closed stream, which needs no flow-control window.
            let _ = self.stream.flow_control().release_capacity(data.len());
        }
        polled
    }

    /// Returns whether the stream has ended, and everything was read.
    pub(super) fn is_end_stream(&self) -> bool {
        self.blocks.is_empty() && self.stream.is_end_stream()
    }

    fn join_frames(&mut self) {
        // The stream is polled only while it has data. A pending poll would replace the waker of its reader.
        let unread_bytes = self.stream.flow_control().used_capacity();
        let mut cx = Context::from_waker(Waker::noop());
        while self.bytes < unread_bytes
            && let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut cx)
        {
            self.bytes += data.len();
            match self.blocks.back_mut() {
                Some(block) if block.len() + data.len() <= BLOCK_BYTES_MAX => block.extend_from_slice(&data),
                _ => self.blocks.push_back(BytesMut::from(&data[..])),
            }
        }
    }
}

/// The length up to which frames are joined.
const BLOCK_BYTES_MAX: usize = 16 * 1024;
