//! `countries` and `[providers.<name>.models]`: where a provider and each of its models process prompts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_geo::{Country, CountrySets, KnownPlace, Label, Place};
use graticule_node_base::cost::Prices;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{non_empty, values};

use super::{accepts, parameter_edits, prices};
use crate::digest::{Canonical, Digest};
use crate::document::tenant::TenantDocument;
use crate::document::tenant::models::is_model_name;
use crate::document::tenant::place::{ANYWHERE, place};
use crate::policy::{Accepts, FurtherPlace, ListedModel, ProviderName};

/// Where prompts are processed; `None` for anywhere.
#[derive(Clone)]
pub(super) struct Countries(pub(super) Option<BTreeSet<Country>>);

impl Countries {
    /// Adds the countries in which the provider or model `subject` is known to be, and reports those that were missing.
    /// So a document that was published before gets no prompts that its real place must not have.
    pub(super) fn with_known(
        mut self,
        places: &[&KnownPlace],
        subject: &str,
        location: Location,
        diagnostics: &Diagnostics,
    ) -> Self {
        for place in places {
            let Some(missing) = place.widen(&mut self.0) else { continue };
            let name = place.name();
            let message = format!(
                "with `{name}`, `{subject}` can process prompts outside of its `countries`, in {missing}"
            );
            let help = match self.0 {
                Some(_) => "use a URL or model in its `countries`, or add the missing ones to them",
                None => "use a regional URL or model, or write `countries = [\"any\"]`",
            };
            diagnostics.hazard(location, message, help);
        }
        self
    }
}

/// What a provider's models share.
pub(super) struct Site<'s> {
    pub(super) name: &'s ProviderName,
    pub(super) labels: &'s BTreeSet<Label>,
    pub(super) countries: &'s Countries,
    /// What its URL names.
    pub(super) places: &'s [&'static KnownPlace],
    pub(super) is_azure: bool,
    pub(super) sets: &'s CountrySets,
    pub(super) accepts: Accepts,
}

impl Site<'_> {
    pub(super) fn location_tag(&self, countries: &Countries) -> u64 {
        Canonical::of("provider-location/1")
            .text(self.name.as_str())
            .list(countries.0.iter().flatten().map(|country| Canonical::of(country.as_str())))
            .list(self.labels.iter().map(|label| Canonical::of(label.as_str())))
            .digest()
            .prefix()
    }

    pub(super) fn further_places(&self) -> Vec<FurtherPlace> {
        let widened = |place: &'static KnownPlace| {
            let mut countries = self.countries.clone();
            place.widen(&mut countries.0)?;
            Some(FurtherPlace { place, location_tag: self.location_tag(&countries), countries: countries.0 })
        };
        KnownPlace::for_models(self.is_azure).filter_map(widened).collect()
    }

    /// Returns the provider's list, if it has one, and adds the prices of its models to `all_prices`.
    pub(super) fn read_models(
        &self,
        provider: &Table<'_>,
        all_prices: &mut BTreeMap<Box<str>, Prices>,
    ) -> Option<BTreeMap<Arc<str>, ListedModel>> {
        let diagnostics = provider.diagnostics();
        let Located { value: written, location } = provider.optional("models", entries)?;
        if written.is_empty() {
            diagnostics.error_with(
                location,
                "no model",
                "list one, or leave `models` out to permit any name",
            );
        }
        let priced = provider.entry("prices").and_then(|entry| entry.node.as_table()).unwrap_or_default();
        for price in priced.iter().take(MODELS_MAX) {
            if written.binary_search_by(|model| model.key.cmp(&price.key)).is_err() {
                let help = diagnostics.suggestion(
                    "model",
                    &price.key,
                    written.iter().map(|model| model.key.as_str()),
                );
                let message =
                    format!("a price for `{}`, which `models` does not list", shortened(&price.key));
                diagnostics.error_with_optional_help(price.location, message, help);
            }
        }
        let written = at_most(diagnostics, written, MODELS_MAX, "models");
        let listed = |entry: &Entry| {
            Some((Arc::from(entry.key.as_str()), self.model(diagnostics, entry, all_prices)?))
        };
        Some(written.iter().filter_map(listed).collect())
    }

    fn model(
        &self,
        diagnostics: &Diagnostics,
        entry: &Entry,
        all_prices: &mut BTreeMap<Box<str>, Prices>,
    ) -> Option<ListedModel> {
        let name = entry.key.as_str();
        if !is_model_name(name) {
            diagnostics.error(
                entry.location,
                "expected printable ASCII characters without spaces as the name of a model",
            );
            return None;
        }
        let is_further = |inner: &&Entry| {
            inner.node.as_table().is_some()
                && !matches!(inner.key.as_str(), "prices" | "price" | "set" | "drop" | "accepts")
        };
        if let Some(rest) = entry.node.as_table().and_then(|inner| inner.iter().find(is_further)) {
            let help = "quote a name that has a dot: `models.\"large-4.1\"`";
            diagnostics.error_with(
                rest.location,
                "expected the keys of a model, found a further table",
                help,
            );
            return None;
        }
        let table = Table::open(diagnostics, &entry.node, ListedModelKeys::KEYS)?;
        let target = format!("{}/{name}", self.name);
        let mut places = self.places.to_vec();
        places.extend(KnownPlace::for_models(self.is_azure).filter(|place| place.is_named_by(name)));
        let countries = table
            .or("countries", self.countries.clone(), |_, node| countries(diagnostics, node, self.sets))
            .with_known(&places, &target, entry.location, diagnostics);
        if let Some(Located { value, location }) =
            table.optional("prices", |_, node| prices::read(diagnostics, node, &target))
            && all_prices.insert(name.into(), value).is_some()
        {
            diagnostics.error_with(
                location,
                format!("`{name}` has prices twice"),
                "remove it from the provider's `prices`",
            );
        }
        Some(ListedModel {
            location_tag: self.location_tag(&countries),
            name_tag: Digest::of(name).prefix(),
            countries: countries.0,
            edits: parameter_edits::read(&table),
            hosted_tools: parameter_edits::hosted_tools(entry.node.get("set")),
            accepts: accepts::read(&table, self.accepts),
        })
    }
}

pub(super) fn countries(diagnostics: &Diagnostics, node: &Node, sets: &CountrySets) -> Option<Countries> {
    if matches!(node.as_list().as_deref(), Some([only]) if only.as_text() == Some(ANYWHERE)) {
        Some(Countries(None))
    } else {
        named_countries(diagnostics, node, sets).map(Some).map(Countries)
    }
}

fn named_countries(diagnostics: &Diagnostics, node: &Node, sets: &CountrySets) -> Option<BTreeSet<Country>> {
    let countries_of = |diagnostics: &Diagnostics, node: &Node| match place(diagnostics, node)? {
        Place::Country(country) => Some(vec![country]),
        Place::Set(name) => {
            let countries = sets.get(&name).ok().map(|countries| countries.iter().collect::<Vec<_>>());
            match &countries {
                None => diagnostics.unknown(
                    node.location,
                    "set",
                    name.as_str(),
                    sets.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().into_iter(),
                ),
                Some(members) if members.is_empty() => {
                    diagnostics.error(node.location, "expected a set with at least one country");
                }
                Some(_) => {}
            }
            countries
        }
        Place::Region(name) => {
            let message = format!("expected a country or set, found `{name}`");
            diagnostics.error_with(node.location, message, "write `country:DE` or `set:EU`");
            None
        }
        Place::Label(_) => {
            diagnostics.error_with(
                node.location,
                "expected a country or set, found a label",
                "put it into `labels`",
            );
            None
        }
    };
    Some(
        non_empty(values(TenantDocument::PLACES_MAX, countries_of))(diagnostics, node)?
            .into_iter()
            .flatten()
            .collect(),
    )
}

keys! {
    /// The keys of one of a provider's models.
    pub(super) struct ListedModelKeys;

    /// Where this model processes prompts.
    key countries = strings(TenantDocument::PLACES_MAX).otherwise("the provider's");
    /// The model's prices.
    key prices = table(prices::PriceKeys::KEYS);
    /// Parameters to remove from requests; `a.b` is a nested one.
    key drop = strings(parameter_edits::EDITS_MAX);
    /// Parameters to set in requests.
    key set = map(parameter_edits::EDITS_MAX, any_json());
    /// What requests to this model may contain.
    key accepts = table(accepts::AcceptsKeys::KEYS);
}

pub(super) const MODELS_MAX: usize = 1_024;
