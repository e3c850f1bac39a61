//! A parsed description, in which references can be followed.

use serde_json::Value;

use crate::pointer;

/// The JSON of a description. It takes several times the memory of its text.
#[derive(Debug, Clone)]
pub struct Document(pub(crate) Value);

impl Document {
    pub fn root(&self) -> &Value {
        &self.0
    }

    pub fn into_root(self) -> Value {
        self.0
    }

    /// Returns the value at a JSON pointer.
    pub fn get(&self, pointer: &str) -> Option<&Value> {
        pointer::get(&self.0, pointer)
    }

    /// Returns the value that the text of a `$ref` names.
    pub fn target(&self, reference: &str) -> Option<&Value> {
        self.get(&pointer::of_reference(reference)?)
    }

    /// Follows `$ref` to the first value that has none.
    pub fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        self.chain(value).last().unwrap_or(value)
    }

    /// Returns `value`, its target, the target of that, and so on.
    pub(crate) fn chain<'a>(&'a self, value: &'a Value) -> impl Iterator<Item = &'a Value> {
        std::iter::successors(Some(value), |value| self.target(reference(value)?)).take(CHAIN_LENGTH_MAX)
    }
}

/// Returns the text of the `$ref` of an object.
pub(crate) fn reference(value: &Value) -> Option<&str> {
    value.get("$ref")?.as_str()
}

/// The maximum number of references that lead directly to one another.
pub(crate) const CHAIN_LENGTH_MAX: usize = 32;
