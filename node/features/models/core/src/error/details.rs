//! The members of a provider's error that the gateway does not read, such as the results of a content filter.

use graticule_node_base::model::ModelApi;
use serde_json::{Map, Value};

use crate::json::Object;
use crate::redaction::{redact, redact_members};

/// Has no quotes of the provider's key, and no names of its account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Details {
    /// The format in which the provider has written the error.
    api: ModelApi,
    /// Its `type`, which has a meaning only in that format. Empty if it has none.
    kind: String,
    members: Map<String, Value>,
}

impl Details {
    /// `error` is a member of `body`, or the same object.
    pub(super) fn of(body: &Object<'_>, error: &Object<'_>, key: &str) -> Self {
        let is_nested = body.get("error").raw().starts_with('{');
        // Errors in the streams of OpenAI's Responses have this `type` too.
        let is_anthropic = body.kind() == "error" && body.get("sequence_number").is_null();
        let mut bytes_left = BYTES_MAX;
        let mut members = Map::new();
        // An error without an envelope may be a whole response, with output and the provider's ids.
        let is_detail =
            |name: &str| if is_nested { !OWN_MEMBERS.contains(&name) } else { BARE_DETAILS.contains(&name) };
        for (name, value) in error.iter().filter(|(name, _)| is_detail(name)) {
            if let Some(left) = bytes_left.checked_sub(name.len() + value.raw().len())
                && let Ok(value) = serde_json::from_str(value.raw())
            {
                bytes_left = left;
                members.insert(name.to_owned(), value);
            }
        }
        Self {
            api: if is_anthropic { ModelApi::Anthropic } else { ModelApi::OpenAi },
            kind: if is_nested { redact(&error.kind(), key) } else { String::new() },
            members: redact_members(members, key),
        }
    }

    pub(super) fn add_to(&self, error: &mut Value, api: ModelApi) {
        if api == self.api && !self.kind.is_empty() {
            error["type"] = self.kind.as_str().into();
        }
        for (name, value) in &self.members {
            error[name] = value.clone();
        }
    }
}

const OWN_MEMBERS: [&str; 4] = ["type", "code", "message", "param"];
const BARE_DETAILS: [&str; 3] = ["detail", "details", "misalignment"];
const BYTES_MAX: usize = 8 << 10;
