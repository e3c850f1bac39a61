//! Compares the parameters, bodies and responses of two versions of an operation.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::StepLimit;

use super::change::{Breakage, Difference, Part};
use super::references::resolve;
use super::schemas::Comparison;
use super::security;
use super::value::{Flow, Pair};
use super::variant::Variant;
use crate::document::Document;
use crate::invalid::Fault;
use crate::operation::{Body, Location, Operation, Parameter};
use crate::tree::Json;

/// Returns the first breakages of an operation.
pub(super) fn compare(
    old: &Operation,
    new: &Operation,
    comparison: &mut Comparison<'_>,
) -> BTreeSet<Breakage> {
    let mut review = Review { comparison, found: BTreeSet::new() };
    review.parameters(old, new);
    let results =
        [review.body(old.body.as_ref(), new.body.as_ref()), review.security_and_responses(old, new)];
    if results.contains(&None) {
        review.found.insert(Breakage::Uncompared);
    }
    review.found
}

/// Its methods return `None` once the limit of steps is used up.
struct Review<'c, 'd> {
    comparison: &'c mut Comparison<'d>,
    found: BTreeSet<Breakage>,
}

/// A media type or range in lower case, and its schema.
type Form<'d> = (String, Option<&'d Json>);

impl<'d> Review<'_, 'd> {
    fn parameters(&mut self, old: &Operation, new: &Operation) {
        let part =
            |one: &Parameter| Part::Parameter { location: one.location, name: Fault::excerpt(&one.name) };
        let mut known: BTreeMap<_, _> = old.parameters.iter().map(|one| (identity(old, one), one)).collect();
        for after in &new.parameters {
            let before = known.remove(&identity(new, after));
            if after.required && after.location != Location::Path && !before.is_some_and(|one| one.required) {
                self.add(&part(after), Difference::Required);
            }
            if let Some(before) = before {
                self.parameter(&part(before), before, after);
            }
        }
        for removed in known.into_values().filter(|one| one.location != Location::Path) {
            self.add(&part(removed), Difference::Removed);
        }
    }

    fn parameter(&mut self, part: &Part, before: &Parameter, after: &Parameter) {
        let Comparison { old, new, .. } = *self.comparison;
        let old_schema = before.schema.as_ref().and_then(|at| old.get(at));
        let new_schema = after.schema.as_ref().and_then(|at| new.get(at));
        // A scalar looks the same in all styles, except in a path.
        let is_restyled = before.media_type != after.media_type
            || before.style != after.style && before.location == Location::Path
            || (before.style, before.explode) != (after.style, after.explode) && self.is_compound(old_schema);
        if is_restyled {
            self.add(part, Difference::Unexpected("the previous style".into()));
        }
        self.schemas(part, before.media_type.is_none(), old_schema, new_schema);
    }

    /// Returns whether a schema of the old description permits arrays or objects.
    fn is_compound(&self, schema: Option<&'d Json>) -> bool {
        let variants =
            Variant::all(self.comparison.old, schema.as_slice(), "readOnly", &self.comparison.steps);
        variants.iter().flatten().any(Variant::is_compound)
    }

    fn body(&mut self, old: Option<&Body>, new: Option<&Body>) -> Option<()> {
        if new.is_some_and(|body| body.required) && !old.is_some_and(|body| body.required) {
            self.add(&Part::Body, Difference::Required);
        }
        let forms = |document: &'d Document, body: &Body| -> Vec<Form<'d>> {
            body.content
                .iter()
                .map(|one| (one.media_type.clone(), one.schema.as_ref().and_then(|at| document.get(at))))
                .collect()
        };
        match (old, new) {
            (Some(_), None) => self.add(&Part::Body, Difference::Removed),
            (Some(old), Some(new)) if !new.content.is_empty() => {
                self.content(
                    &Part::Body,
                    &forms(self.comparison.old, old),
                    &forms(self.comparison.new, new),
                )?;
            }
            _ => {}
        }
        Some(())
    }

    fn security_and_responses(&mut self, before: &Operation, after: &Operation) -> Option<()> {
        let Comparison { old, new, steps, .. } = &*self.comparison;
        let (before, after) = (written(old, before, steps)?, written(new, after, steps)?);
        if security::demands_more(old, before, new, after, steps)? {
            self.found.insert(Breakage::Security);
        }
        self.responses(&before["responses"], &after["responses"])
    }

    fn responses(&mut self, before: &'d Json, after: &'d Json) -> Option<()> {
        let Comparison { old, new, .. } = *self.comparison;
        let old_responses = entries(old, before, &self.comparison.steps)?;
        let new_responses = entries(new, after, &self.comparison.steps)?;
        for (status, before) in &old_responses {
            let class = status.get(..1).unwrap_or_default();
            let successor = new_responses.get(status).or_else(|| new_responses.get(&format!("{class}xx")));
            let narrower = new_responses.range(class.to_owned()..).next();
            let status = Fault::excerpt(status);
            match (successor, narrower) {
                (Some(after), _) => self.response(&status, before, after)?,
                (None, Some((own, after))) if status.ends_with("xx") && own.starts_with(class) => {
                    self.response(&status, before, after)?;
                }
                // No client depends on getting an error.
                _ if class == "2" => self.add(&Part::Response { status }, Difference::Removed),
                _ => {}
            }
        }
        Some(())
    }

    fn response(&mut self, status: &str, before: &'d Json, after: &'d Json) -> Option<()> {
        let Comparison { old, new, steps, .. } = &*self.comparison;
        let old_headers = entries(old, &before["headers"], steps)?;
        let new_headers = entries(new, &after["headers"], steps)?;
        let [old_forms, new_forms] =
            [entries(old, &before["content"], steps)?, entries(new, &after["content"], steps)?].map(|all| {
                let essence = |name: &str| name.split(';').next().unwrap_or_default().trim().to_owned();
                all.into_iter().map(|(name, form)| (essence(&name), form.get("schema"))).collect::<Vec<_>>()
            });
        for (name, before) in old_headers {
            let part = Part::ResponseHeader { status: status.to_owned(), name: Fault::excerpt(&name) };
            let after = new_headers.get(&name);
            if before["required"].is_true() && !after.is_some_and(|after| after["required"].is_true()) {
                self.add(&part, if after.is_some() { Difference::Required } else { Difference::Removed });
            }
            if let Some(after) = after {
                self.schemas(&part, true, before.get("schema"), after.get("schema"));
            }
        }
        self.content(&Part::Response { status: status.to_owned() }, &old_forms, &new_forms)
    }

    fn content(&mut self, part: &Part, old: &[Form<'d>], new: &[Form<'d>]) -> Option<()> {
        for (at, (name, schema)) in old.iter().enumerate() {
            self.comparison.steps.spend((old.len() + new.len()) * (1 + name.len() / 64))?;
            // Types that differ only in parameters, such as a version, are compared in their order.
            let version = old[..at].iter().filter(|(own, _)| own == name).count();
            let same = new.iter().filter(|(own, _)| own == name).take(version + 1).last();
            let fits = |(own, _): &&Form<'d>| {
                if part.is_of_request() { includes(own, name) } else { includes(name, own) }
            };
            match same.or_else(|| new.iter().rfind(fits)) {
                Some((_, after)) => self.schemas(part, FORM_TYPES.contains(&name.as_str()), *schema, *after),
                None => self.add(part, Difference::MediaType(Fault::excerpt(name))),
            }
        }
        Some(())
    }

    fn schemas(&mut self, part: &Part, is_text: bool, old: Option<&'d Json>, new: Option<&'d Json>) {
        let flow = Flow { is_request: part.is_of_request(), is_text };
        let (sent, expected) = if flow.is_request { (old, new) } else { (new, old) };
        let Some(expected) = expected else { return };
        let pair = Pair { sent: sent.into_iter().collect(), expected: vec![expected] };
        let mut found = Vec::new();
        if self.found.len() < BREAKAGES_MAX && self.comparison.walk(flow, pair, &mut found).is_none() {
            self.found.insert(Breakage::Uncompared);
        }
        for (at, difference) in found {
            self.add_at(part, at, difference);
        }
    }

    fn add(&mut self, part: &Part, difference: Difference) {
        self.add_at(part, String::new(), difference);
    }

    fn add_at(&mut self, part: &Part, at: String, difference: Difference) {
        if self.found.len() < BREAKAGES_MAX {
            self.found.insert(Breakage::Changed { part: part.clone(), at, difference });
        }
    }
}

/// Returns what identifies a parameter in a request. In the path, that is its position.
fn identity(operation: &Operation, parameter: &Parameter) -> (Location, String) {
    if parameter.location == Location::Path
        && let Some(at) = operation.variables.iter().position(|name| *name == parameter.name)
    {
        return (Location::Path, at.to_string());
    }
    (parameter.location, parameter.name.clone())
}

/// Returns an operation as its description has it.
fn written<'d>(document: &'d Document, operation: &Operation, steps: &StepLimit) -> Option<&'d Json> {
    let item = &resolve(document, &document.root()["paths"], steps)?[operation.path.as_str()];
    let method = operation.method.to_ascii_lowercase();
    let written = item.get(&method).unwrap_or(&resolve(document, item, steps)?[method.as_str()]);
    resolve(document, written, steps)
}

/// Returns the resolved members of an object by their names in lower case.
fn entries<'d>(
    document: &'d Document,
    object: &'d Json,
    steps: &StepLimit,
) -> Option<BTreeMap<String, &'d Json>> {
    let members = resolve(document, object, steps)?.members();
    let entry = |(name, value): (&str, &'d Json)| {
        steps.read(name)?;
        Some((name.to_ascii_lowercase(), resolve(document, value, steps)?))
    };
    members.map(entry).collect()
}

/// Returns whether a range, such as `text/*` or `application/*+json`, includes a media type.
fn includes(range: &str, media_type: &str) -> bool {
    range == "*/*"
        || range.len() <= media_type.len()
            && range
                .split_once('*')
                .is_some_and(|(start, end)| media_type.starts_with(start) && media_type.ends_with(end))
}

const FORM_TYPES: [&str; 2] = ["application/x-www-form-urlencoded", "multipart/form-data"];
const BREAKAGES_MAX: usize = 64;
