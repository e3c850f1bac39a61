//! What a fetch asks a backend for, and how the client's own range and conditions are answered from the response.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_cache_core::{
    ByteRange, Part, is_not_modified, remove_conditions, requested_range, to_not_modified, unsatisfiable,
};
use graticule_node_http::headers::Headers;
use http::StatusCode;
use http_body::Body;
use tokio::time::timeout;

use super::fill::Progress;
use super::source::Source;
use crate::message::Response;
use crate::response_body::ResponseBody;

/// How a fetch changes the range and the conditional headers of the client's request before it sends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// With the client's range and conditions, because they are signed, or the response is unlikely to be stored.
    Unchanged,
    /// Without them.
    Whole,
    /// Without the conditions, and with a range of whole slices.
    Slices(ByteRange),
}

/// A response from which the client's cannot be made. The request has to be sent again, unchanged.
pub(super) struct Unsuitable;

impl Form {
    pub(super) fn apply(self, request: &mut Headers) {
        if self != Self::Unchanged {
            remove_conditions(request);
        }
        if let Self::Slices(range) = self {
            request.insert("range", range.to_string());
        }
    }

    /// Turns the response to a `GET` in this form into the one for the client's `request`. It has a `fill` if it is being
    /// stored.
    pub(super) async fn answer(
        self,
        request: &Headers,
        response: &mut Response<ResponseBody>,
        fill: Option<&Progress>,
    ) -> Result<(), Unsuitable> {
        let status = response.status();
        if self != Self::Unchanged && is_not_modified(request, status, response.headers()) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            *response.body_mut() = ResponseBody::own(Bytes::new());
            to_not_modified(response.headers_mut());
            return Ok(());
        }
        let range = ByteRange::of(request);
        let part = part_of(response);
        match (status, self) {
            (StatusCode::OK, _) if range.is_none() => Ok(()),
            (StatusCode::OK, Self::Whole) => match (part, fill) {
                (Some(part), _) => select(request, response, &part),
                (None, Some(fill)) => {
                    let length = timeout(LENGTH_TIMEOUT, fill.length()).await.ok().flatten();
                    select(request, response, &Part::whole(length.ok_or(Unsuitable)?))
                }
                (None, None) => Err(Unsuitable),
            },
            // The backend ignores ranges, so the whole response is right too.
            (StatusCode::OK, _) => {
                if let (Some(part), Some(_)) = (part, fill) {
                    let _ = select(request, response, &part);
                }
                Ok(())
            }
            (StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE, Self::Slices(sent))
                if range != Some(sent) || request.contains("if-range") =>
            {
                select(request, response, &part.ok_or(Unsuitable)?)
            }
            (_, Self::Slices(sent)) if may_refuse_range(status) && range != Some(sent) => Err(Unsuitable),
            _ => Ok(()),
        }
    }
}

/// Returns whether backends also use this status for a range that they cannot parse, or that ends after their object.
pub(super) fn may_refuse_range(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 500 | 501)
}

pub(super) fn part_of(response: &Response<ResponseBody>) -> Option<Part> {
    Part::of(response.status(), response.headers(), response.body().size_hint().exact())
}

/// Reduces a response with `part` to what the request asks for, or to the beginning of that. On an error, it is unchanged.
fn select(request: &Headers, response: &mut Response<ResponseBody>, part: &Part) -> Result<(), Unsuitable> {
    let span = match requested_range(request, response.headers(), part.length) {
        None if part.is_whole() => {
            *response.status_mut() = StatusCode::OK;
            part.describe_whole(response.headers_mut());
            part.span.clone()
        }
        Some(range) if range.is_empty() => {
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
            *response.headers_mut() = unsatisfiable(part.length);
            0..0
        }
        Some(range)
            if part.span.contains(&range.start) && range.start - part.span.start <= SKIPPED_BYTES_MAX =>
        {
            let selected = Part { span: range.start..range.end.min(part.span.end), length: part.length };
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            selected.describe(response.headers_mut());
            selected.span
        }
        _ => return Err(Unsuitable),
    };
    response.headers_mut().insert("content-length", span.len().to_string());
    response.body_mut().wrap(|body| Source::new(body, part.span.start).excerpt(span));
    Ok(())
}

/// A client gets its range sooner from another request than after more bytes of this one.
pub(super) const SKIPPED_BYTES_MAX: usize = 8 << 20;
/// How long a range waits for the end of a body whose length is not announced.
const LENGTH_TIMEOUT: Duration = Duration::from_secs(5);
