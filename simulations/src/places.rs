//! Matches regions with places such as `set:EU`. This is implemented independently of the node, so that
//! a bug in the node's own matching is detected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use graticule_geo::{Country, STARTER_SETS};

use crate::plan::RegionPlan;

/// Returns whether `place` (`country:DE`, `set:EU`, `label:x`, `region:NAME` or `any`) includes a region.
pub(crate) fn includes(place: &str, region: &RegionPlan) -> bool {
    match place.split_once(':') {
        None => place == ANY,
        Some(("region", name)) => name == region.name,
        Some(("label", label)) => region.labels.iter().any(|own| own == label),
        Some(_) => includes_country(place, region.country),
    }
}

/// Returns whether `place` includes a country. Labels only apply to regions.
pub(crate) fn includes_country(place: &str, country: Country) -> bool {
    match place.split_once(':') {
        None => place == ANY,
        Some(("country", code)) => code == country.as_str(),
        Some(("set", name)) => SETS.get(name).is_some_and(|set| set.contains(country.as_str())),
        Some(_) => false,
    }
}

/// Returns whether `place` is defined. A simulated fleet has exactly the starter sets.
pub(crate) fn is_defined(place: &str) -> bool {
    place.strip_prefix("set:").is_none_or(|name| SETS.contains_key(name))
}

/// Returns the names of all sets.
pub(crate) fn sets() -> impl Iterator<Item = &'static str> + Clone {
    SETS.keys().map(String::as_str)
}

/// The place that includes every region.
pub(crate) const ANY: &str = "any";

static SETS: LazyLock<BTreeMap<String, BTreeSet<String>>> = LazyLock::new(|| {
    let document: toml::Table = STARTER_SETS.parse().unwrap_or_default();
    let sets = document.get("sets").and_then(toml::Value::as_table).into_iter().flatten();
    let codes = |value: &toml::Value| {
        let codes = value.as_array().into_iter().flatten().filter_map(toml::Value::as_str);
        codes.map(str::to_owned).collect()
    };
    sets.map(|(name, value)| (name.clone(), codes(value))).collect()
});

#[cfg(test)]
mod tests {
    use graticule_geo::Coordinates;

    use super::*;

    fn region(country: &str) -> RegionPlan {
        let here = Coordinates::new(0.0, 0.0).unwrap();
        RegionPlan { labels: vec!["west".to_owned()], ..RegionPlan::new("r", country.parse().unwrap(), here) }
    }

    #[test]
    fn a_region_matches_its_country_sets_and_labels() {
        for place in ["country:DE", "set:EU", "set:EEA", "label:west", "region:r", "any"] {
            assert!(includes(place, &region("DE")), "{place}");
        }
        for place in ["country:DE", "set:EU", "set:NONE", "label:east", "region:other"] {
            assert!(!includes(place, &region("US")), "{place}");
        }
    }

    #[test]
    fn the_eu_set_has_27_countries() {
        assert_eq!(SETS["EU"].len(), 27);
        assert!(is_defined("set:EU") && is_defined("country:DE") && !is_defined("set:NONE"));
    }
}
