//! The scenarios that come with the program, from `simulations/scenarios`, and from `simulations/consumers`
//! those that are too long to run with many seeds.

/// Names and texts of the scenarios, ordered by name.
pub(crate) const SHIPPED: &[(&str, &str)] = &[
    ("access-narrowed", include_str!("../scenarios/access-narrowed.toml")),
    ("backend-lost-after-rewrite", include_str!("../scenarios/backend-lost-after-rewrite.toml")),
    ("backends-flap", include_str!("../scenarios/backends-flap.toml")),
    ("budget-follows-demand", include_str!("../scenarios/budget-follows-demand.toml")),
    ("clocks-drift", include_str!("../scenarios/clocks-drift.toml")),
    ("continents-parted", include_str!("../scenarios/continents-parted.toml")),
    ("decryption-narrowed", include_str!("../scenarios/decryption-narrowed.toml")),
    ("document-broken", include_str!("../scenarios/document-broken.toml")),
    ("document-stricter", include_str!("../scenarios/document-stricter.toml")),
    ("edge-region-lost", include_str!("../scenarios/edge-region-lost.toml")),
    ("flapping-link", include_str!("../scenarios/flapping-link.toml")),
    ("flash-crowd", include_str!("../scenarios/flash-crowd.toml")),
    ("full-link-requests", include_str!("../scenarios/full-link-requests.toml")),
    ("full-link-tenants", include_str!("../scenarios/full-link-tenants.toml")),
    ("geo-broken", include_str!("../scenarios/geo-broken.toml")),
    ("gray-failure", include_str!("../scenarios/gray-failure.toml")),
    ("issuer-down-at-start", include_str!("../scenarios/issuer-down-at-start.toml")),
    ("issuer-down-for-an-hour", include_str!("../consumers/issuer-down-for-an-hour.toml")),
    ("keys-rotated", include_str!("../scenarios/keys-rotated.toml")),
    ("link-cut", include_str!("../scenarios/link-cut.toml")),
    ("link-cut-one-way", include_str!("../scenarios/link-cut-one-way.toml")),
    ("link-outage", include_str!("../scenarios/link-outage.toml")),
    ("link-slow", include_str!("../scenarios/link-slow.toml")),
    ("lossy-link-requests", include_str!("../scenarios/lossy-link-requests.toml")),
    ("lossy-link-transfers", include_str!("../scenarios/lossy-link-transfers.toml")),
    ("names-lost", include_str!("../scenarios/names-lost.toml")),
    ("noisy-neighbour", include_str!("../scenarios/noisy-neighbour.toml")),
    ("one-way-loss", include_str!("../scenarios/one-way-loss.toml")),
    ("payments-in-doubt", include_str!("../scenarios/payments-in-doubt.toml")),
    ("region-degraded", include_str!("../scenarios/region-degraded.toml")),
    ("region-lost", include_str!("../scenarios/region-lost.toml")),
    ("region-lost-and-back", include_str!("../scenarios/region-lost-and-back.toml")),
    ("region-restarted", include_str!("../scenarios/region-restarted.toml")),
    ("rolling-upgrade", include_str!("../scenarios/rolling-upgrade.toml")),
    ("rules-narrowed", include_str!("../scenarios/rules-narrowed.toml")),
    ("sites-behind-nat", include_str!("../scenarios/sites-behind-nat.toml")),
    ("stalled-node", include_str!("../scenarios/stalled-node.toml")),
    ("steward-lost", include_str!("../scenarios/steward-lost.toml")),
];

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_scenario_file_is_included() {
        let directories =
            ["scenarios", "consumers"].map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join(name));
        let files = directories
            .iter()
            .flat_map(|directory| fs::read_dir(directory).unwrap())
            .map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            files.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect();
        files.sort();
        assert_eq!(SHIPPED.iter().map(|(name, _)| *name).collect::<Vec<_>>(), files);
    }
}
