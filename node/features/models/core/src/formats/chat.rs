//! Chat completions.

pub(super) mod request;
pub(super) mod response;
