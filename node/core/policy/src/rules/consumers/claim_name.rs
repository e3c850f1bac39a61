//! The names by which documents select the claims of tokens.

use std::fmt;

use serde_json::{Map, Value};

/// The name of a claim, after those of the objects that contain it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimName {
    /// The objects, the outermost first. Each is one name, even if it has dots.
    parents: Vec<Box<str>>,
    /// The name in the innermost one. Its dots may select further objects.
    name: Box<str>,
}

impl ClaimName {
    /// Returns the name of the same claim in the object `parent`.
    pub fn inside(mut self, parent: &str) -> Self {
        self.parents.insert(0, parent.into());
        self
    }

    /// Returns its value among the claims of a token. A claim that has the whole path as its name comes first.
    pub fn find<'c>(&self, claims: &'c Map<String, Value>) -> Option<&'c Value> {
        let whole = self.parents.iter().chain([&self.name]).map(|part| &**part).collect::<Vec<_>>().join(".");
        claims.get(&whole).or_else(|| {
            let object =
                self.parents.iter().try_fold(claims, |object, name| object.get(&**name)?.as_object());
            find_dotted(object?, &self.name)
        })
    }
}

/// Returns the member `name`, or else a nested one. Any dot may be a separator or part of a name.
fn find_dotted<'c>(object: &'c Map<String, Value>, name: &str) -> Option<&'c Value> {
    object.get(name).or_else(|| {
        let mut dots = name.match_indices('.');
        dots.find_map(|(at, _)| find_dotted(object.get(&name[..at])?.as_object()?, &name[at + 1..]))
    })
}

impl From<&str> for ClaimName {
    fn from(name: &str) -> Self {
        Self { parents: Vec::new(), name: name.into() }
    }
}

/// Writes it as a key of TOML.
impl fmt::Display for ClaimName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, part) in self.parents.iter().chain([&self.name]).enumerate() {
            let separator = if at == 0 { "" } else { "." };
            let quote = if part.contains('.') { "\"" } else { "" };
            write!(f, "{separator}{quote}{part}{quote}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(name: &ClaimName, claims: &Value) -> Option<Value> {
        name.find(claims.as_object().unwrap()).cloned()
    }

    #[test]
    fn name_of_an_object_is_not_split_at_its_dots() {
        let name = ClaimName::from("namespace").inside("kubernetes.io");
        assert_eq!(name.to_string(), "\"kubernetes.io\".namespace");
        assert_eq!(found(&name, &json!({ "kubernetes.io": { "namespace": 1 } })), Some(json!(1)));
        assert_eq!(found(&name, &json!({ "kubernetes": { "io": { "namespace": 1 } } })), None);
        let nested = ClaimName::from("namespace").inside("io").inside("kubernetes");
        assert_eq!(found(&nested, &json!({ "kubernetes.io": { "namespace": 1 } })), None);
    }

    #[test]
    fn dots_in_one_string_are_separators_or_parts_of_names() {
        let name = ClaimName::from("access.api.example.roles");
        for claims in [
            json!({ "access.api.example.roles": 1, "access": { "api.example": { "roles": 2 } } }),
            json!({ "access": { "api": { "example": { "roles": 1 } } } }),
            json!({ "access": { "api": { "roles": 2 }, "api.example": { "roles": 1 } } }),
        ] {
            assert_eq!(found(&name, &claims), Some(json!(1)), "{claims}");
        }
        assert_eq!(found(&name, &json!({ "access": [{ "api.example.roles": 1 }] })), None);
    }
}
