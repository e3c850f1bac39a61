//! Logs the tenants and regions that a reload removes, so that a file deleted by mistake is noticed.

use std::fmt::Display;

use graticule_node_policy::policy::Policy;

/// Logs the tenants and regions of `before` that `after` does not have.
pub(super) fn log(before: &Policy, after: &Policy) {
    let tenants = before.positions_in(&after.tenants).zip(&before.tenants);
    if let Some((count, tenants)) =
        summary(tenants.filter(|(at, _)| at.is_none()).map(|(_, tenant)| &tenant.id))
    {
        tracing::warn!(count, %tenants, "tenants removed: their documents are gone, and they are no longer served");
    }
    let regions = before.fleet.regions.iter().map(|region| &region.name);
    if let Some((count, regions)) = summary(regions.filter(|name| after.fleet.region_by_name(name).is_none()))
    {
        tracing::warn!(count, %regions, "regions removed from the fleet document");
    }
}

/// Returns the number of names and a list of the first [`NAMED_MAX`]; `None` if there are no names.
fn summary(names: impl Iterator<Item = impl Display>) -> Option<(usize, String)> {
    let mut names = names.map(|name| name.to_string());
    let first: Vec<_> = names.by_ref().take(NAMED_MAX).collect();
    (!first.is_empty()).then(|| (first.len() + names.count(), first.join(" ")))
}

/// Maximum number of names in one log line.
const NAMED_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_counts_all_names_and_lists_the_first() {
        assert_eq!(summary(["a", "b"].iter()), Some((2, "a b".to_owned())));
        let (count, names) = summary(1..=100).unwrap();
        assert_eq!((count, names.split(' ').count()), (100, NAMED_MAX));
        assert_eq!(summary([""; 0].iter()), None);
    }
}
