//! Applies the rules for fields to a response. No byte of its body leaves before all of it is edited.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_fields::begins_container;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::FieldEdits;
use graticule_node_routing::retry::Failure;
use http::{Method, StatusCode};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep, timeout};

use super::conditions::EntityTags;
use super::editor::{Editor, Job, Unreadable, describe, remove_digests};
use super::media_type::MediaType;
use crate::body::{Codings, Share};
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::json_work::poll_turn;
use crate::response_body::{FRAME_BYTES_MAX, Parts, ResponseBody};

/// Why a response is not sent.
#[derive(Clone, Copy, derive_more::From)]
enum Stop {
    #[from]
    Unreadable(Unreadable),
    /// Its body has broken off, or has not ended in time.
    Backend(Reason),
}

/// The part of the worker's buffers that one response holds.
struct Memory {
    share: Share,
    reserved_bytes: usize,
    /// What is reserved for a body of unknown length.
    guess_bytes: usize,
}

/// Makes a request ask for the whole content, without a coding.
pub(super) fn ask_for_whole(head: &mut UpstreamRequest) {
    for name in ["range", "if-range", "request-range"] {
        head.headers.remove(name);
    }
    head.headers.insert("accept-encoding", "identity");
}

/// Returns the response for the client, with its entity tags if it has an `ETag`.
pub(super) async fn edit(
    editor: &Editor<'_>,
    mut edits: FieldEdits,
    method: &Method,
    response: Response<ResponseBody>,
) -> Result<(Response<ResponseBody>, Option<EntityTags>), Failure> {
    if edits.is_empty() {
        return Ok((response, None));
    }
    let (status, mut headers, body) = response.into_parts();
    if status == StatusCode::SWITCHING_PROTOCOLS {
        return Err(failure(editor, method, Unreadable::NotWhole.into()));
    }
    headers.remove("accept-ranges");
    let backend_tag = headers.get("etag").map(<[u8]>::to_vec);
    edits.exempt(MediaType::of(&headers).essence);
    if edits.is_empty() {
        return Ok((Response::from_parts(status, headers, body), backend_tag.map(EntityTags::of_unedited)));
    }
    remove_digests(&mut headers);
    // A signature of the original confirms guesses as a digest does (RFC 9421, and RFC 7515, appendix F).
    for name in ["signature", "signature-input", "x-jws-signature"] {
        headers.remove(name);
    }
    if method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        // They describe the original.
        headers.remove("content-length");
        headers.remove("content-encoding");
        return Ok((Response::from_parts(status, headers, ResponseBody::own(Bytes::new())), None));
    }
    if body.is_end_stream() {
        return Ok((Response::from_parts(status, headers, body), None));
    }
    let edited = edit_body(editor, edits, status, &mut headers, body, backend_tag).await;
    let (body, tags) = match edited.map_err(|stop| failure(editor, method, stop)) {
        Ok(edited) => edited,
        // These statuses mean the same without a body. An empty 200 would pass for the content.
        Err(_) if matches!(status.as_u16(), 201 | 202 | 205 | 300..) => {
            for name in BODY_HEADERS {
                headers.remove(name);
            }
            describe(&mut headers, &Bytes::new());
            (ResponseBody::own(Bytes::new()), None)
        }
        Err(failure) => return Err(failure),
    };
    Ok((Response::from_parts(status, headers, body), tags))
}

/// Logs why a body is not sent, and returns that as the failure of its attempt.
fn failure(editor: &Editor<'_>, method: &Method, stop: Stop) -> Failure {
    Failure::sent(match stop {
        Stop::Backend(reason) => reason,
        // An edge takes this reason for a proof that no backend has the request, and sends it again.
        Stop::Unreadable(Unreadable::Overloaded) if method.is_safe() => Reason::Overloaded,
        Stop::Unreadable(cause) => {
            tracing::debug!(tenant = editor.tenant.as_str(), %cause, "cannot apply the rules for fields to a response");
            Reason::ResponseUnreadable
        }
    })
}

/// Changes `headers` only if it succeeds.
async fn edit_body(
    editor: &Editor<'_>,
    edits: FieldEdits,
    status: StatusCode,
    headers: &mut Headers,
    mut body: ResponseBody,
    backend_tag: Option<Vec<u8>>,
) -> Result<(ResponseBody, Option<EntityTags>), Stop> {
    // A range of bytes can be JSON in which values have other pointers. Some APIs count items instead.
    let is_in_bytes = |range: &[u8]| range.get(..5).is_some_and(|unit| unit.eq_ignore_ascii_case(b"bytes"));
    let is_range =
        status == StatusCode::PARTIAL_CONTENT && headers.get_only("content-range").is_none_or(is_in_bytes);
    let media_type = MediaType::of(headers);
    if is_range || media_type.is_stream() {
        return Err(Unreadable::NotWhole.into());
    }
    let is_declared_json = media_type.is_json();
    let codings = Codings::of(headers).map_err(Unreadable::from)?;
    let bytes_max = edits.body_bytes_max();
    let guess_bytes = bytes_max.min(GUESS_BYTES_MAX).min(editor.gateway.settings.buffered_bytes_max / 4);
    let mut memory = Memory { share: editor.share(), reserved_bytes: 0, guess_bytes };
    let reading = read(&mut body, bytes_max, is_declared_json || codings.is_some(), &mut memory);
    let original =
        timeout(editor.body_timeout, reading).await.map_err(|_| Stop::Backend(Reason::BackendTimeout))??;
    drop(body);

    let output = if original.is_empty() {
        original
    } else {
        if codings.is_some() {
            memory.reserve(guess_bytes).await?;
        }
        editor.run(Job { body: original, codings, edits, is_declared_json }).await?
    };
    let is_counted = output.len() > UNCOUNTED_BYTES_MAX;
    if is_counted && !memory.share.resize(output.len()) {
        return Err(Unreadable::Overloaded.into());
    }
    let tags = match backend_tag {
        Some(backend_tag) if status.is_success() && !output.is_empty() => {
            let content = output.clone();
            let job = move || EntityTags::of_edited(backend_tag, &content);
            let tags = editor.work().run(output.len(), job).await.map_err(|_| Unreadable::Overloaded)?;
            headers.insert("etag", &tags.client);
            Some(tags)
        }
        _ => None,
    };
    describe(headers, &output);
    let body = if is_counted {
        ResponseBody::boxed(Parts::new(output, FRAME_BYTES_MAX, Some(memory.share)))
    } else {
        ResponseBody::own(output)
    };
    Ok((body, tags))
}

/// Reads a body without its trailers. Unless it `may_begin_freely`, it must begin like an object or array.
async fn read(
    body: &mut ResponseBody,
    bytes_max: usize,
    may_begin_freely: bool,
    memory: &mut Memory,
) -> Result<Bytes, Stop> {
    let declared = body.size_hint().exact();
    if declared.is_some_and(|bytes| bytes > bytes_max as u64) {
        return Err(Unreadable::TooLarge.into());
    }
    let declared = declared.unwrap_or(0) as usize;
    memory.reserve(declared).await?;
    let mut whole = Vec::with_capacity(declared);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Stop::Backend(Reason::BackendFailed))?;
        let Some(data) = frame.data_ref() else { break };
        let bytes = whole.len() + data.len();
        if bytes > bytes_max {
            return Err(Unreadable::TooLarge.into());
        }
        if whole.is_empty() && !may_begin_freely && !begins_container(data) {
            return Err(Unreadable::MediaType.into());
        }
        if bytes > memory.reserved_bytes.max(UNCOUNTED_BYTES_MAX) {
            // Bodies that each held a little and waited for more would block each other.
            memory.reserve(bytes.next_multiple_of(memory.guess_bytes)).await?;
        }
        whole.extend_from_slice(data);
        poll_fn(|cx| poll_turn(cx, FRAME_COST_BYTES + data.len() / COPIED_BYTES_PER_COST)).await;
    }
    Ok(whole.into())
}

impl Memory {
    /// Waits for room, with some to spare for what the rules add. The backend has done its work, so that is better than
    /// a refusal.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Unreadable> {
        if bytes <= self.reserved_bytes.max(UNCOUNTED_BYTES_MAX) {
            return Ok(());
        }
        let deadline = Instant::now() + MEMORY_WAIT_MAX;
        while !self.share.try_grow_to(bytes + bytes / 8) {
            if Instant::now() >= deadline {
                return Err(Unreadable::Overloaded);
            }
            sleep(MEMORY_POLL_INTERVAL).await;
        }
        self.reserved_bytes = bytes;
        Ok(())
    }
}

const BODY_HEADERS: [&str; 5] =
    ["content-type", "content-language", "content-location", "content-range", "content-disposition"];
/// Any request in flight may hold this much, as it does in the buffers of its connections.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;
const GUESS_BYTES_MAX: usize = 1 << 20;
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The work of receiving a frame, as that of parsing so many bytes.
const FRAME_COST_BYTES: usize = 64;
const COPIED_BYTES_PER_COST: usize = 32;
