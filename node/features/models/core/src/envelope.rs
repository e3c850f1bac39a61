//! The last step before a request goes to a provider: adapts it to the provider's platform, and applies the parameter edits.
//!
//! Vertex AI, Bedrock and Azure offer the usual APIs under other paths, and partly with other members in the body. These
//! differences are the provider's *envelope*.

use graticule_node_base::envelope::{Envelope, ParameterEdits};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::ApiError;
use crate::json::{Object, ObjectWriter, Quoted};

/// One model of one provider, as far as it changes a request that is already in its format.
#[derive(Clone, Copy)]
pub struct Addressee<'a> {
    pub envelope: &'a Envelope,
    /// The path of the provider's URL.
    pub base_path: &'a str,
    pub model: &'a str,
    pub edits: Option<&'a ParameterEdits>,
    /// The permitted values of the client's `anthropic-beta`.
    pub betas: &'a [String],
}

/// What is sent to the provider.
pub struct Sealed {
    /// The path and query.
    pub target: String,
    pub body: Vec<u8>,
    /// The value of `anthropic-beta`; empty for none.
    pub betas: String,
}

impl Addressee<'_> {
    /// Returns the path, body and beta flags to send. `path` is that of the endpoint that the body is for. An error concerns only
    /// this target.
    pub fn seal(&self, path: &str, body: Vec<u8>) -> Result<Sealed, ApiError> {
        let keeps_body = matches!(self.envelope, Envelope::Plain | Envelope::AzureDeployments { .. });
        // Forms with audio or images have no parameters in JSON.
        let is_edited = body.starts_with(b"{") && (!keeps_body || self.edits.is_some());
        let too_many = || ApiError::invalid_body("The body has too many members.");
        let fields = is_edited.then(|| parse(&body).ok_or_else(too_many)).transpose()?;
        let is_stream = fields.as_ref().is_some_and(|fields| fields.get("stream").as_bool() == Some(true));
        let target = self.target(path, is_stream)?;
        let rewritten = fields.map(|fields| self.rewrite(path, &fields).finish().into_bytes());
        let has_header = !self.betas.is_empty() && *self.envelope != Envelope::BedrockMessages;
        let betas = if has_header { self.kept_betas().collect::<Vec<_>>().join(",") } else { String::new() };
        Ok(Sealed { target, body: rewritten.unwrap_or(body), betas })
    }

    fn target(&self, path: &str, is_stream: bool) -> Result<String, ApiError> {
        let base = self.base_path;
        Ok(match (self.envelope, path) {
            (Envelope::Plain | Envelope::VertexChat, _) => [base, path].concat(),
            (Envelope::VertexMessages, MESSAGES) => {
                let method = if is_stream { "streamRawPredict" } else { "rawPredict" };
                format!("{base}/publishers/anthropic/models/{}:{method}", self.segment(VERTEX_ESCAPED)?)
            }
            (Envelope::VertexMessages, MESSAGE_TOKENS) => {
                format!("{base}/publishers/anthropic/models/count-tokens:rawPredict")
            }
            (Envelope::BedrockMessages, MESSAGES) => {
                let method = if is_stream { "invoke-with-response-stream" } else { "invoke" };
                format!("{base}/model/{}/{method}", self.segment(BEDROCK_ESCAPED)?)
            }
            // Bedrock counts no tokens for inference profiles, by which nearly all its models are called.
            (Envelope::VertexMessages | Envelope::BedrockMessages, _) => {
                return Err(ApiError::unsupported("model", &format!("has no provider that serves {path}")));
            }
            (Envelope::AzureDeployments { api_version }, _) if path.starts_with("/responses") => {
                format!("{base}{path}?api-version={api_version}")
            }
            (Envelope::AzureDeployments { api_version }, _) => {
                format!("{base}/deployments/{}{path}?api-version={api_version}", self.segment(ESCAPED)?)
            }
        })
    }

    /// A tenant's document chooses the name, which must not lead to another API of the platform's account.
    fn segment(&self, escaped: &'static AsciiSet) -> Result<String, ApiError> {
        if self.model.split(['/', '\\', ';']).any(|part| matches!(part, "." | "..")) {
            return Err(ApiError::unsupported("model", "has a target whose name cannot be part of a URL"));
        }
        Ok(utf8_percent_encode(self.model, escaped).to_string())
    }

    fn rewrite(&self, path: &str, fields: &Object<'_>) -> ObjectWriter {
        let (removed, mut added): (&[&str], Vec<(&str, String)>) = match self.envelope {
            Envelope::VertexChat if self.model.starts_with("gemini-") => {
                (&[], vec![("model", Quoted(&format!("google/{}", self.model)).to_string())])
            }
            Envelope::VertexMessages => {
                let removed: &[&str] = if path == MESSAGES { &["model"] } else { &[] };
                (removed, vec![(VERSION, Quoted("vertex-2023-10-16").to_string())])
            }
            Envelope::BedrockMessages => {
                let version = (VERSION, Quoted("bedrock-2023-05-31").to_string());
                (&["model", "stream", BETAS], [version].into_iter().chain(self.bedrock_betas()).collect())
            }
            Envelope::Plain | Envelope::VertexChat | Envelope::AzureDeployments { .. } => (&[], Vec::new()),
        };
        let dropped: Vec<&str> =
            self.edits.iter().flat_map(|edits| &edits.drop).map(|path| &**path).collect();
        added.retain(|(name, _)| !dropped.contains(name));
        // A count takes few of the parameters of a generation.
        if !matches!(path, MESSAGE_TOKENS | "/responses/input_tokens") {
            for (name, value) in self.edits.iter().flat_map(|edits| &edits.set) {
                added.retain(|(other, _)| *other != &**name);
                added.push((&**name, String::from(&**value)));
            }
        }
        let replaced = added.iter().map(|(name, _)| *name);
        let omitted: Vec<&str> = removed.iter().copied().chain(dropped).chain(replaced).collect();
        added.iter().fold(without_paths(fields, &omitted), |body, (name, value)| body.with(name, value))
    }

    /// Bedrock refuses the flags of prompt caching, which it has without them.
    fn bedrock_betas(&self) -> Option<(&'static str, String)> {
        let is_refused = |beta: &str| {
            ["prompt-caching-", "extended-cache-ttl-"].iter().any(|start| beta.starts_with(start))
        };
        let betas: Vec<_> = self.kept_betas().filter(|beta| !is_refused(beta)).collect();
        (!betas.is_empty()).then(|| (BETAS, serde_json::Value::from(betas).to_string()))
    }

    /// Returns the flags that the edits do not drop.
    fn kept_betas(&self) -> impl Iterator<Item = &str> {
        let is_dropped = move |beta: &str| {
            let mut below =
                self.edits.iter().flat_map(|edits| &edits.drop).filter_map(|path| path.strip_prefix(BETAS));
            below.any(|rest| {
                rest.is_empty() || rest.strip_prefix('.').is_some_and(|start| beta.starts_with(start))
            })
        };
        self.betas.iter().flat_map(|line| line.split(',')).filter(move |beta| !is_dropped(beta))
    }
}

/// Begins a copy of an object that lacks the members at `paths`, in which a dot leads into an object.
pub(crate) fn without_paths(fields: &Object<'_>, paths: &[&str]) -> ObjectWriter {
    let mut copy = ObjectWriter::new();
    for (key, value) in fields.iter().filter(|(key, _)| !paths.contains(key)) {
        let below: Vec<_> =
            paths.iter().filter_map(|path| path.strip_prefix(key)?.strip_prefix('.')).collect();
        if !below.is_empty()
            && let Some(members) = value.as_object()
        {
            copy.add(key, without_paths(&members, &below));
        } else {
            copy.add(key, value);
        }
    }
    copy
}

pub(crate) fn parse(body: &[u8]) -> Option<Object<'_>> {
    Object::parse(str::from_utf8(body).ok()?).ok()
}

const MESSAGES: &str = "/messages";
const MESSAGE_TOKENS: &str = "/messages/count_tokens";
const VERSION: &str = "anthropic_version";
const BETAS: &str = "anthropic_beta";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const VERTEX_ESCAPED: &AsciiSet = &ESCAPED.remove(b'@');
const BEDROCK_ESCAPED: &AsciiSet = &ESCAPED.remove(b':');

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn addressee<'a>(envelope: &'a Envelope, model: &'a str) -> Addressee<'a> {
        Addressee { envelope, base_path: "/base", model, edits: None, betas: &[] }
    }

    fn sealed(addressee: &Addressee<'_>, path: &str, body: &Value) -> (String, Value) {
        let sealed = addressee.seal(path, body.to_string().into_bytes()).unwrap();
        (sealed.target, serde_json::from_slice(&sealed.body).unwrap())
    }

    #[test]
    fn bedrock_has_the_model_and_the_stream_in_the_path_and_betas_in_the_body() {
        let betas = ["a-1,prompt-caching-2024-07-31".to_owned(), "b-2".to_owned()];
        let envelope = Envelope::BedrockMessages;
        let bedrock = Addressee { betas: &betas, ..addressee(&envelope, "arn:aws:p/eu.claude") };
        let request =
            json!({ "model": "m", "stream": true, "max_tokens": 1, "anthropic_beta": ["unchecked"] });
        let (target, body) = sealed(&bedrock, MESSAGES, &request);
        assert_eq!(target, "/base/model/arn:aws:p%2Feu.claude/invoke-with-response-stream");
        assert_eq!(
            body,
            json!({ "max_tokens": 1, "anthropic_version": "bedrock-2023-05-31", "anthropic_beta": ["a-1", "b-2"] })
        );
    }

    #[test]
    fn edits_drop_single_betas_or_all() {
        let betas = ["a-1,b-2".to_owned(), "c-3".to_owned()];
        let envelope = Envelope::VertexMessages;
        for (path, expected) in
            [("anthropic_beta.b", "a-1,c-3"), ("anthropic_beta", ""), ("b", "a-1,b-2,c-3")]
        {
            let edits = ParameterEdits { drop: vec![path.into()], set: Vec::new() };
            let vertex = Addressee { betas: &betas, edits: Some(&edits), ..addressee(&envelope, "m") };
            assert_eq!(vertex.seal(MESSAGES, b"{}".to_vec()).unwrap().betas, expected);
        }
    }

    #[test]
    fn name_of_a_model_cannot_leave_its_segment() {
        let envelope = Envelope::AzureDeployments { api_version: "1".into() };
        for model in ["..", "../files", "a/../..", "..;"] {
            assert!(addressee(&envelope, model).seal("/embeddings", b"{}".to_vec()).is_err(), "{model}");
        }
        let (target, _) = sealed(&addressee(&envelope, "a/b?c#%2e"), "/embeddings", &json!({}));
        assert_eq!(target, "/base/deployments/a%2Fb%3Fc%23%252e/embeddings?api-version=1");
    }

    #[test]
    fn edits_drop_paths_and_replace_whole_parameters() {
        let edits = ParameterEdits {
            drop: vec!["top_p".into(), "reasoning.summary".into(), "seed.absent".into()],
            set: vec![("text".into(), r#"{"verbosity":"low"}"#.into())],
        };
        let envelope = Envelope::Plain;
        let plain = Addressee { edits: Some(&edits), ..addressee(&envelope, "m") };
        let request = json!({ "top_p": 1, "seed": 7, "reasoning": { "summary": "auto", "effort": "low" }, "text": { "a": 1 } });
        let expected = json!({ "seed": 7, "reasoning": { "effort": "low" }, "text": { "verbosity": "low" } });
        assert_eq!(sealed(&plain, "/responses", &request), ("/base/responses".to_owned(), expected));
        assert_eq!(plain.seal("/audio/transcriptions", b"--form".to_vec()).unwrap().body, b"--form");
    }
}
