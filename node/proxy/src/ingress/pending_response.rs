//! Tracks one request on its connection until its response has been sent.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers;
use http::{StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use super::connection_monitor::Activity;
use super::remainder::Remainder;
use super::upgraded_connection::UpgradeTarget;
use crate::message::Response;
use crate::response_body::ResponseBody;

pin_project! {
    /// A response that is being prepared. This is not an async block, which would store the handler's
    /// future twice.
    pub(super) struct PendingResponse<F> {
        #[pin]
        response_future: Option<F>,
        activity: Option<Activity>,
        info: RequestInfo,
        // A response that waits until the informational responses before it have been sent.
        waiting: Option<Box<Response<ResponseBody>>>,
    }
}

/// The properties of a request that determine the form of its response.
#[derive(Debug)]
pub(super) struct RequestInfo {
    pub(super) version: Version,
    /// Whether it is a HEAD request, whose response has no content.
    pub(super) is_head: bool,
    /// The unread part of the body of an HTTP/1 request; `None` if the body is empty or the version is
    /// a later one.
    pub(super) remainder: Option<Rc<Remainder>>,
}

/// A response body, which keeps its connection busy until it is dropped.
#[derive(Debug)]
pub(super) struct TrackedBody {
    body: ResponseBody,
    has_content: bool,
    /// The error of the body, until it is reported.
    failure: Option<BodyError>,
    /// What an upgraded stream is connected to after the response head.
    upgrade: Option<Box<UpgradeTarget>>,
    _activity: Option<Activity>,
}

impl<F> PendingResponse<F> {
    /// Creates the response to one request. `response_future` is `None` if the request's head exceeds a limit.
    pub(super) fn new(response_future: Option<F>, activity: Activity, info: RequestInfo) -> Self {
        Self { response_future, activity: Some(activity), info, waiting: None }
    }
}

/// Adapts a response with status 101 to the client's version of HTTP, and connects the client to the
/// upstream side.
fn switch(
    response: Response<ResponseBody>,
    activity: Option<Activity>,
    version: Version,
) -> Response<TrackedBody> {
    let (mut status, mut fields, body) = response.into_parts();
    let mut upgrade = None;
    match (UpgradeTarget::of(body), &activity) {
        (Some(takeover), _) if version >= Version::HTTP_2 => {
            headers::upgrade_response_to_connect(&mut status, &mut fields);
            upgrade = Some(Box::new(takeover));
        }
        (Some(takeover), Some(activity)) => {
            fields.insert("connection", "upgrade");
            activity.monitor().set_upgrade_target(takeover);
        }
        // The client did not request an upgrade. The gateway forwards no such response.
        _ => status = StatusCode::BAD_GATEWAY,
    }
    let body = ResponseBody::own(Bytes::new());
    let body = TrackedBody { body, has_content: true, failure: None, upgrade, _activity: activity };
    Response::from_parts(status, fields, body)
}

/// Adds `connection: close` to the response if the connection closes after it.
fn announce_close(response: &mut Response<ResponseBody>, info: &RequestInfo, activity: &Activity) {
    // A client that sends no further request, or was too slow, does not need the connection to stay
    // open.
    let keep_alive =
        !activity.monitor().is_last_request() && response.status() != StatusCode::REQUEST_TIMEOUT;
    if info.remainder.as_ref().is_some_and(|remainder| remainder.decide_close(keep_alive)) {
        activity.monitor().set_closes_during_upload();
    }
    if activity.monitor().closes_during_upload() || activity.is_last() {
        response.headers_mut().insert("connection", "close");
    }
}

/// Adds the length of a body that is not sent, for the response to `HEAD`.
fn declare_length(response: &mut Response<ResponseBody>) {
    let body = response.body();
    let length = body.size_hint().exact().filter(|_| !body.is_end_stream());
    if let Some(length) = length.filter(|_| !response.headers().contains("content-length")) {
        response.headers_mut().append("content-length", length.to_string());
    }
}

impl<F: Future<Output = Response<ResponseBody>>> Future for PendingResponse<F> {
    type Output = Response<TrackedBody>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = match (this.waiting.take(), this.response_future.as_pin_mut()) {
            (Some(response), _) => *response,
            (None, Some(response_future)) => ready!(response_future.poll(cx)),
            (None, None) => head_too_large(),
        };
        let informational = this.activity.as_ref().map(|activity| activity.monitor().informational());
        if informational.is_some_and(|informational| informational.poll_written(cx).is_pending()) {
            *this.waiting = Some(Box::new(response));
            return Poll::Pending;
        }
        let activity = this.activity.take();
        let info = &*this.info;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Poll::Ready(switch(response, activity, info.version));
        }
        // Later versions announce the close with a frame, and delimit requests by themselves.
        if info.version >= Version::HTTP_2 {
            response.headers_mut().remove("connection");
            response.headers_mut().remove("upgrade");
        } else if let Some(activity) = &activity {
            announce_close(&mut response, info, activity);
        }
        if info.is_head {
            declare_length(&mut response);
        }
        let has_content = !info.is_head;
        Poll::Ready(response.map(|body| TrackedBody {
            body,
            has_content,
            failure: None,
            upgrade: None,
            _activity: activity,
        }))
    }
}

/// Returns an empty response, like the HTTP library's own to heads that it rejects.
fn head_too_large() -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::own(Bytes::new()));
    *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    response
}

impl TrackedBody {
    /// Records that the client has given up before this response began.
    pub(super) fn record_departure(&mut self) {
        self.body.record_departure();
    }

    /// Takes what the stream is connected to after this response; `None` unless the response
    /// accepts an upgrade.
    pub(super) fn take_upgrade(&mut self) -> Option<UpgradeTarget> {
        self.upgrade.take().map(|upgrade| *upgrade)
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if !self.has_content {
            return Poll::Ready(None);
        }
        if let Some(failure) = self.failure.take() {
            return Poll::Ready(Some(Err(failure)));
        }
        match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Err(failure)) => {
                // When a body fails, the HTTP libraries discard what they have not written yet,
                // including the head. They write it while the body is pending.
                self.failure = Some(failure);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        !self.has_content || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.has_content { self.body.size_hint() } else { SizeHint::with_exact(0) }
    }
}
