//! `openapi`: the description of the API on a route, who may call it, and whether requests are validated.

use std::num::NonZeroU64;
use std::sync::Arc;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::mismatch;
use graticule_node_reader::{key, keys};
use graticule_node_validation::Formats;

use super::consumers::grants::scope;
use super::explanation::{APPLIES, Explanation, Phase};
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use super::shared::{CompiledApi, DescriptionUse, GateReader};
use super::{Gate, GateRoute, Inherited, MatchedRoutes};
use crate::digest::Digest;
use crate::effect::Effect;
use crate::names::ConsumerName;

mod scopes;

pub use scopes::UnscopedAccess;

/// The API on a route.
#[derive(Debug, Clone)]
pub struct OpenApi {
    /// Its name in logs and in the tenant API.
    pub name: Box<str>,
    /// The path of its description.
    pub file: Box<str>,
    pub validation: Validation,
    pub formats: Formats,
    /// The limit for a body that is validated.
    pub body_bytes_max: u32,
    pub state: ApiState,
    /// The scope that callers need in addition to `access`.
    pub scope: Option<Box<str>>,
    /// `None` in documents that are only checked or compared. Those that serve requests always have it.
    pub api: Option<Arc<CompiledApi>>,
    /// The digest of the file; `None` if documents are checked without their files.
    digest: Option<Digest>,
}

/// What happens to requests that the description does not permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Validation {
    Off,
    /// They are logged and served.
    Detect,
    Block,
}

/// The stage of an API's life. Its end is the route's `deprecated`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiState {
    /// Only consumers with the scope `preview` see and call it.
    Draft,
    Published,
}

impl RoutePolicy for OpenApi {
    const DECLARED: Key =
        key!("openapi", "The description of the route's API.", table(OpenApiKeys::KEYS).or_false());
    const SCOPE: Scope = Scope::Routes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.openapi, Self::KEY, |node| read(section.reader, node));
        section.update_depth(Self::KEY, &mut route.depths.openapi);
        scopes::add_to_access(section, route);
    }

    fn effect(change: Comparison<'_>) -> Effect {
        let [old, new] = [change.old, change.new].map(|route| route.openapi.as_deref());
        let [old_scopes, new_scopes] =
            [old, new].map(|api| api.into_iter().flat_map(|api| api.table.scopes()).collect::<Vec<_>>());
        let of_scopes = if old_scopes == new_scopes {
            Effect::Neutral
        } else {
            Effect::narrows_if(old_scopes.iter().all(|scope| new_scopes.contains(scope)))
        };
        let of_validation = match [old, new].map(|api| api.filter(|api| api.table.blocks())) {
            [None, None] => Effect::Neutral,
            [None, Some(_)] => Effect::Narrows,
            // Whether another description permits more cannot be decided.
            [Some(old), Some(new)]
                if old.table.digest == new.table.digest && old.path_prefix == new.path_prefix =>
            {
                let (old, new) = (&old.table, &new.table);
                if new.body_bytes_max == old.body_bytes_max && new.formats == old.formats {
                    Effect::Neutral
                } else {
                    Effect::narrows_if(new.body_bytes_max <= old.body_bytes_max && new.formats >= old.formats)
                }
            }
            [Some(_), _] => Effect::Widens,
        };
        of_scopes.min(of_validation)
    }

    fn protection() -> Protection {
        Protection::Similar(losses, |depths| depths.openapi)
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Explanation { gate, routes, request, .. } = *explanation;
        for written in gate.openapi(routes).into_iter().chain(gate.validating_apis(routes)) {
            let (result, detail) = written.table.explain_request(
                written.path_prefix.as_str(),
                request.method.as_str(),
                request.target.path(),
            );
            explanation.add(Phase::Validate, Self::KEY, written.route(), result, detail);
        }
    }
}

/// Its scopes are part of `access`. Whether another description permits more cannot be decided.
fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let blocks = |route: &GateRoute| route.openapi.as_ref().is_some_and(|api| api.table.blocks());
    if blocks(protected) && !blocks(other) { vec![Loss::of("openapi.validate")] } else { Vec::new() }
}

impl OpenApi {
    /// The scope that opens drafts.
    pub const PREVIEW_SCOPE: &str = "preview";

    /// The directory, below that of a tenant, with the descriptions that it has uploaded through the tenant API.
    pub const UPLOADS: &str = "uploaded-apis";

    const BODY_BYTES_DEFAULT: u32 = 1 << 20;
    /// What one tenant can take of the default buffers of a worker.
    const BODY_BYTES_MAX: u32 = 64 << 20;

    /// Returns the scopes that its callers need.
    pub fn scopes(&self) -> impl Iterator<Item = &str> {
        let preview = (self.state == ApiState::Draft).then_some(Self::PREVIEW_SCOPE);
        self.scope.as_deref().into_iter().chain(preview)
    }

    #[inline]
    pub fn blocks(&self) -> bool {
        self.validation == Validation::Block
    }

    /// Returns the name of an API whose table has none: that of its file without the extension.
    pub fn name_of_file(path: &str) -> &str {
        let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
        name.rsplit_once('.').map_or(name, |(stem, _)| stem)
    }

    /// Returns whether a value of the key admits only certain consumers.
    pub(crate) fn demands_scope(node: &Node) -> bool {
        node.get("scope").is_some() || node.get("state").and_then(Node::as_text) == Some("draft")
    }

    /// Returns whether a value of the key refuses any request.
    pub(crate) fn restricts(node: &Node) -> bool {
        Self::demands_scope(node) || node.get("validate").and_then(Node::as_text) == Some("block")
    }

    /// Returns the result and the detail of its stage in `why`.
    fn explain_request(&self, prefix: &str, method: &str, path: &str) -> (&'static str, String) {
        let state = if self.state == ApiState::Draft { "draft" } else { "API" };
        let found = self.api.as_ref().map(|api| api.description.find(prefix, method, path));
        let (is_described, operation) = match found {
            Some(Ok(found)) => (true, format!(", operation {}", found.operation.name)),
            Some(Err(graticule_node_openapi::Mismatch::Path)) => (false, " has no such path".to_owned()),
            Some(Err(graticule_node_openapi::Mismatch::Method { allowed })) => {
                (false, format!(" has only {allowed} for this path"))
            }
            None => (true, String::new()),
        };
        let validation = match self.validation {
            Validation::Off => "requests are not validated",
            Validation::Detect => "invalid requests are logged",
            Validation::Block => "invalid requests are refused",
        };
        let result = if self.blocks() && !is_described { "refuses" } else { APPLIES };
        (result, format!("{state} {}{operation}; {validation}", self.name))
    }
}

impl Gate {
    /// Returns the API of a request.
    #[inline]
    pub fn openapi<'g>(&'g self, routes: &MatchedRoutes) -> Option<&'g Inherited<OpenApi>> {
        self.route(routes.exact).openapi.as_ref()
    }

    /// Returns the APIs that validate a request: its own first, then those of routes that its path resembles.
    pub fn validating_apis<'g>(
        &'g self,
        routes: &'g MatchedRoutes,
    ) -> impl Iterator<Item = &'g Inherited<OpenApi>> {
        let own = self.openapi(routes);
        let similar =
            self.applying(routes, |depths| depths.openapi).filter_map(|(_, route)| route.openapi.as_ref());
        let others = similar.filter(move |other| own.is_none_or(|own| !Arc::ptr_eq(own, other)));
        own.into_iter().chain(others).filter(|api| api.table.validation != Validation::Off)
    }

    /// Returns whether the serving node validates a request.
    #[inline]
    pub fn validates(&self, routes: &MatchedRoutes) -> bool {
        (self.openapi(routes).is_some() || !routes.similar.is_empty())
            && self.validating_apis(routes).next().is_some()
    }

    /// Returns each API with the route in which it is written.
    pub fn apis(&self) -> impl Iterator<Item = (&GateRoute, &OpenApi)> {
        self.routes.iter().filter_map(|route| {
            let written = route.openapi.as_ref()?;
            (written.path_prefix == route.path_prefix).then_some((route, &written.table))
        })
    }

    /// Returns a short digest of the description by which a request can be refused, if there is one.
    #[inline]
    pub(crate) fn blocking_description(&self, routes: &MatchedRoutes) -> Option<NonZeroU64> {
        if self.openapi(routes).is_none() && routes.similar.is_empty() {
            return None;
        }
        let api = self.validating_apis(routes).find(|api| api.table.blocks())?;
        Some(NonZeroU64::MIN | api.table.digest.map_or(0, |digest| digest.prefix()))
    }
}

fn read(reader: &GateReader<'_>, node: &Node) -> Option<OpenApi> {
    let diagnostics = reader.diagnostics;
    if node.as_table().is_none() {
        mismatch(diagnostics, node, "false, or a table such as { file = \"apis/orders.json\" }");
        return None;
    }
    let table = Table::open(diagnostics, node, OpenApiKeys::KEYS)?;
    let name = OpenApiKeys::name(&table);
    let validation = OpenApiKeys::validate(&table);
    let body_bytes_max = OpenApiKeys::body_bytes_max(&table);
    let formats = OpenApiKeys::formats(&table);
    let state = OpenApiKeys::state(&table);
    let scope = OpenApiKeys::scope(&table);
    let (file, described) = table.required("file", |_, node| reader.description(node))?.value;
    let (digest, api) = described.map_or((None, None), |described| (Some(described.digest), described.api));
    if let Some(api) = &api
        && validation != Validation::Off
        && reader.files.reader().is_some_and(|files| files.description_use(&file) == DescriptionUse::Requests)
    {
        compile_validator(diagnostics, node, &file, api, formats);
    }
    let name = name.as_ref().map_or_else(|| OpenApi::name_of_file(&file), ConsumerName::as_str).into();
    Some(OpenApi { name, file, validation, formats, body_bytes_max, state, scope, api, digest })
}

fn compile_validator(
    diagnostics: &Diagnostics,
    node: &Node,
    file: &str,
    api: &CompiledApi,
    formats: Formats,
) {
    match api.compile_validator(formats) {
        Ok(validator) => {
            if let [first, others @ ..] = validator.unchecked() {
                let more =
                    if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
                let message = format!("a rule in `{file}` is not checked: {first}{more}");
                diagnostics.warn(node.location, message, "let the backend check it");
            }
        }
        Err(error) => diagnostics.error_with(
            node.location,
            format!("a schema in `{file}` cannot be used: {error}"),
            "correct the schema, or remove `validate`",
        ),
    }
}

keys! {
    /// The keys of `openapi`.
    struct OpenApiKeys;

    /// The description, from `graticule openapi import`.
    key file = text().required("\"apis/orders.json\"");
    /// The API's name.
    fn name: Option<ConsumerName> = parsed().otherwise("that of the file");
    /// What happens to requests that break the description.
    fn validate: Validation = one_of(VALIDATIONS).or(Validation::Off);
    /// Whether times and other formats must be spelled as their RFCs say.
    fn formats: Formats = one_of(FORMATS).or(Formats::Lenient);
    /// The largest body that is validated.
    fn body_bytes_max: u32 = size(1..=OpenApi::BODY_BYTES_MAX).or(OpenApi::BODY_BYTES_DEFAULT);
    /// A draft needs the scope `preview`.
    fn state: ApiState = one_of(STATES).or(ApiState::Published);
    /// The scope that callers need.
    fn scope: Option<Box<str>> = string(scope).optional();
}

const VALIDATIONS: &[(&str, Validation)] =
    &[("off", Validation::Off), ("detect", Validation::Detect), ("block", Validation::Block)];
const FORMATS: &[(&str, Formats)] = &[("lenient", Formats::Lenient), ("strict", Formats::Strict)];
const STATES: &[(&str, ApiState)] = &[("draft", ApiState::Draft), ("published", ApiState::Published)];

#[cfg(test)]
mod tests;
