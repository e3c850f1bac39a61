//! Checks the path, method, parameters, media type and body of a request, in this order.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_openapi::{Description, Location, Match, Mismatch, Operation, Parameter, pointer};
use serde_json::Value;

use crate::effort::{Effort, Meter};
use crate::formats::Formats;
use crate::media_type::{MediaType, includes_json, is_json};
use crate::mistakes::{MISMATCH, Mistakes, Refusal};
use crate::parameters::{Malformed, Parameters, Shape};
use crate::request::{Body, BodyNeed, Request};
use crate::schemas::{Compiled, Definitions, SchemaError, Schemas, Summary};
use crate::tree::{Node, Tree};

/// The compiled schemas of one description's requests.
#[derive(derive_more::Debug)]
#[debug("Validator {{ operations: {:?}, .. }}", self.operations.len())]
pub struct Validator {
    formats: Formats,
    summary: Summary,
    /// Parallel to the description's operations.
    operations: Vec<OperationSchemas>,
}

/// The result of validating a request.
#[derive(Debug, Clone)]
pub enum Verdict {
    Valid,
    Invalid(Refusal),
    /// The [`Effort`] was not enough.
    Undecided,
}

/// Parallel to an operation's parameters and media types.
struct OperationSchemas {
    parameters: Vec<Option<Arc<Entry>>>,
    content: Vec<Option<Arc<Entry>>>,
}

/// One of the compiled schemas.
struct Entry {
    compiled: Arc<Compiled>,
    /// The member by which `compiled` selects it.
    name: String,
    shape: Shape,
}

/// The schemas of a description before they are compiled.
struct Translated {
    definitions: Definitions,
    summary: Summary,
    shapes: BTreeMap<EntryKey, Shape>,
    /// The entries of each operation's parameters, and of its media types.
    operations: Vec<[Vec<Option<EntryKey>>; 2]>,
}

/// The number of a definition, and whether the entry needs its shape.
type EntryKey = (usize, bool);

impl Translated {
    fn new(description: &Description, formats: Formats) -> Result<Self, SchemaError> {
        let document = description.document();
        let mut schemas = Schemas::new(&document, description.dialect(), formats);
        let mut shapes = BTreeMap::new();
        let mut steps = SHAPE_STEPS_MAX;
        let mut entry = |any: &[&str], has_shape: bool| {
            let number = schemas.add_any(any)?;
            let definitions = schemas.definitions();
            shapes.entry((number, has_shape)).or_insert_with(|| {
                if has_shape {
                    Shape::of(&definitions[number], definitions, &mut steps)
                } else {
                    Shape::default()
                }
            });
            if steps == 0 {
                return Err(SchemaError::new(
                    any[0],
                    "the schemas of parameters are too large; simplify them",
                ));
            }
            Ok((number, has_shape))
        };
        // Such a body is a file, also if the file is JSON.
        let is_file = |at: &&str| {
            let format = document.get(at).and_then(|schema| document.resolve(schema).get("format"));
            format.is_some_and(|format| format.as_str() == Some("binary"))
        };
        let mut operations = Vec::new();
        for operation in description.operations() {
            let (mut parameters, mut bodies) = (Vec::new(), Vec::new());
            for parameter in &operation.parameters {
                let has_shape = parameter.media_type.is_none();
                let is_checked = parameter.media_type.as_deref().is_none_or(is_json);
                let at = if is_checked { parameter.schema.as_deref() } else { None };
                parameters.push(at.map(|at| entry(&[at], has_shape)).transpose()?);
            }
            let content = operation.body.as_ref().map_or(&[][..], |body| &body.content);
            // Types that differ only in parameters, such as a version, are one. Requests select the first.
            let mut by_type = BTreeMap::<_, Vec<_>>::new();
            for one in content.iter().filter(|one| includes_json(&one.media_type)) {
                by_type
                    .entry(&one.media_type)
                    .or_default()
                    .push(one.schema.as_deref().filter(|at| !is_file(at)));
            }
            for one in content {
                let any = by_type
                    .remove(&one.media_type)
                    .and_then(|all| all.into_iter().collect::<Option<Vec<_>>>());
                bodies.push(any.map(|any| entry(&any, false)).transpose()?);
            }
            operations.push([parameters, bodies]);
        }
        let (definitions, summary) = schemas.finish()?;
        Ok(Self { definitions, summary, shapes, operations })
    }
}

impl Validator {
    /// Compiles the schemas that requests need. This takes long for a large description.
    pub fn new(description: &Description, formats: Formats) -> Result<Self, SchemaError> {
        let Translated { definitions, summary, shapes, operations } = Translated::new(description, formats)?;
        let mut compiled = BTreeMap::new();
        definitions.compile(|numbers, batch| {
            let batch = Arc::new(batch);
            compiled.extend(numbers.iter().map(|number| (*number, Arc::clone(&batch))));
        })?;
        let mut entries = BTreeMap::new();
        for (key @ (number, _), shape) in shapes {
            let entry = Entry { compiled: Arc::clone(&compiled[&number]), name: number.to_string(), shape };
            entries.insert(key, Arc::new(entry));
        }
        let find = |keys: Vec<Option<EntryKey>>| {
            keys.into_iter().map(|key| Some(Arc::clone(&entries[&key?]))).collect()
        };
        let operations = operations.into_iter().map(|[parameters, bodies]| OperationSchemas {
            parameters: find(parameters),
            content: find(bodies),
        });
        Ok(Self { formats, summary, operations: operations.collect() })
    }

    /// Returns the error of [`new`](Self::new) or what is [`unchecked`](Self::unchecked), without the memory for a whole
    /// validator.
    pub fn review(description: &Description) -> Result<Vec<SchemaError>, SchemaError> {
        let Translated { definitions, summary, .. } = Translated::new(description, Formats::Lenient)?;
        definitions.compile(|_, _| ())?;
        Ok(summary.unchecked)
    }

    /// Returns the first hundred constraints that requests are not checked against.
    pub fn unchecked(&self) -> &[SchemaError] {
        &self.summary.unchecked
    }

    /// Returns what [`check`](Self::check) needs of this request's body.
    pub fn body_need(&self, description: &Description, request: &Request<'_>) -> BodyNeed {
        let Ok(found) = description.find(request.prefix, request.method, request.path) else {
            return BodyNeed::Presence;
        };
        let others = other_readings(description, request, &found);
        std::iter::once(&found)
            .chain(&others)
            .flat_map(|found| candidates(description, found.operation))
            .map(|operation| match operation.body {
                None => BodyNeed::Placeholder,
                Some(_) if matches!(self.body_schema(operation, request), Ok(Some(_))) => BodyNeed::Whole,
                Some(_) => BodyNeed::Presence,
            })
            .fold(BodyNeed::Presence, Ord::max)
    }

    /// Validates a request. `description` must be the one that was compiled.
    pub fn check(
        &self,
        description: &Description,
        request: &Request<'_>,
        body: Body<'_>,
        effort: Effort,
    ) -> Verdict {
        let has_dots = |path: &String| path.split('/').any(|segment| matches!(segment, "." | ".."));
        if request.path_forms.iter().any(has_dots) {
            return Verdict::Invalid(Refusal::new(404, "/path", "must not have the segments . and .."));
        }
        let found = match description.find(request.prefix, request.method, request.path) {
            Err(Mismatch::Path) => {
                return Verdict::Invalid(Refusal::new(404, "/path", "matches no operation"));
            }
            // It has none of the parameters of the request that it announces.
            _ if request.is_preflight() && matches!(body, Body::Empty) => return Verdict::Valid,
            Err(Mismatch::Method { allowed }) => {
                let refusal = Refusal::new(405, "/method", format!("must be one of {allowed}"));
                return Verdict::Invalid(Refusal { allowed: Some(allowed), ..refusal });
            }
            Ok(found) => found,
        };
        let bytes = request.query.len() + if let Body::Read(bytes) = body { bytes.len() } else { 0 };
        let meter = Meter::new(effort, self.summary.prices, bytes);
        let others = other_readings(description, request, &found);
        let mut verdicts = std::iter::once(&found)
            .chain(&others)
            .map(|found| self.check_reading(description, found, request, body, &meter));
        verdicts.find(|verdict| !matches!(verdict, Verdict::Valid)).unwrap_or(Verdict::Valid)
    }

    fn check_reading(
        &self,
        description: &Description,
        found: &Match<'_, '_>,
        request: &Request<'_>,
        body: Body<'_>,
        meter: &Meter,
    ) -> Verdict {
        let mut first = None;
        for operation in candidates(description, found.operation) {
            let mistakes = Mistakes::new(&self.summary.names);
            let check = Check { validator: self, meter, mistakes };
            match check.operation(operation, &found.values, request, body) {
                _ if meter.steps.left() == 0 => return Verdict::Undecided,
                Ok(()) => return Verdict::Valid,
                Err(refusal) => first = first.or(Some(refusal)),
            }
        }
        first.map_or(Verdict::Valid, Verdict::Invalid)
    }

    /// Returns the schema for a request that has a body, if that is JSON and has one. The error is a detail for 415.
    fn body_schema(&self, operation: &Operation, request: &Request<'_>) -> Result<Option<&Entry>, String> {
        let content = &operation.body.as_ref().ok_or("names a body, but the operation has none")?.content;
        if content.is_empty() {
            return Ok(None);
        }
        let selected = MediaType::of(request).and_then(|own| Some((own.select(content)?, own)));
        let Some((at, media_type)) = selected else {
            let listed: Vec<_> = content.iter().take(LISTED_TYPES_MAX).map(|one| &*one.media_type).collect();
            return Err(format!("must be {}", listed.join(" or ")));
        };
        match &self.operations[operation.index].content[at] {
            Some(_) if !media_type.is_json() => Ok(None),
            Some(_) if !media_type.has_usable_charset() => Err("must have the charset utf-8".into()),
            entry => Ok(entry.as_deref()),
        }
    }
}

/// Returns the other operations that a backend may take the request for, such as `/a/b/c` for `/a/b%2Fc`.
fn other_readings<'d, 'r>(
    description: &'d Description,
    request: &Request<'r>,
    first: &Match<'_, '_>,
) -> Vec<Match<'d, 'r>> {
    let found = request
        .path_forms
        .iter()
        .filter_map(|path| description.find(request.prefix, request.method, path).ok());
    found.filter(|other| other.operation.index != first.operation.index).collect()
}

/// Returns `first`, and the operations whose templates differ only in the names of variables.
fn candidates<'d>(description: &'d Description, first: &'d Operation) -> impl Iterator<Item = &'d Operation> {
    std::iter::once(first).chain(first.alternatives.iter().map(|at| &description.operations()[*at]))
}

/// The comparison of one request with one operation.
struct Check<'v> {
    validator: &'v Validator,
    meter: &'v Meter,
    mistakes: Mistakes<'v>,
}

impl Check<'_> {
    fn operation(
        mut self,
        operation: &Operation,
        path_values: &[&str],
        request: &Request<'_>,
        body: Body<'_>,
    ) -> Result<(), Refusal> {
        let validator = self.validator;
        let is_empty =
            matches!(body, Body::Empty | Body::Read([])) || operation.body.is_none() && body.is_placeholder();
        let schema = if is_empty { Ok(None) } else { validator.body_schema(operation, request) };
        let schema = schema.map_err(|detail| Refusal::new(415, "/header/content-type", detail))?;
        let entries = &validator.operations[operation.index].parameters;
        let shape_at = |at: usize| entries[at].as_deref().map(|entry| &entry.shape);
        let parameters = Parameters::new(request, operation, path_values, &shape_at);
        for (parameter, entry) in operation.parameters.iter().zip(entries) {
            let is_object = entry.as_ref().is_some_and(|entry| entry.shape.is_object());
            let comparisons = parameters.count() * if is_object { operation.parameters.len() } else { 1 };
            if self.mistakes.is_full() || !self.meter.steps.afford(comparisons as u64) {
                break;
            }
            self.parameter(&parameters, parameter, entry.as_deref());
        }
        if is_empty && operation.body.as_ref().is_some_and(|body| body.required) {
            self.mistakes.add("/body", "", "is required");
        }
        if let (Some(entry), Body::Read(bytes)) = (schema, body) {
            self.json(&|| "/body".into(), entry, bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes));
        }
        let mistakes = self.mistakes.list;
        if mistakes.is_empty() { Ok(()) } else { Err(Refusal { status: 400, allowed: None, mistakes }) }
    }

    fn parameter(&mut self, parameters: &Parameters<'_>, parameter: &Parameter, entry: Option<&Entry>) {
        let part = || pointer::child(&format!("/{}", parameter.location), &parameter.name);
        let any = Shape::default();
        let shape = entry.map_or(&any, |entry| &entry.shape);
        let values = match parameters.values(parameter, shape) {
            Ok(values) => values,
            Err(Malformed(detail)) if entry.is_some() => return self.mistakes.add(&part(), "", detail),
            Err(_) => return,
        };
        if values.is_empty() && parameters.is_required(parameter) {
            // An object whose members are parameters of their own is written as nothing if it is empty.
            let is_spread = parameter.explode && parameter.location == Location::Query && shape.is_object();
            match entry {
                Some(entry) if is_spread => self.value(&part, entry, &Value::Object(serde_json::Map::new())),
                _ => self.mistakes.add(&part(), "", "is required"),
            }
        }
        let Some(entry) = entry else { return };
        if shape.is_array()
            && let Some(list) = parameters.as_one_item(parameter)
            && let Ok(mut tree) = Tree::of_value(&entry.name, &list)
            && self.is_valid(entry, &mut tree)
        {
            return;
        }
        for value in &values {
            match value {
                Value::String(text) if text.is_empty() && parameter.allow_empty_value => {}
                Value::String(text) if parameter.media_type.is_some() => {
                    self.json(&part, entry, text.as_bytes());
                }
                _ => self.value(&part, entry, value),
            }
        }
    }

    /// Checks a parameter, which is valid if one reading of its strings is.
    fn value(&mut self, part: &dyn Fn() -> String, entry: &Entry, written: &Value) {
        let mut first = None;
        for keeps_strings in [false, true] {
            match Tree::of_value(
                &entry.name,
                &entry.shape.coerce(written, keeps_strings, self.validator.formats),
            ) {
                Ok(mut tree) => {
                    if self.is_valid(entry, &mut tree) {
                        return;
                    }
                    first.get_or_insert(tree);
                }
                Err(fault) => return self.mistakes.add_unreadable(&part(), &fault),
            }
        }
        if let Some(tree) = first {
            self.explain(&part(), entry, tree);
        }
    }

    fn json(&mut self, part: &dyn Fn() -> String, entry: &Entry, text: &[u8]) {
        if !self.meter.steps.afford(text.len() as u64 / 2) {
            return;
        }
        match Tree::parse(&entry.name, text) {
            Ok(mut tree) => {
                if !self.is_valid(entry, &mut tree) {
                    self.explain(&part(), entry, tree);
                }
            }
            Err(fault) => self.mistakes.add_unreadable(&part(), &fault),
        }
    }

    fn is_valid(&self, entry: &Entry, tree: &mut Tree) -> bool {
        self.meter.steps.afford(STEPS_PER_TREE);
        tree.meter = self.meter.clone();
        let is_valid = entry.compiled.is_valid(Node::root(tree));
        self.meter.steps.lower_to(tree.meter.steps.left());
        is_valid
    }

    /// Adds the mistakes of an invalid value. The library collects all errors, so it is stopped after some thousands.
    fn explain(&mut self, part: &str, entry: &Entry, mut tree: Tree) {
        let prices = &self.validator.summary.prices;
        // Each error has its whole pointer, and the values that are open still get their errors after the stop.
        let (depth, pointer_bytes) = tree.extent();
        if pointer_bytes > EXPLAINED_POINTER_BYTES_MAX
            || depth as u64 * prices.errors_per_value > LATE_ERRORS_MAX
        {
            return self.mistakes.add(part, "", MISMATCH);
        }
        let known = self.mistakes.list.len();
        tree.meter = self.meter.clone();
        tree.meter.limit_errors(ERRORS_MAX);
        // Half is left for the rest of the request.
        let steps = (self.meter.steps.left() / 2).min(EXPLAINING_STEPS_MAX);
        tree.meter.steps.lower_to(steps);
        for error in entry.compiled.iter_errors(Node::root(&tree)) {
            self.mistakes.add_error(part, &error);
        }
        self.meter.steps.afford(steps - tree.meter.steps.left());
        if self.mistakes.list.len() == known {
            if self.meter.effort == Effort::Short && tree.meter.steps.left() == 0 {
                self.meter.steps.lower_to(0);
            }
            self.mistakes.add(part, "", MISMATCH);
        }
    }
}

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const SHAPE_STEPS_MAX: usize = 500_000;
const LISTED_TYPES_MAX: usize = 8;
const STEPS_PER_TREE: u64 = 50;
const ERRORS_MAX: u32 = 5_000;
const LATE_ERRORS_MAX: u64 = 100_000;
const EXPLAINED_POINTER_BYTES_MAX: usize = 2 << 10;
const EXPLAINING_STEPS_MAX: u64 = 4_000_000;
