//! Reads the values of `secret_headers` from the files of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use arc_swap::ArcSwap;
use graticule_gossip_core::RegionName;
use graticule_node_policy::policy::{Policy, SecretId};
use graticule_node_runtime::world::Disk;
use http::HeaderValue;

use super::custody::Custody;
use super::unusable_file::UnusableFile;

/// The secrets of one node. It reads only those that the pools of its own region name.
#[derive(Debug)]
pub struct Secrets {
    directory: Option<PathBuf>,
    region: RegionName,
    /// They are marked as sensitive, so `Debug` does not show them.
    values: ArcSwap<BTreeMap<SecretId, HeaderValue>>,
}

impl Secrets {
    pub fn new(directory: Option<PathBuf>, region: RegionName) -> Self {
        Self { directory, region, values: ArcSwap::default() }
    }

    /// Reads one secret. The error says what to do, and contains nothing of the file.
    pub fn read(&self, disk: &dyn Disk, id: &SecretId) -> io::Result<HeaderValue> {
        let unusable = |kind, problem: &str| {
            io::Error::new(kind, format!("cannot use the secret `{}`: {problem}", id.name()))
        };
        let Some(directory) = &self.directory else {
            return Err(unusable(
                io::ErrorKind::NotFound,
                "set `backends.secrets` in the node's configuration",
            ));
        };
        read_value(disk, &id.file(directory)).map_err(|error| unusable(error.kind(), &error.to_string()))
    }

    /// Reads the secrets of `policies`, and returns an error for each unusable one. Its last good value stays in use,
    /// unless the file is deleted.
    pub(super) fn adopt(
        &self,
        disk: &dyn Disk,
        policies: &[&Policy],
        custody: &Custody,
    ) -> Vec<UnusableFile> {
        let known = self.values.load();
        let mut values = BTreeMap::new();
        let mut errors = Vec::new();
        let named: BTreeSet<_> = policies.iter().flat_map(|policy| self.named(policy)).collect();
        for id in named.into_iter().filter(|id| id.tenant().is_none_or(|tenant| custody.may_read(tenant))) {
            let value = match self.read(disk, id) {
                Ok(value) => Some(value),
                Err(error) => {
                    errors
                        .push(UnusableFile { error: error.to_string(), is_of_tenant: id.tenant().is_some() });
                    let may_keep = id.tenant().is_none_or(|tenant| custody.may_keep(tenant));
                    if may_keep && error.kind() != io::ErrorKind::NotFound {
                        known.get(id).cloned()
                    } else {
                        None
                    }
                }
            };
            values.extend(value.map(|value| (id.clone(), value)));
        }
        self.values.store(values.into());
        errors
    }

    pub(super) fn get(&self, id: &SecretId) -> Option<HeaderValue> {
        self.values.load().get(id).cloned()
    }

    /// Returns the files that the region's pools need.
    pub(super) fn files(&self, policy: &Policy) -> impl Iterator<Item = PathBuf> {
        self.directory.iter().flat_map(|directory| self.named(policy).map(|id| id.file(directory)))
    }

    fn named<'p>(&self, policy: &'p Policy) -> impl Iterator<Item = &'p SecretId> + use<'p> {
        let region = policy.fleet.region_by_name(&self.region);
        policy.all_pools().filter(move |(at, _)| Some(*at) == region).flat_map(|(_, pool)| pool.secrets())
    }
}

/// Reads a file with one secret. The error names the file, and contains nothing of it.
pub(super) fn read_value(disk: &dyn Disk, file: &Path) -> io::Result<HeaderValue> {
    let unusable = |kind, problem: &str| io::Error::new(kind, format!("{}: {problem}", file.display()));
    let text = disk
        .read_text(file, SECRET_BYTES_MAX)
        .map_err(|error| unusable(error.kind(), &format!("{error}; put the header's value there")))?;
    let line = Some(text.trim()).filter(|line| !line.is_empty() && line.is_ascii());
    let value = line.and_then(|line| HeaderValue::from_str(line).ok());
    let mut value =
        value.ok_or_else(|| unusable(io::ErrorKind::InvalidData, "expected one line of ASCII text"))?;
    value.set_sensitive(true);
    Ok(value)
}

const SECRET_BYTES_MAX: usize = 8 << 10;
