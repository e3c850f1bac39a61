//! Reads a response that is one JSON object.

use super::replay;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Delivery, Exchange, incomplete, malformed};
use crate::formats::Translator;
use crate::json::{Json, Object};
use crate::meter::Meter;

/// Appends the client's whole body to `out`, or nothing if it fails.
pub(super) fn read(
    body: &str,
    exchange: &Exchange,
    translator: Option<Box<Translator>>,
    meter: &mut Meter,
    out: &mut Vec<u8>,
) -> Result<(), ApiError> {
    let response = Object::parse(body).map_err(|_| malformed())?;
    if !response.get("error").is_null() {
        meter.report_response(exchange.provider.api(), &response);
        return Err(ApiError::reported(None, &response, &exchange.key));
    }
    measure(&response, exchange.provider, meter)?;
    if has_failed(&response, exchange) {
        return Err(incomplete());
    }
    if let Some(mut translator) = translator {
        let body = translator.whole(&response, &meter.tokens(exchange.estimate.input))?;
        if exchange.delivery == Delivery::Whole {
            out.extend_from_slice(body.as_bytes());
            return Ok(());
        }
        deliver(&body, &Object::parse(&body).map_err(|_| malformed())?, exchange, out)
    } else {
        deliver(body, &response, exchange, out)
    }
}

fn measure(response: &Object<'_>, provider: Endpoint, meter: &mut Meter) -> Result<(), ApiError> {
    let (key, start) = match provider {
        Endpoint::ChatCompletions | Endpoint::Completions => ("choices", '['),
        Endpoint::Messages => ("content", '['),
        Endpoint::Responses | Endpoint::Compaction => ("output", '['),
        Endpoint::Moderations => ("results", '['),
        Endpoint::Transcriptions | Endpoint::Translations => ("text", '"'),
        // Mistral's has the audio in base64.
        Endpoint::Speech => ("audio_data", '"'),
        Endpoint::MessageTokens | Endpoint::ResponseTokens => {
            return response.get("input_tokens").as_u64().map(drop).ok_or_else(malformed);
        }
        _ => ("data", '['),
    };
    let results = response.get(key);
    if !results.raw().starts_with(start) {
        return Err(malformed());
    }
    if provider.format().is_none() && provider != Endpoint::Completions {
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

/// Returns whether a response without an error would get an ending that it does not have, as events or as plain output.
fn has_failed(response: &Object<'_>, exchange: &Exchange) -> bool {
    match (exchange.provider, exchange.delivery) {
        (_, Delivery::Whole) => false,
        (Endpoint::Responses, _) => {
            !matches!(response.get("status").escaped(), "completed" | "incomplete" | "")
        }
        (Endpoint::ChatCompletions, _) => response
            .get("choices")
            .objects()
            .any(|choice| matches!(choice.get("finish_reason").escaped(), "error" | "abort")),
        (provider, _) if provider.is_image() => response.get("data").objects().next().is_none(),
        _ => false,
    }
}

fn deliver(
    body: &str,
    response: &Object<'_>,
    exchange: &Exchange,
    out: &mut Vec<u8>,
) -> Result<(), ApiError> {
    match exchange.delivery {
        Delivery::Whole | Delivery::Audio => out.extend_from_slice(body.as_bytes()),
        Delivery::Stream { includes_usage } => replay::write(exchange.client, response, includes_usage, out),
        Delivery::Output => {
            let message =
                response.get("choices").objects().next().ok_or_else(malformed)?.get("message").members();
            let text = escaped_text(message.get("content").or(message.get("refusal").raw()));
            out.extend_from_slice(format!(r#"{{"output":"{text}"}}"#).as_bytes());
        }
    }
    Ok(())
}

/// Joins the text of `content`, a string or parts, for use between the quotes of a JSON string.
fn escaped_text(content: Json<'_>) -> String {
    let parts = content.objects().filter(|part| part.kind() == "text");
    parts.map(|part| part.get("text").escaped()).chain([content.escaped()]).collect()
}
