//! Reads the keys of providers from the node's directory of secrets. A node need not have all of them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_models::{KeyTable, ProviderKeys};
use graticule_node_policy::policy::{Policy, Provider, SecretId, TenantId};
use graticule_node_runtime::world::Disk;
use http::HeaderValue;

use super::custody::Custody;
use super::secrets::read_value;

#[derive(Debug)]
pub struct ProviderKeyFiles {
    /// `backends.secrets`.
    pub directory: Option<PathBuf>,
    pub disk: Arc<dyn Disk>,
    pub keys: Arc<ProviderKeys>,
}

impl ProviderKeyFiles {
    /// Returns an error for each file that exists but is unusable. Its last good value stays in use.
    pub(super) fn adopt(&self, policies: &[&Policy], custody: &Custody) -> Vec<String> {
        let known = self.keys.table();
        let mut table = KeyTable::default();
        let mut errors = Vec::new();
        let mut read = |file: &Path, last: Option<&Option<HeaderValue>>| match read_value(&*self.disk, file) {
            Ok(key) => Some(Some(key)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                errors
                    .push(format!("cannot use the key of a provider: {error}; an earlier one stays in use"));
                Some(last.cloned().flatten())
            }
        };
        for name in policies.iter().flat_map(|policy| names(policy)).collect::<BTreeSet<_>>() {
            let last = known.platform.get(name);
            let key = self.platform_file(name).and_then(|file| read(&file, last)).flatten();
            if key.is_none() && last.is_none_or(Option::is_some) {
                let file = format!("providers/{name}");
                tracing::warn!(
                    file,
                    "no provider key in `backends.secrets`; its targets are skipped for tenants without their own"
                );
            }
            table.platform.insert(name.into(), key);
        }
        for (tenant, name, file) in
            policies.iter().flat_map(|policy| self.tenant_files(policy)).collect::<BTreeSet<_>>()
        {
            let last = if custody.may_keep(tenant) { known.tenants.get(tenant) } else { None };
            if custody.may_read(tenant)
                && let Some(key) = read(&file, last.and_then(|keys| keys.get(name)))
            {
                table.tenants.entry(tenant.clone()).or_default().insert(name.into(), key);
            }
        }
        self.keys.replace(table);
        errors
    }

    /// Returns why the platform's key of a provider cannot be read, if it needs one.
    pub fn fault(&self, provider: &Provider) -> Option<String> {
        match self.platform_file(provider.key.as_ref()?) {
            None => Some("`backends.secrets` is not set".to_owned()),
            Some(file) => read_value(&*self.disk, &file).err().map(|error| error.to_string()),
        }
    }

    /// Returns the paths to watch. The directory of tenants stands for all those that have none in it yet.
    pub(super) fn files(&self, policy: &Policy) -> Vec<PathBuf> {
        let mut files: Vec<_> = names(policy).filter_map(|name| self.platform_file(name)).collect();
        if !files.is_empty() {
            files.extend(self.tenants_directory());
            files.extend(self.tenant_files(policy).into_iter().map(|(_, _, file)| file));
        }
        files
    }

    fn platform_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.directory.as_ref()?.join("providers").join(name))
    }

    fn tenants_directory(&self) -> Option<PathBuf> {
        Some(self.directory.as_ref()?.join("tenants"))
    }

    /// Returns the files that tenants with a directory may have, with the names of the keys.
    fn tenant_files<'p>(&self, policy: &'p Policy) -> Vec<(&'p TenantId, &'p str, PathBuf)> {
        let may_exist = |path: &PathBuf| {
            !self.disk.stamp(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let mut files = Vec::new();
        let Some((secrets, tenants)) =
            self.directory.as_ref().zip(self.tenants_directory().filter(may_exist))
        else {
            return files;
        };
        for tenant in &policy.tenants {
            let Some(models) =
                tenant.models.as_ref().filter(|_| may_exist(&tenants.join(tenant.id.as_str())))
            else {
                continue;
            };
            let targets = models.values().flat_map(|alias| &alias.targets);
            for name in targets.filter_map(|target| policy.fleet.provider(&target.provider)?.key.as_deref()) {
                files.extend(
                    SecretId::new(Some(tenant.id.clone()), name)
                        .map(|id| (&tenant.id, name, id.file(secrets))),
                );
            }
        }
        files
    }
}

fn names(policy: &Policy) -> impl Iterator<Item = &str> {
    policy.fleet.providers.iter().filter_map(|provider| provider.key.as_deref())
}
