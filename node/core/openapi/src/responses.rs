//! The structure that a description gives the bodies of responses.

use crate::document::{Document, reference};
use crate::operation::Operation;
use crate::tree::Json;

/// The value that a subschema describes, seen from the value of its schema.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'d> {
    Same,
    Member(&'d str),
    /// A member that can have any name.
    AnyMember,
    Item,
    /// No value of a response. It is listed so that callers can limit their work.
    Nothing,
}

impl Document {
    /// Returns the media types and schemas of an operation's responses. A missing schema is `null`.
    pub fn response_schemas(&self, operation: &Operation) -> Vec<(&str, &Json)> {
        let item = &self.resolve(&self.root()["paths"])[operation.path.as_str()];
        let method = operation.method.to_ascii_lowercase();
        let written = item.get(&method).unwrap_or_else(|| &self.resolve(item)[method.as_str()]);
        let responses = self.resolve(&self.resolve(written)["responses"]).members().take(VARIANTS_MAX);
        responses
            .flat_map(|(_, response)| {
                self.resolve(&self.resolve(response)["content"]).members().take(VARIANTS_MAX)
            })
            .map(|(media_type, content)| (media_type, &self.resolve(content)["schema"]))
            .collect()
    }

    /// Returns the subschemas that can apply in a response. A schema that leaves all members open stands for those too.
    pub fn subschemas<'d>(&'d self, schema: &'d Json) -> Vec<(Subject<'d>, &'d Json)> {
        let mut found = Vec::new();
        found.extend(
            reference(schema).and_then(|text| self.target(text)).map(|target| (Subject::Same, target)),
        );
        for (key, subject) in [
            ("allOf", Subject::Same),
            ("anyOf", Subject::Same),
            ("oneOf", Subject::Same),
            ("then", Subject::Same),
            ("else", Subject::Same),
            ("items", Subject::Item),
            ("prefixItems", Subject::Item),
            ("additionalProperties", Subject::AnyMember),
        ] {
            let value = &schema[key];
            found.extend(value.items().iter().map(|item| (subject, item)));
            found.extend(value.members().next().map(|_| (subject, value)));
        }
        for (_, text) in schema["discriminator"]["mapping"].members() {
            let subtype = text.as_str().and_then(|text| self.target(text));
            found.push(subtype.map_or((Subject::Nothing, text), |subtype| (Subject::Same, subtype)));
        }
        found.extend(schema["patternProperties"].members().map(|(_, member)| (Subject::AnyMember, member)));
        for (name, member) in schema["properties"].members() {
            let subject =
                if member["writeOnly"].is_true() { Subject::Nothing } else { Subject::Member(name) };
            found.push((subject, member));
        }
        let mut types = std::iter::once(&schema["type"]).chain(schema["type"].items());
        if found.is_empty()
            && (schema.members().next().is_none() || types.any(|name| name.as_str() == Some("object")))
        {
            found.push((Subject::AnyMember, schema));
        }
        found
    }
}

/// Limits the statuses of an operation, and the media types of each.
const VARIANTS_MAX: usize = 64;
