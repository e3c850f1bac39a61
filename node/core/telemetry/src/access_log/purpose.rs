//! The fields of an entry that say what its request was for.

use graticule_node_base::validation_outcome::ValidationOutcome;
use graticule_node_policy::policy::Labels;

use super::json::{Object, key};

/// The names that a tenant's document has for a request.
#[derive(Debug, Clone, Copy)]
pub struct Purpose<'a> {
    /// Set if its content rule has any.
    pub labels: Option<&'a Labels>,
    /// Set if its route has a description.
    pub api: Option<ApiCall<'a>>,
}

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

impl Purpose<'_> {
    #[cold]
    pub(super) fn write(&self, object: &mut Object<'_>) {
        for (name, value) in
            self.labels.into_iter().flat_map(Labels::pairs).filter(|(_, value)| !value.is_empty())
        {
            for part in [",\"", name, "\":\"", value, "\""] {
                object.raw(part);
            }
        }
        if let Some(api) = &self.api {
            api.write(object);
        }
    }
}

impl ApiCall<'_> {
    fn write(&self, object: &mut Object<'_>) {
        object.text(key!("api"), self.api);
        if let Some(operation) = self.operation {
            object.text(key!("operation"), operation);
        }
        let Some(validation) = self.validation else { return };
        object.label(key!("validation"), validation.result.into_str());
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
