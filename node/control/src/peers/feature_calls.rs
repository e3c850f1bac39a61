//! Carries calls about certificates between nodes.

use std::rc::Weak;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use graticule_gossip_core::{RegionName, View};
use graticule_node_acme_core::{Answer, Call};
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::{ProtocolVersion, StreamKind};
use graticule_node_tls::identity::protocol_version;
use quinn::{RecvStream, SendStream};

use super::streams::{exchange, read_all};
use super::{Link, Mesh};

/// Answers the calls of peers.
pub(crate) trait CertificateHandler {
    /// `from` is the region in the peer's certificate.
    fn answer(&self, from: RegionName, call: Call) -> LocalBoxFuture<'_, Option<Answer>>;
}

impl Mesh {
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    pub(super) async fn answer_about_certificates(
        &self,
        link: &Link,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let call = serde_json::from_slice(&read_all(&mut receiver, Call::BYTES_MAX).await?)?;
        let answer = match self.certificates.get().and_then(Weak::upgrade) {
            Some(handler) => handler.answer(link.peer.region.clone(), call).await.ok_or("no answer")?,
            None => Answer::Disabled,
        };
        sender.write_chunk(serde_json::to_vec(&answer)?.into()).await?;
        Ok(sender.finish()?)
    }
}

impl Link {
    /// Returns `None` if there is no valid answer within 5 s.
    pub(crate) async fn call_about_certificates(&self, call: &Call) -> Option<Answer> {
        if protocol_version(&self.connection) < ProtocolVersion::V4 {
            return Some(Answer::Disabled);
        }
        let call = serde_json::to_vec(call).ok()?;
        let answer = exchange(&self.connection, StreamKind::Certificates, &call, Answer::BYTES_MAX).await;
        let answer = answer.inspect_err(
            |error| tracing::debug!(node = %self.peer.node, %error, "cannot call a node about certificates"),
        );
        // An error of the parser is not logged, because it may quote a key.
        serde_json::from_slice(&answer.ok()?).ok()
    }
}
