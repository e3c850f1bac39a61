//! Passes on the body of a gRPC call as long as it consists of messages.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_waf_core::GrpcFrames;
use http_body::{Body, Frame, SizeHint};

use super::account::Account;
use crate::body::{BoxedBody, Refused};

struct GrpcBody {
    source: BoxedBody,
    frames: GrpcFrames,
    /// `None` once nothing more is checked.
    account: Option<Account>,
    is_refused: bool,
}

pub(super) fn filter(source: BoxedBody, frames: GrpcFrames, account: Account) -> BoxedBody {
    Box::pin(GrpcBody { source, frames, account: Some(account), is_refused: false })
}

impl Body for GrpcBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        if body.is_refused {
            return Poll::Ready(None);
        }
        let frame = ready!(body.source.as_mut().poll_frame(cx)).transpose()?;
        if let Some(account) = body.account.take() {
            let data = frame.as_ref().and_then(Frame::data_ref);
            let is_last =
                data.is_none() || body.source.is_end_stream() || body.source.size_hint().exact() == Some(0);
            match body.frames.check(data.map_or(&[][..], |data| &data[..]), is_last) {
                Ok(()) => body.account = (!is_last).then_some(account),
                Err(result) => {
                    if let Some(reason) = account.close(result) {
                        body.is_refused = true;
                        return Poll::Ready(Some(Err(Refused(reason).into())));
                    }
                }
            }
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        !self.is_refused && self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint()
    }
}
