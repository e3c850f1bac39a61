//! Reads the parameters in the query of a call.

use std::error::Error;

use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use graticule_node_control::problems::bad_query;
use serde::de::DeserializeOwned;

use super::problems::AdminError;

/// Extracts the parameters of a query, and refuses a malformed one with `bad-query`.
///
/// A handler takes `Result<Query<T>, AdminError>` if it adds advice to that error, or if another error goes first.
pub(super) struct Query<T>(pub(super) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = AdminError;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, AdminError> {
        parameters(&head.uri).map(Self)
    }
}

/// Returns the parameters in the query of another node's call, or `None` if they are malformed.
pub(super) fn decode_query<T: DeserializeOwned>(query: &str) -> Option<T> {
    parameters(&format!("/?{query}").parse().ok()?).ok()
}

fn parameters<T: DeserializeOwned>(uri: &Uri) -> Result<T, AdminError> {
    axum::extract::Query::<T>::try_from_uri(uri).map(|query| query.0).map_err(|rejection| {
        // The source lacks the prefix of axum's own message.
        AdminError(rejection.source().map_or_else(|| bad_query("the query cannot be read"), bad_query))
    })
}
