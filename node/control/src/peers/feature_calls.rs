//! Carries the calls of features between nodes. The mesh does not read them.

use std::fmt::Debug;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_tls::identity::PeerIdentity;
use quinn::{RecvStream, SendStream};

use super::streams::{exchange, read_all};
use super::{Link, Mesh};

/// Answers the calls of peers on one kind of stream. The mesh owns it, so it must not own the mesh.
pub trait CallHandler: Debug {
    fn kind(&self) -> StreamKind;

    fn call_bytes_max(&self) -> usize;

    /// `from` is what the caller's certificate says.
    fn answer<'a>(
        &'a self,
        from: &'a PeerIdentity,
        call: Bytes,
    ) -> LocalBoxFuture<'a, Result<Vec<u8>, BodyError>>;
}

impl Mesh {
    /// Passes calls to `handler`. Add it before the mesh runs, so that no peer finds it missing.
    pub fn add_handler(&self, handler: Rc<dyn CallHandler>) {
        self.handlers.borrow_mut().push(handler);
    }

    pub(super) async fn answer_feature_call(
        &self,
        kind: StreamKind,
        link: &Link,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let handler = self.handlers.borrow().iter().find(|handler| handler.kind() == kind).cloned();
        let handler = handler.ok_or("this node has no handler for the stream")?;
        let call = read_all(&mut receiver, handler.call_bytes_max()).await?;
        sender.write_chunk(handler.answer(&link.peer, call).await?.into()).await?;
        Ok(sender.finish()?)
    }
}

impl Link {
    /// Calls the peer's [`CallHandler`] for `kind`. Fails if there is no answer within 5 s.
    pub async fn call_feature(
        &self,
        kind: StreamKind,
        call: &[u8],
        answer_bytes_max: usize,
    ) -> Result<Bytes, BodyError> {
        exchange(&self.connection, kind, call, answer_bytes_max).await
    }
}
