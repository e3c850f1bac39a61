//! `[providers.<name>]`: the model APIs that tenants can use, and where they process prompts.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_geo::{CountrySets, KnownPlace, Label};
use graticule_node_base::cost::Prices;
use graticule_node_base::model::{ModelApi, ModelFormat, ModelFormats};
use graticule_node_http::url::BaseUrl;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{distinct, text};
use http::uri::Authority;

use super::FleetDocument;
use super::provider_cloud::{self, CloudKeys, WrittenUrl};
use super::provider_models::{ListedModelKeys, MODELS_MAX, Site, countries};
use crate::digest::Canonical;
use crate::document::tenant::TenantDocument;
use crate::policy::{
    Accepts, Backend, BackendAuthorities, BackendHost, BackendTls, Cloud, CloudAccess, Digest, HostPattern,
    Pool, PoolLimits, Provider, ProviderName, SecretId, TenantId,
};
use crate::rules::shared::canonical_text;
use crate::rules::shared::written_header_name;

/// A provider with the pool that every region has for it.
#[derive(Debug, Clone)]
pub(in crate::document) struct ProviderDocument {
    pub(in crate::document) provider: Provider,
    pub(in crate::document) pool: Located<Box<Pool>>,
    pub(super) digest: Digest,
}

/// Returns the valid providers, ordered by name.
pub(super) fn read(fleet: &Table<'_>, sets: &CountrySets) -> Vec<ProviderDocument> {
    let diagnostics = fleet.diagnostics();
    let written = at_most(diagnostics, fleet.or("providers", &[][..], entries), PROVIDERS_MAX, "providers");
    written.iter().filter_map(|entry| provider(diagnostics, entry, sets)).collect()
}

fn provider(diagnostics: &Diagnostics, entry: &Entry, sets: &CountrySets) -> Option<ProviderDocument> {
    let name = name::<ProviderName>(diagnostics, entry);
    let table = Table::open(diagnostics, &entry.node, ProviderKeys::KEYS)?;
    let api = ProviderKeys::api(&table);
    let formats = ProviderKeys::formats(&table);
    let url = ProviderKeys::url(&table);
    let countries = table.required("countries", |_, node| countries(diagnostics, node, sets));
    let labels = ProviderKeys::labels(&table);
    let tenants = ProviderKeys::tenants(&table);
    let key = ProviderKeys::key(&table);
    let key_header = ProviderKeys::key_header(&table);
    let legacy_chat = ProviderKeys::legacy_chat(&table);
    let mut prices = table.or("prices", BTreeMap::new(), |_, node| prices(diagnostics, node, &entry.key));

    let Located { value: url, location } = url?;
    let pool = Located { value: Box::new(url.pool(&table)), location: entry.location };
    let name = name?;
    let api = api?;
    let written = WrittenUrl { host: url.authority.host(), path: &url.path, location };
    let authorities =
        pool.value.tls.as_ref().map_or(BackendAuthorities::Public, |tls| tls.authorities.clone());
    let addressing = provider_cloud::read(&table, api, written, authorities)?;
    let usual_formats = if addressing.lacks_responses {
        ModelFormats::from_iter([ModelFormat::Chat])
    } else {
        ModelFormats::of(api)
    };
    let identity = Canonical::of("provider/1").text(name.as_str()).text(&url.written).digest();
    let cloud = addressing.access.as_ref().map(|access| &access.cloud);
    let aws_region = if let Some(Cloud::Bedrock { region, .. }) = cloud { Some(&**region) } else { None };
    let is_azure = cloud == Some(&Cloud::Azure) || written.host.to_ascii_lowercase().contains(".azure.");
    let places = KnownPlace::in_url(written.host, written.path, aws_region);
    let countries = countries?.value.with_known(&places, name.as_str(), location, diagnostics);
    let labels = distinct(diagnostics, labels, Label::as_str);
    let accepts = super::accepts::read(&table, Accepts::of(&addressing.envelope));
    let site = Site {
        name: &name,
        labels: &labels,
        countries: &countries,
        places: &places,
        is_azure,
        sets,
        accepts,
    };
    let location_tag = site.location_tag(&countries);
    let models = site.read_models(&table, &mut prices);
    let further_places = site.further_places();
    let provider = Provider {
        pool: name.of_provider(),
        tag: identity.prefix(),
        location_tag,
        key_tag: key_tag(key.as_deref(), addressing.access.as_ref()),
        name,
        api,
        formats: formats.map_or(usual_formats, ModelFormats::from_iter),
        url: url.written,
        authority: url.authority,
        base_path: addressing.base_path,
        envelope: addressing.envelope,
        cloud: addressing.access,
        models,
        countries: countries.0,
        further_places,
        labels,
        tenants: tenants.map(|tenants| distinct(diagnostics, tenants, TenantId::as_str)),
        key,
        key_header: key_header.unwrap_or_else(|| addressing.key_header.into()),
        legacy_chat,
        accepts,
        prices,
    };
    Some(ProviderDocument { provider, pool, digest: canonical_text(&entry.node).text(&entry.key).digest() })
}

/// Covers all that a token depends on.
fn key_tag(key: Option<&str>, access: Option<&CloudAccess>) -> u64 {
    let access = access.map(|CloudAccess { cloud, token_url, authorities }| {
        let region = if let Cloud::Bedrock { region, .. } = cloud { &**region } else { "" };
        Canonical::of(cloud.into_str())
            .text(region)
            .maybe(token_url.as_ref().map(|url| Canonical::of(&url.to_string())))
            .maybe(authorities.file().map(Canonical::of))
    });
    Canonical::of("provider-key/1").maybe(key.map(Canonical::of)).maybe(access).digest().prefix()
}

pub(super) struct Url {
    written: Box<str>,
    authority: Authority,
    path: Box<str>,
    backend: Backend,
    /// The name or address in its certificate, if it has TLS.
    server_name: Option<Box<str>>,
}

impl Url {
    /// Errors do not quote the URL, which may have a key by mistake.
    fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let Some(url) = Self::parse(&text(diagnostics, node)?) else {
            let message = "expected a URL with `https://` or `http://`, and without a user or query";
            diagnostics.error_with(
                node.location,
                message,
                "write the base of the API, such as \"https://models.example/v1\"",
            );
            return None;
        };
        if let Some(endpoint) = ENDPOINTS.iter().find(|endpoint| url.path.ends_with(**endpoint)) {
            diagnostics.error_with(
                node.location,
                "expected the base of the API, found one endpoint",
                format!("remove `{endpoint}`"),
            );
        }
        Some(url)
    }

    fn parse(written: &str) -> Option<Self> {
        let url = BaseUrl::parse(written).filter(|url| url.port() != 0)?;
        let name = url.server_name();
        let host = match name.parse() {
            Ok(address) => BackendHost::Address(address),
            Err(_) => BackendHost::Name(HostPattern::resolvable(name)?.into()),
        };
        let server_name = (!url.is_cleartext).then(|| name.trim_end_matches('.').into());
        Some(Self {
            written: written.into(),
            authority: url.authority.clone(),
            path: url.prefix().into(),
            backend: Backend { host, port: url.port(), weight: 1 },
            server_name,
        })
    }

    fn pool(&self, table: &Table<'_>) -> Pool {
        let diagnostics = table.diagnostics();
        let ca = ProviderKeys::ca(table);
        if self.server_name.is_none()
            && let Some(ca) = &ca
        {
            diagnostics.error_with(
                ca.location,
                "`ca` for a provider without TLS",
                "use `https://`, or leave it out",
            );
        }
        let authorities = ca.map_or(BackendAuthorities::Public, |at| BackendAuthorities::File(at.value));
        let tls = |name| BackendTls { name, authorities, client_certificate: None };
        Pool {
            backends: vec![self.backend.clone()],
            tls: self.server_name.clone().map(tls),
            connect_timeout: CONNECT_TIMEOUT,
            response_timeout: Some(ProviderKeys::response_timeout(table)),
            limits: LIMITS,
            ..Pool::of([])
        }
    }
}

/// The error does not quote the value, which may be the key itself.
fn key_file(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let name = node.as_text().filter(|name| SecretId::new(None, name).is_some() && !name.starts_with("sk-"));
    if name.is_none() {
        let help = "put the key into `providers/NAME` in `backends.secrets` of the nodes; a name has 1 to 63 of a-z, 0-9, `-`, `_` and `.`";
        diagnostics.error_with(
            node.location,
            "expected the name of a file, not a path or the key itself",
            help,
        );
    }
    name.map(Into::into)
}

fn prices(diagnostics: &Diagnostics, node: &Node, provider: &str) -> Option<BTreeMap<Box<str>, Prices>> {
    let of_model =
        |entry: &Entry| {
            if let Some(rest) = entry.node.as_table().and_then(|inner| {
                inner.iter().find(|rest| rest.key != "tiers" && rest.node.as_table().is_some())
            }) {
                let help = "quote a name that has a dot: `prices.\"large-4.1\"`";
                diagnostics.error_with(rest.location, "expected prices, found a further table", help);
                return None;
            }
            let target = format!("{provider}/{}", entry.key);
            Some((entry.key.as_str().into(), super::prices::read(diagnostics, &entry.node, &target)?))
        };
    Some(
        at_most(diagnostics, entries(diagnostics, node)?, PRICES_MAX, "prices")
            .iter()
            .filter_map(of_model)
            .collect(),
    )
}

keys! {
    /// The keys of a provider.
    pub(super) struct ProviderKeys;

    /// The provider's API.
    fn api: Option<ModelApi> = one_of(APIS).required("\"openai\"");
    /// The formats that it accepts; others are translated.
    fn formats: Option<Vec<ModelFormat>> =
        values(FORMATS.len(), one_of(FORMATS)).non_empty().otherwise("those of `api`");
    /// What requests to its models may contain.
    key accepts = table(super::accepts::AcceptsKeys::KEYS);
    /// The base URL, before `/chat/completions` or `/messages`.
    fn url: Option<Located<Url>> = string(Url::read).located().required("\"https://models.example/v1\"");
    /// Where it processes prompts: `country:DE`, `set:EU` or `any`.
    key countries = strings(TenantDocument::PLACES_MAX).required("[\"set:EU\"]");
    use CloudKeys::{cloud, region, api_version, token_url};
    /// Its models, by name.
    key models = map(MODELS_MAX, table(ListedModelKeys::KEYS)).otherwise("any name");
    /// The name of the key's file in `backends.secrets` of the nodes.
    fn key: Option<Box<str>> = string(key_file).optional();
    /// The header that carries the key.
    fn key_header: Option<Box<str>> = string(written_header_name).otherwise("that of the API or cloud");
    /// Whether it lacks `store` or `max_completion_tokens`.
    fn legacy_chat: Option<bool> = boolean().otherwise("by the model's name");
    /// Labels for residency rules, as on a region.
    fn labels: Vec<Located<Label>> = list(FleetDocument::LABELS_MAX, parsed()).or_default();
    /// The tenants that may use it.
    fn tenants: Option<Vec<Located<TenantId>>> = list(10_000, parsed()).otherwise("all");
    /// Prices, by model.
    key prices = map(PRICES_MAX, table(super::prices::PriceKeys::KEYS));
    /// The file of CA certificates for `url`.
    fn ca: Option<Located<Box<str>>> = file().located().otherwise("public CAs");
    /// The wait for a response, and between events of a stream.
    fn response_timeout: Duration = duration(millis(1)..=hours(1)).or(minutes(10));
}

const APIS: &[(&str, ModelApi)] = &[("openai", ModelApi::OpenAi), ("anthropic", ModelApi::Anthropic)];
const FORMATS: &[(&str, ModelFormat)] = &[
    ("chat", ModelFormat::Chat),
    ("responses", ModelFormat::Responses),
    ("messages", ModelFormat::Messages),
];
const ENDPOINTS: &[&str] = &["/chat/completions", "/embeddings", "/responses", "/messages"];
/// A provider may be on another continent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Streams last for minutes, and the slots of workers already keep tenants apart.
const LIMITS: PoolLimits = PoolLimits { requests_max: Some(16_384), connecting_max: 4_096 };
pub(super) const PROVIDERS_MAX: usize = 128;
const PRICES_MAX: usize = 1_024;
