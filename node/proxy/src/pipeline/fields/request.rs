//! Applies the rules for fields to the body of a request.

use graticule_node_base::Reason;
use graticule_node_policy::policy::FieldEdits;

use super::editor::{Editor, Job, Unreadable, describe, remove_digests};
use super::media_type::MediaType;
use crate::body::{Codings, RequestBody, Share};
use crate::message::UpstreamRequest;

/// The body for one attempt, which counts against the worker's buffers.
pub(super) struct EditedRequest {
    pub(super) body: RequestBody,
    _memory: Share,
}

/// Adapts `head`, and returns the new body. Returns `None` if `body` is sent as it is.
pub(super) async fn edit(
    editor: &Editor<'_>,
    mut edits: FieldEdits,
    head: &mut UpstreamRequest,
    body: &RequestBody,
) -> Result<Option<EditedRequest>, Reason> {
    // No rule would see the messages that follow, whatever type the request declares.
    if head.is_upgrade && !edits.is_empty() {
        return Err(refusal(editor, Unreadable::NotWhole));
    }
    let media_type = MediaType::of(&head.headers);
    edits.exempt(media_type.essence);
    if edits.is_empty() || body.is_empty() {
        return Ok(None);
    }
    // The same bytes can be JSON and a form with other fields.
    let is_json = media_type.is_json() && media_type.keeps_ascii();
    let buffers = &editor.gateway.buffers;
    if !is_json {
        // Only its end shows that a body of unknown length is empty.
        let start = buffers.read_start(body, 0, editor.tenant).await?;
        let is_empty = start.is_whole && start.bytes.is_empty();
        return if is_empty { Ok(None) } else { Err(refusal(editor, Unreadable::MediaType)) };
    }
    let codings = Codings::of(&head.headers).map_err(|error| refusal(editor, error.into()))?;
    let original = buffers.read(body, edits.body_bytes_max(), editor.tenant).await?;
    if original.bytes().is_empty() {
        return Ok(None);
    }
    let job = Job { body: original.bytes().clone(), codings, edits, is_declared_json: true };
    let output = editor.run(job).await.map_err(|cause| refusal(editor, cause))?;
    let memory = editor.share();
    if !memory.try_grow_to(output.len()) {
        return Err(Reason::Overloaded);
    }
    if output != *original.bytes() {
        remove_digests(&mut head.headers);
    }
    describe(&mut head.headers, &output);
    Ok(Some(EditedRequest { body: RequestBody::whole(output, head.is_repeatable()), _memory: memory }))
}

fn refusal(editor: &Editor<'_>, cause: Unreadable) -> Reason {
    tracing::debug!(tenant = editor.tenant.as_str(), %cause, "cannot apply the rules for fields to a request");
    match cause {
        Unreadable::TooLarge => Reason::BodyTooLarge,
        Unreadable::Overloaded => Reason::Overloaded,
        _ => Reason::RequestUnreadable,
    }
}
