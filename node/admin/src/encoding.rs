//! Turns the results of handlers into responses, where plain `Json` does not do.

use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::AdminState;
use super::problems::AdminError;

/// Computes and encodes a response on the background thread, because its size grows with the number of documents.
pub(super) async fn in_background<R: IntoResponse + 'static>(
    state: Arc<AdminState>,
    respond: impl FnOnce(&AdminState) -> R + Send + 'static,
) -> Result<Response, AdminError> {
    let background = Arc::clone(&state.background);
    Ok(background.run(move || respond(&state).into_response()).await?)
}

/// Responds with a body that is JSON already.
pub(super) fn encoded_json(body: impl IntoResponse) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Responds with the result of an order: with 200 if all nodes have confirmed it, and otherwise with 202.
pub(super) fn order_result<T>(is_complete: bool, result: T) -> (StatusCode, Json<T>) {
    (if is_complete { StatusCode::OK } else { StatusCode::ACCEPTED }, Json(result))
}
