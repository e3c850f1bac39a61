//! Reads the keys of providers from the node's directory of secrets. A node need not have all of them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_models::credentials::Renewal;
use graticule_node_models::{Key, KeyTable, ProviderKeys};
use graticule_node_policy::policy::{Policy, Provider, SecretId, TenantId};
use graticule_node_runtime::world::Disk;

use super::custody::Custody;
use super::unusable_file::UnusableFile;

#[derive(Debug)]
pub struct ProviderKeyFiles {
    /// `backends.secrets`.
    pub directory: Option<PathBuf>,
    pub disk: Arc<dyn Disk>,
    pub keys: Arc<ProviderKeys>,
}

/// The place of a key for one provider.
struct KeyFile<'p> {
    path: PathBuf,
    provider: &'p Provider,
    /// `None` for the platform.
    owner: Option<&'p TenantId>,
}

impl ProviderKeyFiles {
    /// Returns an error for each file that exists but is unusable. Its last good value stays in use.
    pub(super) fn adopt(&self, policies: &[&Policy], custody: &Custody) -> Vec<UnusableFile> {
        let known = self.keys.table();
        let mut table = KeyTable::default();
        let mut renewals = Vec::new();
        let mut errors = Vec::new();
        let mut read = |file: &KeyFile<'_>, last: Option<&Option<Key>>| {
            let last = last.and_then(Option::as_ref);
            match self.read(file, last) {
                Ok((key, renewal)) => {
                    renewals.extend(renewal);
                    Some(Some(key))
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => {
                    let fallback = if last.is_some() { "; an earlier one stays in use" } else { "" };
                    table
                        .errors
                        .insert((file.provider.key_tag, file.owner.cloned()), format!("{error}{fallback}"));
                    let error = format!("cannot use the key of a provider: {error}{fallback}");
                    errors.push(UnusableFile { error, is_of_tenant: file.owner.is_some() });
                    Some(last.cloned())
                }
            }
        };
        let providers = policies.iter().flat_map(|policy| &policy.fleet.providers);
        let by_tag: BTreeMap<_, _> = providers.map(|provider| (provider.key_tag, provider)).collect();
        for (tag, provider) in by_tag {
            let Some(name) = &provider.key else { continue };
            let last = known.platform.get(&tag);
            let found = self.platform_file(provider).and_then(|file| read(&file, last));
            let was_missing = last.is_some_and(Option::is_none) && !known.errors.contains_key(&(tag, None));
            if found.is_none() && !was_missing {
                let file = format!("providers/{name}");
                tracing::warn!(
                    file,
                    "no provider key in `backends.secrets`; its targets are skipped for tenants without their own"
                );
            }
            table.platform.insert(tag, found.flatten());
        }
        let files = policies.iter().flat_map(|policy| self.tenant_files(policy));
        let by_owner: BTreeMap<_, _> =
            files.filter_map(|file| Some(((file.owner?, file.provider.key_tag), file))).collect();
        for ((tenant, tag), file) in by_owner {
            let last = if custody.may_keep(tenant) { known.tenants.get(tenant) } else { None };
            let key = if custody.may_read(tenant) {
                read(&file, last.and_then(|keys| keys.get(&tag)))
            } else {
                // The file may be this tenant's after all, whose prompts must not go to the platform's account.
                self.may_exist(&file.path).then_some(None)
            };
            if let Some(key) = key {
                table.tenants.entry(tenant.clone()).or_default().insert(tag, key);
            }
        }
        self.keys.replace(table, renewals);
        errors
    }

    /// Returns why the platform's key of a provider cannot be read, if it needs one.
    pub fn fault(&self, provider: &Provider) -> Option<String> {
        provider.key.as_ref()?;
        match self.platform_file(provider) {
            None => Some("`backends.secrets` is not set".to_owned()),
            Some(file) => self.read(&file, None).err().map(|error| error.to_string()),
        }
    }

    /// Returns the paths to watch. The directory of tenants stands for all those that have none in it yet.
    pub(super) fn files(&self, policy: &Policy) -> Vec<PathBuf> {
        let platform = policy.fleet.providers.iter().filter_map(|provider| self.platform_file(provider));
        let mut files: Vec<_> = platform.map(|file| file.path).collect();
        if !files.is_empty() {
            files.extend(self.tenants_directory());
            files.extend(self.tenant_files(policy).into_iter().map(|file| file.path));
        }
        files
    }

    /// Returns `last` if the file has not changed, so that its token stays. The error contains nothing of the file.
    fn read(&self, file: &KeyFile<'_>, last: Option<&Key>) -> io::Result<(Key, Option<Renewal>)> {
        let path = &file.path;
        let text = self
            .disk
            .read_text(path, KEY_FILE_BYTES_MAX)
            .map_err(|error| unusable(path, error.kind(), format_args!("{error}; put the key there")))?;
        match last {
            Some(last) if last.is_of(&text) => Ok((last.clone(), None)),
            _ => Key::parse(&text, file.provider, file.owner)
                .map_err(|error| unusable(path, io::ErrorKind::InvalidData, error)),
        }
    }

    fn platform_file<'p>(&self, provider: &'p Provider) -> Option<KeyFile<'p>> {
        let path = self.directory.as_ref()?.join("providers").join(provider.key.as_deref()?);
        Some(KeyFile { path, provider, owner: None })
    }

    fn may_exist(&self, path: &Path) -> bool {
        !self.disk.stamp(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    fn tenants_directory(&self) -> Option<PathBuf> {
        Some(self.directory.as_ref()?.join("tenants"))
    }

    /// Returns the files that tenants with a directory may have.
    fn tenant_files<'p>(&self, policy: &'p Policy) -> Vec<KeyFile<'p>> {
        let mut files = Vec::new();
        let Some((secrets, tenants)) =
            self.directory.as_ref().zip(self.tenants_directory().filter(|path| self.may_exist(path)))
        else {
            return files;
        };
        for tenant in &policy.tenants {
            let Some(models) =
                tenant.models.as_ref().filter(|_| self.may_exist(&tenants.join(tenant.id.as_str())))
            else {
                continue;
            };
            let targets = models.values().flat_map(|alias| &alias.targets);
            for provider in targets.filter_map(|target| policy.fleet.provider(&target.provider)) {
                let id =
                    provider.key.as_deref().and_then(|name| SecretId::new(Some(tenant.id.clone()), name));
                files.extend(id.map(|id| KeyFile {
                    path: id.file(secrets),
                    provider,
                    owner: Some(&tenant.id),
                }));
            }
        }
        files
    }
}

fn unusable(file: &Path, kind: io::ErrorKind, problem: impl Display) -> io::Error {
    io::Error::new(kind, format!("{}: {problem}", file.display()))
}

const KEY_FILE_BYTES_MAX: usize = 16 << 10;
