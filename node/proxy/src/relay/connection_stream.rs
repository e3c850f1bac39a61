//! The stream of a forwarded connection as one side of a splice.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_link::tunnel::{FrameReader, FrameWriter};
use graticule_node_mesh::framing::{BodyLength, ConnectionFrame, ConnectionProtocol};
use graticule_node_policy::policy::TenantId;
use quinn::WriteError;
use smallvec::SmallVec;
use tokio::sync::Mutex;

use crate::shutdown_notice::ShutdownSignal;
use crate::splice::{CHUNK_BYTES_MAX, Side};

/// Either end of an accepted connection.
pub(crate) struct ConnectionStream {
    tenant: TenantId,
    reader: RefCell<FrameReader<ConnectionProtocol>>,
    /// How the peer's data ends, once that is known.
    ending: Cell<Option<Result<(), ErrorKind>>>,
    /// `None` after the end. Only one task uses it, for data and for the notice of a drain.
    writer: Mutex<Option<FrameWriter>>,
    stopped: RefCell<Pin<Box<dyn Future<Output = ()>>>>,
    role: Role,
    /// Begins when the forwarding node drains.
    pub(crate) closing: ShutdownSignal,
}

pub(super) enum Role {
    Forwarding { _counted: Rc<()> },
    Receiving,
}

impl ConnectionStream {
    pub(super) fn new(
        tenant: TenantId,
        reader: FrameReader<ConnectionProtocol>,
        mut writer: FrameWriter,
        role: Role,
    ) -> Self {
        writer.set_length(BodyLength::Unknown);
        Self {
            tenant,
            reader: RefCell::new(reader),
            ending: Cell::new(None),
            closing: ShutdownSignal::default(),
            stopped: RefCell::new(Box::pin(writer.stopped())),
            writer: Mutex::new(Some(writer)),
            role,
        }
    }

    /// Tells the receiving node that this one drains.
    pub(crate) async fn announce_closing(&self) {
        if let Some(writer) = &mut *self.writer.lock().await {
            // This fails only if the connection has ended.
            let _ = writer.closing().await;
        }
    }

    /// Joins the data of all packets that have arrived, so that it takes one system call to pass it on.
    fn poll_read(&self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        let mut reader = self.reader.borrow_mut();
        let mut pieces = SmallVec::<[Bytes; 4]>::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES_MAX && self.ending.get().is_none() {
            match reader.poll_next(cx) {
                Poll::Pending => break,
                Poll::Ready(Ok(Some(ConnectionFrame::Data(piece)))) => {
                    bytes += piece.len();
                    pieces.push(piece);
                }
                Poll::Ready(Ok(Some(ConnectionFrame::End))) => self.ending.set(Some(Ok(()))),
                Poll::Ready(Ok(Some(ConnectionFrame::Closing))) => self.closing.begin(),
                Poll::Ready(_) => self.ending.set(Some(Err(ErrorKind::ConnectionReset))),
            }
        }
        Poll::Ready(match (pieces.len(), self.ending.get()) {
            (0, None) => return Poll::Pending,
            (0, Some(Err(kind))) => Err(kind.into()),
            (0 | 1, _) => Ok(pieces.pop()),
            _ => Ok(Some(pieces.concat().into())),
        })
    }
}

impl Side for ConnectionStream {
    async fn read(&self) -> io::Result<Option<Bytes>> {
        poll_fn(|cx| self.poll_read(cx)).await
    }

    async fn write(&self, bytes: Bytes) -> io::Result<()> {
        // Taken, so that a cancelled write resets the stream.
        let mut slot = self.writer.lock().await;
        let mut writer = slot.take().ok_or(ErrorKind::BrokenPipe)?;
        writer.data(&self.tenant, bytes).await.map_err(broken_pipe)?;
        writer.flush().await.map_err(broken_pipe)?;
        *slot = Some(writer);
        Ok(())
    }

    async fn finish(&self) -> io::Result<()> {
        self.writer.lock().await.take().ok_or(ErrorKind::BrokenPipe)?.finish().await.map_err(broken_pipe)?;
        // A draining node must keep its tunnel until the peer has everything.
        self.closed().await;
        Ok(())
    }

    async fn closed(&self) {
        poll_fn(|cx| self.stopped.borrow_mut().as_mut().poll(cx)).await;
    }
}

impl Drop for ConnectionStream {
    fn drop(&mut self) {
        // Servers often send an error, and close with unread data. The client must get the error before the reset.
        if let (Role::Receiving, Some(writer)) = (&self.role, self.writer.get_mut().take()) {
            writer.truncate();
        }
    }
}

/// The reading side tells whether the peer has ended its data or failed.
fn broken_pipe(error: WriteError) -> io::Error {
    io::Error::new(ErrorKind::BrokenPipe, error)
}
