//! Calls to the tenant API, and the parsing of their responses.

use std::marker::PhantomData;

use http::{HeaderName, header};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::routes::{Parameter, TenantRoute};
use super::types::TenantProblem;
use crate::call::{ClientError, escape};

/// A call of a route whose response has the type `T`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantCall<T> {
    route: TenantRoute,
    path: String,
    condition: Option<(HeaderName, String)>,
    body: Vec<u8>,
    response: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> TenantCall<T> {
    /// Creates a call. `names` are the values for the parameters of the route's path, in their order.
    pub fn new(route: TenantRoute, names: &[&str]) -> Self {
        let mut names = names.iter().map(|name| escape(name));
        let segments = route.path().split('/').map(|segment| {
            if segment.starts_with('{') { names.next().unwrap_or_default() } else { segment.to_owned() }
        });
        Self {
            route,
            path: segments.collect::<Vec<_>>().join("/"),
            condition: None,
            body: Vec::new(),
            response: PhantomData,
        }
    }

    /// Adds a parameter to the query, if it has a value and the route knows it.
    pub fn with(mut self, parameter: Parameter, value: Option<&str>) -> Self {
        if let Some(value) = value.filter(|_| self.route.query().contains(&parameter)) {
            let separator = if self.path.contains('?') { "&" } else { "?" };
            self.path.extend([separator, parameter.name(), "=", &escape(value)]);
        }
        self
    }

    /// Forces the change if `is_forced`, and if the route has that flag.
    pub fn with_force(mut self, is_forced: bool) -> Self {
        if let Some(flag) = self.route.force_flag().filter(|_| is_forced) {
            let separator = if self.path.contains('?') { "&" } else { "?" };
            self.path.extend([separator, flag]);
        }
        self
    }

    /// Sets the body.
    pub fn with_body(self, body: &Value) -> Self {
        Self { body: body.to_string().into_bytes(), ..self }
    }

    /// Makes a change depend on this version of the tenant's document; for `None`, on the absence of its target.
    pub fn expecting(self, version: Option<u64>) -> Self {
        let condition = match version {
            Some(version) => (header::IF_MATCH, format!("\"{version}\"")),
            None => (header::IF_NONE_MATCH, "*".to_owned()),
        };
        Self { condition: Some(condition), ..self }
    }

    /// Returns the conditional header, if the call has one.
    pub fn condition(&self) -> Option<(HeaderName, &str)> {
        self.condition.as_ref().map(|(name, value)| (name.clone(), value.as_str()))
    }

    /// Returns the method.
    pub fn method(&self) -> http::Method {
        self.route.method()
    }

    /// Returns the path and query.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the body in JSON; empty if the call has none.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Parses a response. The detail of a problem lists all invalid values, each with its help.
    pub fn read(&self, status: u16, body: &[u8]) -> Result<T, ClientError> {
        if (200..300).contains(&status) {
            return serde_json::from_slice(body).map_err(ClientError::Malformed);
        }
        let TenantProblem { mut problem, errors, .. } =
            serde_json::from_slice(body).map_err(|_| ClientError::Status(status))?;
        if !errors.is_empty() {
            problem.detail = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        }
        Err(ClientError::Problem(problem))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_and_parameters_are_escaped() {
        let call = TenantCall::<Value>::new(TenantRoute::ListKeys, &["acme", "a/b"])
            .with(Parameter::After, Some("x&y"))
            .with(Parameter::Plan, None)
            .with(Parameter::Limit, Some("5"));
        assert_eq!(call.path(), "/v1/tenants/acme/consumers/a%2Fb/keys?after=x%26y&limit=5");
    }

    #[test]
    fn problem_lists_all_errors() {
        let errors = json!([{"pointer": "/a", "detail": "x", "help": "y"}, {"pointer": "", "detail": "z"}]);
        let body = json!({"type": "t", "title": "Invalid", "status": 422, "detail": "x", "errors": errors});
        let read =
            TenantCall::<Value>::new(TenantRoute::PutTenant, &["a"]).read(422, body.to_string().as_bytes());
        assert_eq!(read.unwrap_err().to_string(), "Invalid: /a: x\n  help: y\nz");
    }
}
