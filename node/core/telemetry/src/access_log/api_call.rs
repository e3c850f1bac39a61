//! The fields of an entry whose route has an OpenAPI description.

use graticule_node_base::validation_outcome::ValidationOutcome;

use super::json::{Object, key};

/// A request to an API with a description.
#[derive(Debug, Clone, Copy)]
pub struct ApiCall<'a> {
    /// The name of the API.
    pub api: &'a str,
    /// `None` if the description lacks the request's path or method.
    pub operation: Option<&'a str>,
    /// Set if this node has validated the request.
    pub validation: Option<&'a ValidationOutcome>,
}

impl ApiCall<'_> {
    #[cold]
    pub(super) fn write(&self, object: &mut Object<'_>) {
        object.text(key!("api"), self.api);
        if let Some(operation) = self.operation {
            object.text(key!("operation"), operation);
        }
        let Some(validation) = self.validation else { return };
        object.label(key!("validation"), validation.result.label());
        for (position, error) in validation.errors.iter().enumerate() {
            object.raw(if position == 0 {
                ",\"validation_errors\":[{\"pointer\":"
            } else {
                ",{\"pointer\":"
            });
            object.raw(serde_json::Value::from(&*error.pointer).to_string());
            object.text(key!("detail"), &error.detail);
            object.raw(if position + 1 == validation.errors.len() { "}]" } else { "}" });
        }
    }
}
