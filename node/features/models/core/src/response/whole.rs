//! Reads a response that is one JSON object.

use super::replay;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Delivery, Exchange, malformed};
use crate::formats::anthropic;
use crate::json::Object;
use crate::meter::Meter;

/// Appends the client's whole body to `out`, or nothing if it fails.
pub(super) fn read(
    body: &str,
    exchange: &Exchange,
    meter: &mut Meter,
    out: &mut Vec<u8>,
) -> Result<(), ApiError> {
    let response = Object::parse(body).map_err(|_| malformed())?;
    if !response.get("error").is_null() {
        meter.report_response(exchange.provider.api(), &response);
        return Err(ApiError::reported(None, &response, &exchange.key));
    }
    measure(&response, exchange.provider, meter)?;
    if exchange.is_translated() {
        let body = anthropic::response::completion(&response, exchange, meter);
        deliver(&body, &Object::parse(&body).map_err(|_| malformed())?, exchange, out)
    } else {
        deliver(body, &response, exchange, out)
    }
}

fn measure(response: &Object<'_>, provider: Endpoint, meter: &mut Meter) -> Result<(), ApiError> {
    let results = response.get(match provider {
        Endpoint::ChatCompletions => "choices",
        Endpoint::Messages => "content",
        Endpoint::Responses => "output",
        Endpoint::Embeddings | Endpoint::Models | Endpoint::Model => "data",
    });
    if !results.raw().starts_with('[') {
        return Err(malformed());
    }
    if provider == Endpoint::Embeddings {
        meter.set_current(true);
    } else {
        for result in results.as_array().ok_or_else(malformed)? {
            let result = result.as_object().ok_or_else(malformed)?;
            meter.observe(&result);
            meter.observe(&result.get("message").members());
            for part in result.get("content").objects() {
                meter.observe(&part);
            }
        }
    }
    meter.report_response(provider.api(), response);
    Ok(())
}

fn deliver(
    body: &str,
    response: &Object<'_>,
    exchange: &Exchange,
    out: &mut Vec<u8>,
) -> Result<(), ApiError> {
    match exchange.delivery {
        Delivery::Whole => out.extend_from_slice(body.as_bytes()),
        Delivery::Stream { includes_usage } => replay::write(exchange.client, response, includes_usage, out),
        Delivery::Output => {
            let message =
                response.get("choices").objects().next().ok_or_else(malformed)?.get("message").members();
            let text =
                anthropic::response::escaped_text(message.get("content").or(message.get("refusal").raw()));
            out.extend_from_slice(format!(r#"{{"output":"{text}"}}"#).as_bytes());
        }
    }
    Ok(())
}
