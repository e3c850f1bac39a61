//! The documents with which a fleet begins, and what an invitation adds to them.

use std::collections::BTreeMap;

use graticule_geo::{Country, KnownPlace, STARTER_SETS};
use graticule_gossip_core::{MeshName, RegionName};
use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_policy::document::{LoadedDocuments, starter};
use graticule_node_reader::diagnostics::Diagnostic;
use toml::{Table, Value};

use crate::Failure;
use crate::output::print_error;

/// A region as the command line describes it.
pub(super) struct NewRegion<'a> {
    pub(super) name: &'a RegionName,
    pub(super) country: Option<Country>,
    pub(super) backends: &'a [String],
}

/// Returns the first documents by their paths. `signer` may put customers on a plan with hosts below `domain`.
pub(super) fn first(
    mesh: &MeshName,
    signer: SignerKey,
    domain: &str,
    region: &NewRegion<'_>,
) -> Result<BTreeMap<String, String>, Failure> {
    let fleet = format!(
        "version = 1\nmesh = \"{mesh}\"\n\n# The nodes sign up customers with this key, and only on these plans.\n\
         [signers.signup]\nkey = \"{signer}\"\nplans = [\"standard\"]\n\n{STARTER_SETS}"
    );
    let plan = format!(
        "# The settings that customers share. Each sign-up says where its customer may be served.\n\
         version = 1\n{NO_POOLS}\nmatch = [{{ host = {} }}]\nredirect_http = true\n",
        customer_hosts(domain)
    );
    Ok(BTreeMap::from([
        (starter::FLEET.to_owned(), region.added_to(&fleet)?),
        (PLAN.to_owned(), region.added_to_plan(&plan)),
    ]))
}

/// Returns the host of the first plan, as it is written there.
pub(super) fn customer_hosts(domain: &str) -> String {
    format!("\"{{id}}.{domain}\"")
}

/// Prints the errors of documents and fails, also if they have a hazard that is not among the `known` warnings.
pub(super) fn check(
    loaded: Result<LoadedDocuments, Vec<Diagnostic>>,
    known: &[Diagnostic],
) -> Result<(), Failure> {
    let is_new = |found: &Diagnostic| known.iter().all(|known| known.message != found.message);
    let problems = match loaded {
        Ok(loaded) => {
            loaded.warnings.into_iter().filter(|found| found.is_hazard() && is_new(found)).collect()
        }
        Err(errors) => errors,
    };
    if problems.is_empty() {
        return Ok(());
    }
    problems.iter().for_each(print_error);
    print_error("nothing was published; correct --region, --domain or --backend");
    Err(Failure::Found)
}

impl NewRegion<'_> {
    /// Returns the text of fleet.toml with the region and its backends. It never changes what the text has already.
    pub(super) fn added_to(&self, fleet: &str) -> Result<String, Failure> {
        let Self { name, backends, .. } = self;
        let table = fleet.parse::<Table>().map_err(|error| Failure::with_cause(starter::FLEET, error))?;
        let mut parts = vec![fleet.to_owned()];
        let defined = table.get("regions").and_then(|regions| regions.get(name.as_str())?.get("country"));
        let country = self.country(defined.and_then(|code| code.as_str()?.parse().ok()))?;
        if defined.is_none() {
            let middle = country.middle().ok_or_else(|| {
                Failure::Failed(format!(
                    "no country has the code {country}; correct --country, for example to DE or GB"
                ))
            })?;
            let (latitude, longitude) = (middle.latitude(), middle.longitude());
            parts.push(format!(
                "[regions.{name}]\ncountry = \"{country}\"\nlatitude = {latitude}\nlongitude = {longitude}\n"
            ));
        }
        if !backends.is_empty() {
            let backends = Value::from(backends.to_vec());
            match table.get("pools").and_then(|pools| pools.get(POOL)?.get(name.as_str())) {
                None => parts.push(format!("[pools.{POOL}.{name}]\nbackends = {backends}\n")),
                Some(pool) if pool.get("backends") == Some(&backends) => {}
                Some(_) => {
                    return Err(Failure::Failed(format!(
                        "the region `{name}` has other backends; leave out --backend, and change `[pools.{POOL}.{name}]` \
                         of fleet.toml with `graticule apply`"
                    )));
                }
            }
        }
        Ok(parts.join("\n"))
    }

    /// Returns the text of the first plan, which gets its pools with the fleet's first backends.
    pub(super) fn added_to_plan(&self, plan: &str) -> String {
        if self.backends.is_empty() {
            plan.to_owned()
        } else {
            plan.replace(NO_POOLS, &format!("pools = \"{POOL}\""))
        }
    }

    /// Returns the region's country. Residency depends on it, so it is never guessed, and a contradiction is an error.
    fn country(&self, defined: Option<Country>) -> Result<Country, Failure> {
        let name = self.name;
        match (defined.or_else(|| KnownPlace::country_of_region(name.as_str())), self.country) {
            (Some(known), Some(given)) if known != given => Err(Failure::Failed(format!(
                "the region `{name}` is in {known}, not in {given}; correct --country, or choose another --region"
            ))),
            (Some(country), _) | (None, Some(country)) => Ok(country),
            (None, None) => Err(Failure::Failed(format!(
                "`{name}` is neither a region of the fleet nor a known one of a cloud; to add it, name its country, as \
                 in --country DE"
            ))),
        }
    }
}

pub(super) fn document_path(path: &str) -> Result<DocumentPath, Failure> {
    path.parse::<DocumentPath>().map_err(|error| Failure::Failed(error.to_string()))
}

pub(super) const PLAN: &str = "plans/standard.toml";
const POOL: &str = "app";
const NO_POOLS: &str = "# The first invitation with --backend sets `pools` here.";

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::load;
    use graticule_node_reader::source::Source;

    use super::*;

    fn documents() -> BTreeMap<String, String> {
        let name = "fsn1".parse().unwrap();
        let region = NewRegion { name: &name, country: None, backends: &["a:1".to_owned()] };
        first(&"fleet".parse().unwrap(), SignerKey::new([7; 32]), "app.example", &region).unwrap()
    }

    fn added(name: &str, country: &str, backend: &str) -> Option<String> {
        let name = name.parse().unwrap();
        let backends: Vec<_> = backend.split_whitespace().map(str::to_owned).collect();
        let fleet = documents().remove(starter::FLEET).unwrap();
        let text =
            NewRegion { name: &name, country: country.parse().ok(), backends: &backends }.added_to(&fleet);
        Some(text.ok()?.strip_prefix(&fleet).unwrap().to_owned())
    }

    #[test]
    fn first_documents_admit_a_customer_in_the_eu_without_warnings() {
        let documents = documents();
        let source = |path: &str| Source::new(path, documents[path].clone());
        let customer = "version = 1\nid = 'acme'\nplan = 'standard'\nresidency.allow = ['set:EU']";
        let loaded =
            load(&source(starter::FLEET), &[source(PLAN), Source::new("tenants/acme.toml", customer)]);
        assert_eq!(loaded.unwrap().warnings, []);
    }

    #[test]
    fn only_what_the_fleet_lacks_is_added() {
        assert_eq!(added("fsn1", "", "").unwrap(), "");
        assert_eq!(added("fsn1", "DE", "a:1").unwrap(), "");
        assert!(added("ash", "", "").unwrap().starts_with("\n[regions.ash]\ncountry = \"US\"\n"));
        let own = added("cellar", "FR", "b:2").unwrap();
        assert!(
            own.contains("country = \"FR\"") && own.ends_with("[pools.app.cellar]\nbackends = [\"b:2\"]\n")
        );
    }

    #[test]
    fn unknown_countries_and_contradictions_are_refused() {
        for (name, country, backend) in [
            ("cellar", "", ""),
            ("cellar", "UK", ""),
            ("eu-west-2", "DE", ""),
            ("fsn1", "FR", ""),
            ("fsn1", "", "b:2"),
        ] {
            assert_eq!(added(name, country, backend), None, "{name} {country} {backend}");
        }
    }
}
