//! The entity tags of edited responses, and the conditions that name them (RFC 9110, sections 8.8.3 and 13).
//!
//! A backend's tag may be a digest of hidden values, so clients get a digest of the edited body instead. That needs neither a
//! secret nor state. Before a conditional write, the node reads the resource to learn which tag of the backend is meant.

use bytes::Bytes;
use graticule_node_base::text::Hex;
use graticule_node_cache_core::{is_not_modified, members, to_not_modified};
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Digest;
use http::{Method, StatusCode};

use super::editor::remove_digests;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::ResponseBody;

/// The two entity tags of one version of a resource.
pub(super) struct EntityTags {
    pub(super) backend: Vec<u8>,
    pub(super) client: Vec<u8>,
    /// Whether the edited body contains the backend's tag, as a version, so that clients may use that too.
    is_backend_visible: bool,
}

/// What a read has found out about the resource of a write.
pub(super) enum Current {
    Tagged(EntityTags),
    /// The backend has no tag for this URL and client, so it evaluates the conditions as they are.
    Untagged,
    /// The write may be redirected too, which takes precedence over its conditions (section 13.2.1).
    Redirected,
    /// The write gets this response without being sent.
    Unknown(Box<Response<ResponseBody>>),
}

/// The conditions of a safe request. A backend's status would confirm a guess of its tag, or a copy from before the rules.
pub(super) struct ReadConditions(Headers);

impl EntityTags {
    /// The time is linear in the length of `body`.
    pub(super) fn of_edited(backend: Vec<u8>, body: &[u8]) -> Self {
        let texts = (str::from_utf8(body), str::from_utf8(opaque_tag(&backend)));
        let is_backend_visible = matches!(texts, (Ok(body), Ok(tag)) if body.contains(tag.trim_matches('"')));
        let client = format!("{TAG_START}{}\"", Hex(&Digest::of(body).0[..16])).into_bytes();
        Self { backend, client, is_backend_visible }
    }

    pub(super) fn of_unedited(backend: Vec<u8>) -> Self {
        Self { client: backend.clone(), backend, is_backend_visible: true }
    }

    /// Returns whether the conditions of a write hold. If so, they then name the backend's tag and no other, so that the
    /// backend notices a write in between, but confirms no guess.
    pub(super) fn translate(&self, request: &mut Headers) -> bool {
        let known = [&self.client[..], &self.backend[..]];
        let known = if self.is_backend_visible { &known[..] } else { &known[..1] };
        if lists_tags(request, "if-match") {
            if !members(request, "if-match").any(|tag| known.contains(&tag)) {
                return false;
            }
            request.insert("if-match", &self.backend);
        }
        if lists_tags(request, "if-none-match") {
            let is_current =
                |tag: &[u8]| tag == b"*" || known.iter().any(|known| opaque_tag(known) == opaque_tag(tag));
            if members(request, "if-none-match").any(is_current) {
                return false;
            }
            request.remove("if-none-match");
        }
        true
    }
}

impl Current {
    /// Interprets a read whose status is not 200. The client may have no right to see that response.
    pub(super) fn of_failed(read: &Response<ResponseBody>) -> Self {
        let status = match read.status().as_u16() {
            301..=303 | 307 | 308 => return Self::Redirected,
            401 | 403..=405 | 410 | 501 => return Self::Untagged,
            429 | 500.. => read.status(),
            _ => StatusCode::PRECONDITION_FAILED,
        };
        let mut response = empty_response(status);
        if let Some(delay) = read.headers().get("retry-after") {
            response.headers_mut().insert("retry-after", delay);
        }
        Self::Unknown(Box::new(response))
    }
}

impl ReadConditions {
    /// Removes the conditions from a safe request. Returns those that the node can evaluate.
    pub(super) fn take(head: &mut UpstreamRequest) -> Option<Self> {
        let is_own = |name: &[u8], value: &[u8]| {
            name == b"if-none-match"
                || name == b"if-match" && opaque_tag(value).starts_with(TAG_START.as_bytes())
        };
        let is_evaluated =
            head.method == Method::GET && head.headers.iter().any(|(name, value)| is_own(name, value));
        let conditions = is_evaluated.then(|| {
            let mut conditions = head.headers.clone();
            conditions.retain(is_own);
            Self(conditions)
        });
        // The backend would have ignored the date beside a tag (section 13.1.4).
        if head.headers.contains("if-match") {
            head.headers.remove("if-unmodified-since");
        }
        for name in ["if-none-match", "if-match", "if-modified-since"] {
            head.headers.remove(name);
        }
        conditions
    }

    /// Turns an edited response into 412 or 304 if the conditions say so.
    pub(super) fn apply(&self, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        if response.status() != StatusCode::OK {
            return response;
        }
        let current = response.headers().get("etag");
        if self.0.contains("if-match") && !self.0.elements("if-match").any(|tag| Some(tag) == current) {
            return empty_response(StatusCode::PRECONDITION_FAILED);
        }
        if is_not_modified(&self.0, response.status(), response.headers()) {
            to_not_modified(response.headers_mut());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            *response.body_mut() = ResponseBody::own(Bytes::new());
        }
        response
    }
}

/// Returns the request that reads the resource of a write, if the conditions of that write name entity tags.
pub(super) fn read_for(write: &UpstreamRequest) -> Option<UpstreamRequest> {
    if write.is_upgrade || !["if-match", "if-none-match"].iter().any(|name| lists_tags(&write.headers, name))
    {
        return None;
    }
    let mut read = UpstreamRequest { method: Method::GET, is_deduplicated: false, ..write.clone() };
    remove_digests(&mut read.headers);
    read.headers.retain(|name, _| {
        !name.starts_with(b"if-")
            && !name.starts_with(b"content-")
            && !matches!(name, b"expect" | b"trailer" | b"prefer" | b"idempotency-key")
    });
    // With one of these, the read would be a write without its conditions.
    for name in ["x-http-method-override", "x-http-method", "x-method-override"] {
        read.headers.remove_in_any_spelling(name);
    }
    read.headers.insert("cache-control", "no-cache");
    Some(read)
}

/// Replaces the tags of a write by a condition that never holds, so that the backend confirms no guess.
pub(super) fn make_unsatisfiable(write: &mut Headers) {
    write.remove("if-none-match");
    write.insert("if-match", format!("{TAG_START}none\""));
}

pub(super) fn empty_response(status: StatusCode) -> Response<ResponseBody> {
    let mut headers = Headers::new();
    headers.insert("content-length", "0");
    Response::from_parts(status, headers, ResponseBody::own(Bytes::new()))
}

fn lists_tags(request: &Headers, name: &str) -> bool {
    request.elements(name).any(|tag| tag != b"*")
}

fn opaque_tag(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

const TAG_START: &str = "\"fields-";
