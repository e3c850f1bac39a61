//! Compares fleet documents.

use graticule_geo::CountrySet;
use graticule_node_base::cost::{Cost, Prices};
use graticule_node_base::envelope::Envelope;
use graticule_node_base::model::ServiceTier;
use graticule_node_base::network_set::NetworkSet;

use super::differences::Difference;
use super::part::{Part, duration, value};
use super::{Effect, pool};
use crate::document::FleetDocument;
use crate::document::fleet::ProviderDocument;
use crate::policy::{
    Accepts, Cloud, CloudAccess, DetourRules, Digest, DnsZone, Feed, Fleet, ListedModel, Provider, Region,
    Signer,
};

/// Returns the differences between two fleet documents.
///
/// Labels and sets of countries permit nothing by themselves: they count where a tenant's rules use them.
/// A region does, because its nodes may receive requests, and its country decides whose law applies there.
pub(super) fn differences([before, after]: [&FleetDocument; 2]) -> Vec<Difference> {
    let mut found = description(before).differences(&description(after));
    let [old, new] = [before, after].map(|document| &document.fleet().revoked);
    for node in new.difference(old) {
        found.add(Effect::Narrows, &format!("node {node}"), "revoked");
    }
    for node in old.difference(new) {
        found.add(Effect::Widens, &format!("node {node}"), "no longer revoked");
    }
    for new in &after.fleet().signers {
        let old = before.fleet().signers.iter().find(|old| old.name == new.name);
        found.add_part(&format!("signer {}", new.name), old.and_then(|old| backend_networks(old, new)));
    }
    found.sentences().collect()
}

/// Returns how the networks of a signer differ. Further ones widen, because names in its documents may already
/// resolve to them.
fn backend_networks(before: &Signer, after: &Signer) -> Option<Difference> {
    let [old, new] = [before, after].map(|signer| signer.backend_networks.as_ref());
    if old == new {
        return None;
    }
    let is_narrower = old.is_none_or(|old| new.is_some_and(|new| new.is_within(old)));
    let effect = if is_narrower { Effect::Narrows } else { Effect::Widens };
    let [old, new] =
        [old, new].map(|networks| networks.map_or_else(|| "unset".to_owned(), NetworkSet::to_string));
    Some(Difference::new(effect, format!("backend_networks {new} instead of {old}")))
}

fn description(document: &FleetDocument) -> Part {
    let Fleet {
        version: _,
        mesh,
        regions,
        sets: _,
        revoked: _,
        signers,
        providers: _,
        pools: _,
        dns,
        detours,
        feeds,
    } = document.fleet();
    let pools = document.pools.iter().flat_map(|(name, at)| {
        at.value
            .iter()
            .map(move |(region, at)| (format!("pool {name} in {region}"), pool::description(&at.value)))
    });
    Part::default()
        .with_all(pools)
        .with_all(
            document.providers.iter().map(|at| (format!("provider {}", at.provider.name), provider(at))),
        )
        .with("mesh", value(mesh).permission())
        .with("dns", dns.as_ref().map(zone))
        .with("detours", detour_rules(detours))
        .with_all(feeds.iter().map(|at| (format!("feed {}", at.name), feed(at))))
        .with_all(
            document.removals_max().map(|removals_max| ("removals_max".to_owned(), value(&removals_max))),
        )
        .with_all(regions.iter().map(|at| (format!("region {}", at.name), region(at))))
        .with_all(
            document.sets().iter().map(|(name, set)| (format!("set {}", name.as_str()), countries(set))),
        )
        .with_all(signers.iter().map(|at| (format!("signer {}", at.name), signer(at))))
}

/// Its countries and labels count where a tenant's rules use them.
fn provider(ProviderDocument { provider, pool, .. }: &ProviderDocument) -> Part {
    let Provider { api, url, countries, labels, tenants, key, key_header, prices, .. } = provider;
    Part::default()
        .with("api", value(api.into_str()))
        .with_all(
            provider.formats.members().map(|one| (format!("format {}", one.into_str()), Part::default())),
        )
        .with("url", value(url).permission())
        .with("key", key.as_ref().map(value))
        .with("legacy_chat", provider.legacy_chat.as_ref().map(value))
        .with_all(accepted(provider.accepts, Accepts::of(&provider.envelope)))
        .with("key_header", value(key_header))
        .with("cloud", provider.cloud.as_ref().map(|access| cloud(access, &provider.envelope)))
        .with("list of models", provider.models.is_some().then(Part::default))
        .with_all(provider.models.iter().flatten().map(|(name, model)| {
            (format!("model {name}"), listed_model(model).with_all(accepted(model.accepts, provider.accepts)))
        }))
        .with("ca", pool.value.tls.as_ref().and_then(|tls| tls.authorities.file()).map(value))
        .with("response_timeout", duration(pool.value.response_timeout()))
        .with("any country", countries.is_none().then(Part::default))
        .with_all(countries.iter().flatten().map(|country| (country.to_string(), Part::default())))
        .with_all(labels.iter().map(|label| (format!("label {}", label.as_str()), Part::default())))
        .with("all tenants", tenants.is_none().then(|| Part::default().permission()))
        .with_all(
            tenants.iter().flatten().map(|tenant| (format!("tenant {tenant}"), Part::default().permission())),
        )
        .with_all(prices.iter().map(|(model, prices)| (format!("price {model}"), price(prices))))
}

/// Leaves out the values that are inherited.
fn accepted(own: Accepts, inherited: Accepts) -> impl Iterator<Item = (String, Part)> {
    let keys = |Accepts { output_tokens_max, attachment_urls, cache_breakpoints, cache_label }| {
        [
            ("output_tokens_max", output_tokens_max.unwrap_or_default().to_string()),
            ("attachment_urls", attachment_urls.to_string()),
            ("cache_breakpoints", cache_breakpoints.to_string()),
            ("cache_label", cache_label.to_string()),
        ]
    };
    let changed = keys(own).into_iter().zip(keys(inherited)).filter(|(own, inherited)| own != inherited);
    changed.map(|((key, text), _)| (format!("accepts {key}"), value(&text)))
}

/// Leaves out the prices that are those of their general kind.
fn price(prices: &Prices) -> Part {
    let special = |price: Cost, general: Cost| (price != general).then(|| value(&price));
    let tiers = ServiceTier::ALL
        .into_iter()
        .filter_map(|tier| Some((format!("tier {}", tier.into_str()), value(&prices.tiers.get(tier)?))));
    Part::default()
        .with("input", value(&prices.input))
        .with("cached_input", value(&prices.cached_input))
        .with("cache_write", value(&prices.cache_write))
        .with("cache_write_long", special(prices.cache_write_long, prices.cache_write))
        .with("audio_input", special(prices.audio_input, prices.input))
        .with("image_input", special(prices.image_input, prices.input))
        .with("output", value(&prices.output))
        .with("audio_output", special(prices.audio_output, prices.output))
        .with("image_output", special(prices.image_output, prices.output))
        .with("web_search", special(prices.web_search, Cost(0)))
        .with("audio_minute", special(prices.audio_minute, Cost(0)))
        .with_all(tiers)
}

fn cloud(CloudAccess { cloud, token_url, .. }: &CloudAccess, envelope: &Envelope) -> Part {
    let region = if let Cloud::Bedrock { region, .. } = cloud { Some(value(region)) } else { None };
    let api_version = if let Envelope::AzureDeployments { api_version } = envelope {
        Some(value(api_version))
    } else {
        None
    };
    value(cloud.into_str())
        .with("region", region)
        .with("api_version", api_version)
        .with("token_url", token_url.as_ref().map(|url| value(url).permission()))
}

fn listed_model(ListedModel { countries, edits, .. }: &ListedModel) -> Part {
    let dropped = edits.iter().flat_map(|edits| &edits.drop);
    let set = edits.iter().flat_map(|edits| &edits.set);
    Part::default()
        .with("any country", countries.is_none().then(Part::default))
        .with_all(countries.iter().flatten().map(|country| (country.to_string(), Part::default())))
        .with_all(dropped.map(|name| (format!("drop {name}"), Part::default())))
        .with_all(set.map(|(name, json)| (format!("set {name}"), value(json))))
}

fn signer(signer: &Signer) -> Part {
    let Signer {
        name: _,
        key,
        tenants,
        plans,
        backend_networks: _,
        backends,
        files,
        may_claim,
        may_route,
        retired,
    } = signer;
    let tenants = tenants.as_ref().map_or_else(
        || vec!["all tenants".to_owned()],
        |tenants| tenants.iter().map(|tenant| format!("tenant {tenant}")).collect(),
    );
    Part::default()
        .with("key", value(key))
        .with("retired", value(retired))
        .with("limit to backends", backends.as_ref().map(|_| Part::default()))
        .with_all(backends.iter().flatten().map(|pattern| (format!("backend {pattern}"), Part::default())))
        .with_all(files.iter().map(|path| (format!("file {path}"), Part::default())))
        .with_all(may_claim.iter().map(|kind| (format!("claim of {}", kind.name()), Part::default())))
        .with("right to route", may_route.then(Part::default))
        .with("limit to plans", plans.as_ref().map(|_| Part::default()))
        .with_all(plans.iter().flatten().map(|plan| (format!("plan {plan}"), Part::default())))
        .with_all(tenants.into_iter().map(|tenant| (tenant, Part::default())))
}

/// The query of its URL can contain a key, so only a digest of it is shown.
fn feed(Feed { name: _, url, refresh, ca, except }: &Feed) -> Part {
    let query = url.target.query().map(|query| format!("{:08x}", Digest::of(query).prefix() as u32));
    Part::default()
        .with("url", value(url))
        .with("digest of the query", query.as_ref().map(value))
        .with("refresh", duration(*refresh))
        .with("ca", ca.as_ref().map(value))
        .with("except", value(except))
}

fn zone(DnsZone { name, name_servers }: &DnsZone) -> Part {
    Part::default().with("zone", value(name)).with("name_servers", value(&name_servers.join(", ")))
}

/// They permit nothing, because a forwarding node cannot read what it forwards.
fn detour_rules(DetourRules { is_enabled, excluded_regions, mbit_max }: &DetourRules) -> Part {
    Part::default().with("enabled", value(is_enabled)).with("mbit_max", value(mbit_max)).with_all(
        excluded_regions.iter().map(|region| (format!("exclude_regions {region}"), Part::default())),
    )
}

fn region(region: &Region) -> Part {
    let Region { name: _, country, coordinates, labels } = region;
    Part::default()
        .permission()
        .with("country", value(country).permission())
        .with("latitude", value(&coordinates.latitude()))
        .with("longitude", value(&coordinates.longitude()))
        .with_all(labels.iter().map(|label| (format!("label {}", label.as_str()), Part::default())))
}

fn countries(set: &CountrySet) -> Part {
    Part::default().with_all(set.iter().map(|country| (country.to_string(), Part::default())))
}
