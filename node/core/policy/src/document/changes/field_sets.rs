//! Finds the changes of sets of countries that change for whom rules for fields are skipped.

use std::collections::BTreeSet;

use graticule_geo::{CountrySet, SetName};

use super::Effect;
use super::differences::Difference;
use crate::document::LoadedDocuments;
use crate::rules::Exception;

pub(super) fn differences(before: &LoadedDocuments, after: &LoadedDocuments) -> Vec<Difference> {
    let [old_sets, new_sets] = [before, after].map(|loaded| &loaded.policy.fleet.sets);
    if old_sets == new_sets {
        return Vec::new();
    }
    let gates = after.policy.tenants.iter().filter_map(|tenant| tenant.gate.as_deref());
    let used: BTreeSet<&SetName> =
        gates.flat_map(|gate| gate.all_field_exceptions().flat_map(Exception::sets)).collect();
    let none = CountrySet::default();
    let difference = |name: &SetName| {
        let [old, new] = [old_sets, new_sets].map(|sets| sets.get(name).unwrap_or(&none));
        let is_wider = new.iter().any(|country| !old.contains(country));
        let amount = if is_wider { "further" } else { "fewer" };
        let text = format!("set {}: rules for fields are skipped for {amount} countries", name.as_str());
        (old != new).then(|| Difference::new(Effect::narrows_if(!is_wider), text))
    };
    used.into_iter().filter_map(difference).collect()
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use crate::document::testing::{FLEET, tenant};
    use crate::document::{changes, load};

    #[test]
    fn further_country_widens_only_in_a_set_that_an_exception_names() {
        let rule = "{ at = '/a', remove = true, unless.from = ['set:EU'] }";
        let documents = |fleet: &str| {
            let tenants = [tenant("a", &format!("allow = ['any']\n[fields]\nresponse = [{rule}]"))];
            load(&Source::new("fleet.toml", fleet), &tenants).unwrap()
        };
        for (set, is_named) in [("EU = [", true), ("NEAR = [", false)] {
            let larger = FLEET.replace(set, &format!("{set}'JP', "));
            assert_eq!(changes::widens(&documents(FLEET), &documents(&larger)), is_named, "{set}");
            assert!(!changes::widens(&documents(&larger), &documents(FLEET)), "{set}");
        }
    }
}
