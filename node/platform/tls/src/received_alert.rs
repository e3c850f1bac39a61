//! Remembers the alert with which a TLS server has ended a connection.
//!
//! In TLS 1.3, a server refuses a client certificate only after the client's handshake has succeeded. The alert then fails
//! the first read, and the libraries of HTTP reduce that error to a text or to a closed connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

use graticule_node_base::tls_alert::TlsAlert;
use graticule_node_runtime::world::{ByteStream, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The last alert of one server, until a new connection has received data. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct ReceivedAlert(Arc<AtomicU8>);

impl ReceivedAlert {
    /// Returns the alert, if there is one.
    pub fn get(&self) -> Option<TlsAlert> {
        let code = self.0.load(Ordering::Relaxed);
        (code != 0).then_some(TlsAlert(code))
    }

    /// Records the alert that has caused `error`, or that there was none.
    pub fn record(&self, error: &io::Error) {
        let code = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::AlertReceived(alert)) => u8::from(*alert),
            _ => 0,
        };
        self.0.store(code, Ordering::Relaxed);
    }

    /// Forgets the alert.
    pub fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns a stream of TLS that records an alert which comes before any data.
    pub fn watch(&self, stream: impl ByteStream + 'static) -> Stream {
        Box::new(Watched { stream, alert: Some(self.clone()) })
    }
}

struct Watched<S> {
    stream: S,
    /// `None` after the first read.
    alert: Option<ReceivedAlert>,
}

impl<S: ByteStream> Watched<S> {
    /// Looks for the alert after a failed write, because nothing may be read any more.
    fn written<T>(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if matches!(result, Poll::Ready(Err(_))) && self.alert.is_some() {
            // The runtime may not have noticed yet that the broken socket is readable. The write then fails again.
            let _ = std::task::ready!(Pin::new(self).poll_read(cx, &mut ReadBuf::new(&mut [])));
        }
        result
    }
}

impl<S: ByteStream> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = std::task::ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        match (self.alert.take(), &result) {
            (Some(alert), Err(error)) => alert.record(error),
            (Some(alert), Ok(())) => alert.clear(),
            (None, _) => {}
        }
        Poll::Ready(result)
    }
}

impl<S: ByteStream> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, data);
        self.written(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.written(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        self.written(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
