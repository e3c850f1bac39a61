//! Warns of rules for fields that do not fit the descriptions of APIs. It parses each description again, so only those who
//! publish a document run it, and not the nodes that load it.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_openapi::Document;
use graticule_node_reader::diagnostics::Diagnostic;

use super::plans::PlanDocument;
use super::tenant::TenantDocument;
use crate::digest::{Canonical, Digest};
use crate::rules::FieldCoverage;
use crate::rules::shared::files::{FileReader, Files};

/// Checks plans and tenants. What several of them share is reported once.
#[derive(Debug, Default)]
pub struct FieldCheck {
    files: Files,
    /// The digests of the rules and APIs that are checked.
    checked: BTreeSet<Digest>,
    reported: BTreeSet<Diagnostic>,
    /// The last description, which is usually the next one too.
    parsed: Option<(Digest, Document)>,
}

impl FieldCheck {
    /// Creates a check for documents that were read without their files.
    pub fn with_files(reader: Arc<dyn FileReader>) -> Self {
        let mut check = Self::default();
        check.files.set_reader(reader);
        check
    }

    pub fn plan(&mut self, plan: &PlanDocument) -> Vec<Diagnostic> {
        self.tenant(&plan.specimen)
    }

    pub fn tenant(&mut self, tenant: &TenantDocument) -> Vec<Diagnostic> {
        let Some(gate) = tenant.gate.as_ref().map(|written| &*written.gate) else { return Vec::new() };
        if gate.apis().next().is_none()
            || gate.all_routes().all(|route| FieldCoverage::rules_of(route).is_none())
        {
            return Vec::new();
        }
        let diagnostics = tenant.diagnostics();
        let routes = gate.all_routes().map(|route| {
            let rules = FieldCoverage::rules_of(route)
                .map(|(digest, location)| Canonical::of(&diagnostics.position(location).0).bytes(digest));
            let api = route
                .openapi
                .as_ref()
                .map(|api| Canonical::of(&api.table.file).text(api.path_prefix.as_str()));
            Canonical::of(route.path_prefix.as_str())
                .maybe(rules)
                .maybe(api)
                .number(route.depths.fields as u64)
                .number(u64::from(route.respond.is_some()))
        });
        if !self.checked.insert(Canonical::default().list(routes).digest()) {
            return Vec::new();
        }
        let mut apis: Vec<_> = gate.apis().collect();
        apis.sort_by_key(|&(_, api)| &api.file);
        let mut coverage = FieldCoverage::default();
        for (route, api) in apis {
            // Other checks report a file that is missing or invalid.
            let Some(compiled) = api.api.clone().or_else(|| self.files.description(&api.file)?.ok()?.api)
            else {
                continue;
            };
            self.parsed.take_if(|(digest, _)| *digest != compiled.digest);
            let (_, document) =
                self.parsed.get_or_insert_with(|| (compiled.digest, compiled.description.document()));
            coverage.add(gate, route, &compiled.description, document);
        }
        coverage.report(&diagnostics);
        let mut warnings = diagnostics.into_diagnostics();
        warnings.retain(|warning| self.reported.insert(warning.clone()));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::document::testing::{Example, shown};

    /// Returns the warnings for an API at `/v2` that has `rules`, and further `routes`.
    fn warnings(rules: &str, routes: &str) -> String {
        let get = |schema: &Value| json!({ "get": { "responses": { "200": { "content": { "application/json": { "schema": schema } } } } } });
        let order = json!({ "$ref": "#/components/schemas/Order" });
        let folder = json!({ "$ref": "#/components/schemas/Folder" });
        let text = json!({ "type": "string" });
        let paths = json!({
            "/orders": get(&json!({ "properties": { "items": { "items": order } } })),
            "/latest": get(&json!({ "allOf": [order] })),
            "/folders": get(&folder),
            "/open": get(&json!({ "type": "object" })),
        });
        let schemas = json!({
            "Order": { "properties": { "email": text, "extra": { "type": "object" } } },
            "Folder": { "properties": { "owner": text, "parent": folder, "email": { "writeOnly": true } } },
        });
        let description = json!({ "openapi": "3.1.0", "paths": paths, "components": { "schemas": schemas } });
        let keys = format!(
            "route = [{{ path_prefix = '/v2', openapi.file = 'a.json', fields.response = [{rules}] }}, {routes}]"
        );
        shown(
            &Example::new(&keys)
                .file("a.json", description.to_string())
                .loaded()
                .documents
                .field_warnings(|_| true),
        )
    }

    fn hide(pointers: &str) -> String {
        pointers
            .split(' ')
            .map(|at| format!("{{ at = '{at}', remove = true }}"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn route(prefix: &str, rules: &str) -> String {
        format!("{{ path_prefix = '{prefix}', fields.response = [{rules}] }}")
    }

    #[test]
    fn rules_that_cover_every_place_have_no_warning() {
        for pointers in ["/**/email /**/owner", "/items/*/email /email", "/items /email", "/extra/any/thing"]
        {
            assert_eq!(warnings(&hide(pointers), ""), "", "{pointers}");
        }
        let both = hide("/items/*/email /email");
        assert_eq!(warnings(&both, &route("/v2/latest", &both)), "");
        assert_eq!(
            warnings(&format!("{{ at = '/items', rename = 'all' }}, {}", hide("/all/*/email /email")), ""),
            ""
        );
        assert_eq!(warnings("", &route("/v2/open", &hide("/anything"))), "");
    }

    #[test]
    fn pointer_that_matches_nothing_is_named_with_a_correction() {
        for at in ["/items/*/emails", "/items/email", "/**/emails"] {
            let found = warnings(&hide(at), "");
            assert!(
                found.contains(&format!("`{at}` matches nothing")) && found.contains("`/**/email`?"),
                "{found}"
            );
        }
    }

    #[test]
    fn hidden_field_that_leaves_elsewhere_is_named_with_its_operation() {
        let latest = "`GET /v2/latest` sends it at `/email`";
        for (found, expected) in [
            (warnings(&hide("/items/*/email"), ""), latest),
            (warnings("{ at = '/items', keep = ['extra'] }", ""), latest),
            (warnings("", &route("/v2/orders", &hide("/**/email"))), latest),
            (
                warnings(
                    &hide("/**/email"),
                    "{ path_prefix = '/v2/latest', fields.pass_types = ['application/*'] }",
                ),
                latest,
            ),
            (warnings(&hide("/owner"), ""), "`GET /v2/folders` sends it at `/parent/owner`"),
        ] {
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn field_may_leave_where_the_document_says_so() {
        assert_eq!(
            warnings(&format!("{}, {{ at = '/items', keep = ['email', 'extra'] }}", hide("/email")), ""),
            ""
        );
        assert_eq!(warnings(&hide("/email"), "{ path_prefix = '/v2/orders', fields = false }"), "");
    }
}
