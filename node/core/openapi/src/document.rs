//! A parsed description, in which references can be followed.

use std::collections::BTreeSet;

use crate::pointer;
use crate::tree::Json;

/// The JSON of a description. It takes several times the memory of its text.
#[derive(Debug, Clone)]
pub struct Document(pub(crate) Json);

impl Document {
    pub fn root(&self) -> &Json {
        &self.0
    }

    /// Returns the value at a JSON pointer.
    pub fn get(&self, pointer: &str) -> Option<&Json> {
        pointer::get(&self.0, pointer)
    }

    /// Returns the value that the text of a `$ref` names.
    pub fn target(&self, reference: &str) -> Option<&Json> {
        self.get(&pointer::of_reference(reference)?)
    }

    /// Follows `$ref` to the first value that has none.
    pub fn resolve<'a>(&'a self, value: &'a Json) -> &'a Json {
        self.chain(value).last().unwrap_or(value)
    }

    /// Returns whether `value`, or what it refers to, is marked with `x-internal`.
    pub fn is_internal(&self, value: &Json) -> bool {
        self.chain(value).any(Json::is_internal)
    }

    /// Returns whether a parameter is optional and marked. FastAPI writes the mark into the parameter's own schema.
    pub fn is_internal_parameter(&self, parameter: &Json) -> bool {
        let target = self.resolve(parameter);
        (self.is_internal(parameter) || target["schema"].is_internal()) && !target["required"].is_true()
    }

    /// Returns the names of the tags that are marked with `x-internal`.
    pub fn internal_tags(&self) -> BTreeSet<&str> {
        let marked = self.resolve(&self.0["tags"]).items().iter().filter(|tag| self.is_internal(tag));
        marked.filter_map(|tag| self.resolve(tag)["name"].as_str()).collect()
    }

    /// Returns `value`, its target, the target of that, and so on.
    pub(crate) fn chain<'a>(&'a self, value: &'a Json) -> impl Iterator<Item = &'a Json> {
        std::iter::successors(Some(value), |value| self.target(reference(value)?)).take(CHAIN_LENGTH_MAX)
    }
}

/// Returns the text of the `$ref` of an object.
pub(crate) fn reference(value: &Json) -> Option<&str> {
    value.get("$ref")?.as_str()
}

/// The maximum number of references that lead directly to one another.
pub(crate) const CHAIN_LENGTH_MAX: usize = 32;
