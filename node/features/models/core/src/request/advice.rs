//! What a client can change so that its request no longer relies on data at the provider.

/// Completes a sentence that begins with the name of a refused field.
macro_rules! stored {
    ($advice:literal) => {
        concat!("relies on data stored at the provider, which is not supported; ", $advice)
    };
}

pub(super) fn for_stored_state(key: &str) -> &'static str {
    match key {
        "previous_response_id" | "conversation" => {
            stored!(
                "leave it out, set `store: false` in the client, and send the whole conversation in `input`"
            )
        }
        "thread" | "previous_message_id" | "resumption" => {
            stored!("leave it out, and send the whole conversation in `messages`")
        }
        "background" | "background_options" => {
            stored!("set `background: false`, and `stream: true` for long answers")
        }
        "prompt" | "prompt_id" => stored!("send the text of the prompt in `instructions`"),
        "file_id" | "file_ids" | "file_uri" => {
            stored!("send the file itself in base64, as in `file_data`, or its public URL")
        }
        "audio_url" | "file_data" | "file_url" | "image_url" | "url" | "video_url" => {
            stored!("send a `data:` URL, or a public one with `https:`")
        }
        "container" | "container_id" => {
            stored!("leave out the id, so that each request gets a new container")
        }
        "vector_store_ids" => stored!("search in a function tool of the client"),
        "audio" => stored!("send the transcript as `content`"),
        "voice" => stored!("name one of the provider's built-in voices"),
        _ => stored!("leave it out, and send the content itself"),
    }
}

/// Clients send references to earlier output unless they know that it is not stored.
pub(super) const STORED_ITEMS: &str = stored!(
    "set `store: false` in the client, so that it sends whole items (in the AI SDK, `providerOptions.openai.store`), \
     and for reasoning also `include: [\"reasoning.encrypted_content\"]`"
);
