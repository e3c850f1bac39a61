//! Anthropic's format of messages.

mod conversation;
pub(crate) mod request;
pub(crate) mod response;
