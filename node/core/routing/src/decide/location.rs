//! Locates the client, only if a rule of the tenant depends on its country.

use std::net::IpAddr;

use graticule_geo::Location;
use graticule_node_policy::policy::{ClientCountry, Residency};

/// Returns the client's country, if `rules` depend on it. Without an address, the country is unknown.
pub(super) fn client(
    rules: &Residency,
    address: Option<IpAddr>,
    locate: impl FnOnce(IpAddr) -> Location,
) -> ClientCountry {
    if rules.by_client.is_empty() {
        return ClientCountry::NotAsked;
    }
    match address.map(locate) {
        Some(Location::Known { country, .. }) => ClientCountry::Known(country),
        Some(Location::Unknown) | None => ClientCountry::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::{country, document, permission};

    use super::*;

    fn asking() -> Residency {
        let mut rules = document("a", &[&[0]]).residency.clone();
        rules.by_client.push(([country("CH")].into_iter().collect(), permission(&[&[1]])));
        rules
    }

    fn swiss(_: IpAddr) -> Location {
        Location::Known { country: country("CH"), coordinates: None }
    }

    #[test]
    fn client_is_not_located_if_no_rule_depends_on_it() {
        let rules = document("a", &[&[0]]).residency.clone();
        let located = client(&rules, Some([192, 0, 2, 1].into()), |_| panic!("located without need"));
        assert_eq!(located, ClientCountry::NotAsked);
    }

    #[test]
    fn client_is_located_if_a_rule_depends_on_it() {
        assert_eq!(
            client(&asking(), Some([192, 0, 2, 1].into()), swiss),
            ClientCountry::Known(country("CH"))
        );
    }

    #[test]
    fn unknown_or_missing_address_has_an_unknown_country() {
        assert_eq!(
            client(&asking(), Some([192, 0, 2, 1].into()), |_| Location::Unknown),
            ClientCountry::Unknown
        );
        assert_eq!(client(&asking(), None, swiss), ClientCountry::Unknown);
    }
}
