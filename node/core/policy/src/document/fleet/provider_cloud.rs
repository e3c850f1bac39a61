//! `cloud` of a provider and the keys that go with it: what they make of its URL and its requests.

use graticule_node_base::envelope::Envelope;
use graticule_node_base::model::ModelApi;
use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;

use crate::policy::{BackendAuthorities, Cloud, CloudAccess};

/// How a provider is called.
pub(super) struct Addressing {
    pub(super) access: Option<CloudAccess>,
    pub(super) envelope: Envelope,
    /// What precedes the paths of its requests.
    pub(super) base_path: Box<str>,
    /// Unless the document names another.
    pub(super) key_header: &'static str,
    /// Whether it has chat completions, but not the Responses API.
    pub(super) lacks_responses: bool,
}

/// The URL of a provider, as it is written.
#[derive(Clone, Copy)]
pub(super) struct WrittenUrl<'u> {
    pub(super) host: &'u str,
    /// Is empty, or ends without a slash.
    pub(super) path: &'u str,
    pub(super) location: Location,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Vertex,
    Bedrock,
    Azure,
}

pub(super) fn read(
    table: &Table<'_>,
    api: ModelApi,
    url: WrittenUrl<'_>,
    authorities: BackendAuthorities,
) -> Option<Addressing> {
    let kind = match table.entry("cloud") {
        None => None,
        Some(_) => Some(CloudKeys::cloud(table)?),
    };
    for (key, applies, needed) in [
        ("region", kind == Some(Kind::Bedrock), "`cloud = \"bedrock\"`"),
        (
            "api_version",
            kind == Some(Kind::Azure) && api == ModelApi::OpenAi,
            "`cloud = \"azure\"` and `api = \"openai\"`",
        ),
        ("token_url", kind.is_some(), "`cloud`"),
    ] {
        if !applies && let Some(entry) = table.entry(key) {
            table.diagnostics().error_with(entry.location, format!("`{key}` needs {needed}"), "leave it out");
        }
    }
    let plain = Addressing {
        access: None,
        envelope: Envelope::Plain,
        // Anthropic's SDKs take the URL without a version, and nearly all servers of either format have this one.
        base_path: if url.path.is_empty() { "/v1" } else { url.path }.into(),
        key_header: if api == ModelApi::Anthropic { "x-api-key" } else { "authorization" },
        lacks_responses: false,
    };
    let (cloud, addressing) = match kind {
        None => return Some(plain),
        Some(Kind::Vertex) => (Cloud::Vertex, vertex(table.diagnostics(), api, url)?),
        Some(Kind::Bedrock) => bedrock(table, api, url, plain)?,
        Some(Kind::Azure) => (Cloud::Azure, azure(table, api, url, plain)),
    };
    let token_url = CloudKeys::token_url(table);
    Some(Addressing { access: Some(CloudAccess { cloud, token_url, authorities }), ..addressing })
}

fn vertex(diagnostics: &Diagnostics, api: ModelApi, url: WrittenUrl<'_>) -> Option<Addressing> {
    let segments: Vec<_> = url.path.split('/').collect();
    let (envelope, below) = match (api, &*segments) {
        (ModelApi::Anthropic, [.., "projects", _, "locations", _]) => (Envelope::VertexMessages, ""),
        (ModelApi::OpenAi, [.., "projects", _, "locations", _]) => {
            (Envelope::VertexChat, "/endpoints/openapi")
        }
        (ModelApi::OpenAi, [.., "projects", _, "locations", _, "endpoints", _]) => (Envelope::VertexChat, ""),
        _ => {
            diagnostics.error_with(
                url.location,
                "expected a URL that ends with a project and a location",
                "write \"https://LOCATION-aiplatform.googleapis.com/v1/projects/PROJECT/locations/LOCATION\"",
            );
            return None;
        }
    };
    Some(Addressing {
        access: None,
        envelope,
        base_path: [url.path, below].concat().into(),
        key_header: "authorization",
        lacks_responses: api == ModelApi::OpenAi,
    })
}

/// The endpoints of `bedrock-mantle`, and paths with the name of a format, have the makers' own APIs.
fn bedrock(
    table: &Table<'_>,
    api: ModelApi,
    url: WrittenUrl<'_>,
    plain: Addressing,
) -> Option<(Cloud, Addressing)> {
    let host = url.host.to_ascii_lowercase();
    let labels: Vec<_> = host.split('.').collect();
    let named = labels.windows(2).find(|pair| pair[0].starts_with("bedrock") && pair[1].contains('-'));
    let is_mantle = named.is_some_and(|pair| pair[0] == "bedrock-mantle");
    let region = match named {
        Some(pair) if table.entry("region").is_none() => pair[1].into(),
        _ => table.required("region", token)?.value,
    };
    let addressing = if api == ModelApi::OpenAi {
        Addressing { base_path: versioned(url.path, "/openai"), lacks_responses: !is_mantle, ..plain }
    } else if is_mantle || url.path.split('/').any(|segment| segment == "anthropic") {
        Addressing { base_path: versioned(url.path, "/anthropic"), ..plain }
    } else {
        let envelope = Envelope::BedrockMessages;
        Addressing { envelope, base_path: url.path.into(), key_header: "authorization", ..plain }
    };
    let service = if is_mantle { "bedrock-mantle" } else { "bedrock" };
    Some((Cloud::Bedrock { region, service }, addressing))
}

fn azure(table: &Table<'_>, api: ModelApi, url: WrittenUrl<'_>, plain: Addressing) -> Addressing {
    if api == ModelApi::Anthropic {
        return Addressing { base_path: versioned(url.path, "/anthropic"), ..plain };
    }
    if url.path.split('/').any(|segment| segment == "deployments") {
        let help = "end it with the host, and name the deployment as the model of a target";
        table.diagnostics().error_with(
            url.location,
            "expected the URL of a resource, found a deployment",
            help,
        );
    }
    let Some(version) = CloudKeys::api_version(table) else {
        return Addressing { base_path: versioned(url.path, "/openai"), key_header: "api-key", ..plain };
    };
    if url.path.ends_with("/v1") {
        let help = "leave it out, or end the URL with the host";
        table.diagnostics().error_with(
            version.location,
            "`api_version` for the API `v1`, which has none",
            help,
        );
    }
    Addressing {
        envelope: Envelope::AzureDeployments { api_version: version.value },
        base_path: [url.path.trim_end_matches("/openai"), "/openai"].concat().into(),
        key_header: "api-key",
        ..plain
    }
}

/// Completes a path that is empty or ends with the name of its `format`, as the makers' SDKs take it.
fn versioned(path: &str, format: &str) -> Box<str> {
    match path {
        "" => [format, "/v1"].concat().into(),
        _ if path.ends_with(format) => [path, "/v1"].concat().into(),
        _ => path.into(),
    }
}

/// Reads a text that becomes a part of URLs.
fn token(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_valid = (1..=TOKEN_BYTES_MAX).contains(&written.len())
        && written.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !is_valid {
        diagnostics.error(node.location, format!("expected 1 to {TOKEN_BYTES_MAX} of a-z, 0-9 and `-`"));
    }
    is_valid.then(|| written.into())
}

/// The error does not quote the URL, which may have a secret by mistake.
fn token_url(diagnostics: &Diagnostics, node: &Node) -> Option<IssuerUrl> {
    let url = IssuerUrl::parse(&text(diagnostics, node)?).filter(|url| url.target.query().is_none());
    if url.is_none() {
        let message = "expected a URL with `https://`, and without a user or query";
        diagnostics.error_with(node.location, message, "`http://` is only for this machine");
    }
    url
}

keys! {
    /// The keys of a provider that concern its cloud.
    pub(super) struct CloudKeys;

    /// The cloud whose addressing and credentials it uses.
    fn cloud: Option<Kind> = one_of(KINDS).optional();
    /// The AWS region in Bedrock's signatures.
    key region = text().otherwise("from the host");
    /// A dated version of Azure's API, such as `2024-10-21`.
    fn api_version: Option<Located<Box<str>>> = string(token).located();
    /// The cloud's token service.
    fn token_url: Option<IssuerUrl> = string(token_url).otherwise("the public one");
}

const KINDS: &[(&str, Kind)] =
    &[("vertex", Kind::Vertex), ("bedrock", Kind::Bedrock), ("azure", Kind::Azure)];
const TOKEN_BYTES_MAX: usize = 63;
