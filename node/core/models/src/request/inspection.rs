//! One pass over a request, which estimates its tokens and finds what must not reach a provider.
//!
//! Tenants share a provider's key, so a reference to anything stored there could reach another tenant's
//! data. A field that selects a model or location would bypass aliases and residency.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};

use crate::error::ApiError;
use crate::json::Key;

/// Returns the estimated tokens of the prompt in `body`.
pub(super) fn inspect(body: &str) -> Result<u64, ApiError> {
    let mut findings = Findings::default();
    let walk = Walk { findings: &mut findings, place: Place::Root, key: "" };
    match walk.deserialize(&mut serde_json::Deserializer::from_str(body)) {
        Ok(_) => Ok((findings.text_bytes.div_ceil(4) + findings.other_tokens).max(1) as u64),
        Err(error) => Err(findings
            .refusal
            .unwrap_or_else(|| ApiError::invalid_body(format!("The body is not valid: {error}.")))),
    }
}

#[derive(Default)]
struct Findings {
    text_bytes: usize,
    other_tokens: usize,
    members: usize,
    refusal: Option<ApiError>,
}

impl Findings {
    fn refuse<E: Error>(&mut self, key: &str, predicate: &str) -> E {
        self.refusal = Some(ApiError::unsupported(key, predicate));
        E::custom("refused")
    }
}

/// Who defines the keys of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    /// `extra_body`, which some servers merge into the root.
    ExtraBody,
    /// The API, below the root.
    Nested,
    /// The application, as in schemas and the arguments of tools. No key has a meaning for the provider.
    Application,
}

/// What a key means, in any spelling.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning {
    Model,
    /// A parameter that the gateway reads or edits.
    Controlled,
    RoutingParameter,
    StateParameter,
    /// Refers to stored state at any depth.
    Reference,
    /// Decides how this pass treats other values.
    Structure,
    Other,
}

impl Meaning {
    /// Servers in Go ignore the case of keys, by Unicode's rules, and Google's accept camel case.
    fn of(key: &str) -> Self {
        let mut folded = [0; FOLDED_KEY_BYTES_MAX];
        let letters = key.chars().filter(|letter| !matches!(letter, '_' | '-')).map(|letter| match letter {
            '\u{17f}' => b's',
            '\u{212a}' => b'k',
            _ => u8::try_from(letter).unwrap_or(b'?').to_ascii_lowercase(),
        });
        let mut length = 0;
        for letter in letters.take(FOLDED_KEY_BYTES_MAX) {
            folded[length] = letter;
            length += 1;
        }
        match &folded[..length] {
            b"model" => Self::Model,
            b"stream"
            | b"streamoptions"
            | b"store"
            | b"servicetier"
            | b"speed"
            | b"n"
            | b"bestof"
            | b"ncmpl"
            | b"maxtokens"
            | b"maxcompletiontokens"
            | b"maxoutputtokens"
            | b"npredict"
            | b"maxnewtokens" => Self::Controlled,
            b"models"
            | b"modellist"
            | b"route"
            | b"provider"
            | b"preset"
            | b"fallbacks"
            | b"contextwindowfallbacks"
            | b"contentpolicyfallbacks"
            | b"inferencegeo"
            | b"apibase"
            | b"baseurl"
            | b"apikey"
            | b"customllmprovider"
            | b"deploymentid"
            | b"userconfig"
            | b"awsregionname"
            | b"vertexlocation"
            | b"extraheaders"
            | b"lora"
            | b"lorapath"
            | b"kvtransferparams" => Self::RoutingParameter,
            b"previousresponseid"
            | b"conversation"
            | b"background"
            | b"prompt"
            | b"promptid"
            | b"datasources"
            | b"idslot" => Self::StateParameter,
            b"fileid" | b"fileids" | b"fileuri" | b"vectorstoreids" | b"container" | b"containerid"
            | b"cachedcontent" | b"skillid" => Self::Reference,
            b"type" | b"id" | b"input" | b"audio" | b"url" | b"imageurl" | b"fileurl" | b"filedata"
            | b"extrabody" | b"includeusage" => Self::Structure,
            _ => Self::Other,
        }
    }

    /// Returns why a key with this meaning may not be set at `place`.
    fn objection(self, place: Place) -> Option<&'static str> {
        match (self, place) {
            (Self::Reference, _) | (Self::StateParameter, Place::Root | Place::ExtraBody) => {
                Some(STORED_STATE)
            }
            (Self::Model, Place::ExtraBody | Place::Nested)
            | (Self::RoutingParameter, Place::Root | Place::ExtraBody) => {
                Some("selects another model or location, which only the gateway may do; remove it")
            }
            (Self::Controlled, Place::ExtraBody) => Some("must be at the top level of the body"),
            _ => None,
        }
    }
}

/// Visits the value of `key`, or an element of it. The result is whether the value is set: neither null,
/// false nor an empty array.
struct Walk<'a> {
    findings: &'a mut Findings,
    place: Place,
    key: &'a str,
}

impl Walk<'_> {
    fn place_of(&self, key: &str) -> Place {
        match (self.place, key) {
            (Place::Application, _) | (Place::Nested, "input") => Place::Application,
            _ if APPLICATION_KEYS.contains(&key) => Place::Application,
            (_, "extra_body") => Place::ExtraBody,
            _ => Place::Nested,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let mut meaningful_keys: Vec<Cow<'de, str>> = Vec::new();
        let mut has_id = false;
        let mut has_content = false;
        while let Some(Key(key)) = map.next_key()? {
            self.findings.members += 1;
            if self.findings.members > BODY_MEMBERS_MAX {
                return Err(A::Error::custom(format_args!("it has more than {BODY_MEMBERS_MAX} members")));
            }
            let place = self.place_of(&key);
            let is_set = map.next_value_seed(Walk { findings: self.findings, place, key: &key })?;
            if self.place == Place::Application {
                self.findings.text_bytes += key.len();
                continue;
            }
            has_id |= is_set && key == "id";
            has_content |= is_set && ITEM_CONTENT_KEYS.contains(&&*key);
            let meaning = Meaning::of(&key);
            if is_set && let Some(objection) = meaning.objection(self.place) {
                return Err(self.findings.refuse(&key, objection));
            }
            if matches!(meaning, Meaning::Model | Meaning::Controlled | Meaning::Structure) {
                if !key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
                    || meaningful_keys.len() == MEANINGFUL_KEYS_MAX
                {
                    return Err(self.findings.refuse(&key, "must be spelled as in the API, in snake case"));
                }
                if meaningful_keys.contains(&key) {
                    return Err(self.findings.refuse(&key, "appears twice; send it once"));
                }
                meaningful_keys.push(key);
            }
        }
        // The provider looks up an item of which it gets only the id.
        if has_id && (self.key == "audio" || (self.key == "input" && !has_content)) {
            return Err(self.findings.refuse(self.key, STORED_STATE));
        }
        Ok(true)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<bool, A::Error> {
        let Self { findings, place, key } = self;
        let mut is_set = false;
        while sequence.next_element_seed(Walk { findings, place, key })?.is_some() {
            is_set = true;
        }
        Ok(is_set)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let start = &text[..text.floor_char_boundary(SNIFFED_BYTES_MAX)];
        match self.key {
            _ if self.place == Place::Application => self.findings.text_bytes += text.len(),
            "type" if text == "item_reference" => return Err(self.findings.refuse("input", STORED_STATE)),
            "service_tier" if !USUAL_TIERS.contains(&text) => {
                return Err(self.findings.refuse(self.key, SURCHARGE));
            }
            "speed" if text == "fast" => return Err(self.findings.refuse(self.key, SURCHARGE)),
            "model" | "role" | "type" | "signature" | "encrypted_content" => {}
            "url" | "image_url" | "file_url" | "file_data" => {
                // The provider would read `gs:`, `s3:` or `file:` with the rights of the shared account.
                if let Some((scheme, _)) = text.split_once(':')
                    && !["data", "https", "http"].iter().any(|public| scheme.eq_ignore_ascii_case(public))
                {
                    return Err(self.findings.refuse(self.key, STORED_STATE));
                }
                self.findings.other_tokens += ATTACHMENT_TOKENS;
            }
            "data" if start.bytes().all(|byte| byte.is_ascii_graphic()) => {
                self.findings.other_tokens += ATTACHMENT_TOKENS;
            }
            _ => self.findings.text_bytes += text.len(),
        }
        Ok(true)
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        // The input of embeddings may consist of token ids.
        self.findings.other_tokens += usize::from(self.key == "input" || self.place == Place::Application);
        Ok(true)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<bool, E> {
        self.visit_u64(0)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<bool, E> {
        self.visit_u64(0)
    }

    fn visit_bool<E>(self, value: bool) -> Result<bool, E> {
        Ok(value)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }
}

const STORED_STATE: &str =
    "relies on data stored at the provider, which is not supported; send the content itself";
const SURCHARGE: &str = "selects a higher price, which budgets would not count; remove it";
const USUAL_TIERS: [&str; 6] = ["auto", "default", "flex", "on_demand", "standard", "standard_only"];
const APPLICATION_KEYS: [&str; 15] = [
    "parameters",
    "arguments",
    "input_schema",
    "output_schema",
    "input_examples",
    "schema",
    "json_schema",
    "guided_json",
    "structured_outputs",
    "metadata",
    "headers",
    "env",
    "chat_template_kwargs",
    "parsed",
    "parsed_arguments",
];
/// An input item of the Responses API with one of these is complete.
const ITEM_CONTENT_KEYS: [&str; 10] = [
    "content",
    "encrypted_content",
    "call_id",
    "arguments",
    "output",
    "action",
    "result",
    "tools",
    "server_label",
    "approval_request_id",
];
/// An image or file, whose size says little about its tokens.
const ATTACHMENT_TOKENS: usize = 1000;
/// How much of `data` is read to tell base64 from text.
const SNIFFED_BYTES_MAX: usize = 256;
const BODY_MEMBERS_MAX: usize = 250_000;
/// More than there are, so that only misspellings reach it.
const MEANINGFUL_KEYS_MAX: usize = 32;
/// Longer than any key with a meaning.
const FOLDED_KEY_BYTES_MAX: usize = 32;
