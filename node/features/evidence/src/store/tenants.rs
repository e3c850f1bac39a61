//! The files with the secrets and texts of tenants. Each has those of many tenants, because most need only a kilobyte.

use std::collections::BTreeMap;

use graticule_node_evidence_core::{Activity, Draft, Subject, TenantFile};
use graticule_node_runtime::world::{Chance, sha256};
use graticule_node_state::ErasedLives;

use super::{Directory, new_secret};
use crate::StoreError;
use crate::frames::{Reader, put_field, put_frame};
use crate::period::TenantLife;

pub(crate) struct TenantFiles<'d> {
    pub(super) directory: &'d Directory,
}

/// The contents of one file.
struct Shard {
    name: String,
    /// The whole file, if a part of it is damaged.
    damaged: Option<Vec<u8>>,
    /// Each is an encoded [`TenantFile`].
    tenants: BTreeMap<TenantLife, Vec<u8>>,
    is_unsaved: bool,
}

impl TenantFiles<'_> {
    pub(super) fn find(&self, tenant: &Subject) -> Result<Option<TenantFile>, StoreError> {
        let Some((id, life)) = tenant.id.parse().ok().zip(tenant.life.parse().ok()) else { return Ok(None) };
        Ok(self.read(shard_of(&tenant.id))?.get(&TenantLife { id, life }))
    }

    /// Returns the tenants of one file, each with its encoded [`TenantFile`].
    pub(crate) fn encoded(&self, number: u8) -> Result<BTreeMap<TenantLife, Vec<u8>>, StoreError> {
        Ok(self.read(number)?.tenants)
    }

    /// Adds the leaves of tenants to a record, and saves what is needed to read them. Those of erased tenants get a secret
    /// that is not kept.
    pub(crate) fn add_leaves(
        &self,
        draft: &mut Draft,
        activities: &BTreeMap<TenantLife, Activity>,
        erased: &ErasedLives,
        random: &dyn Chance,
    ) -> Result<(), StoreError> {
        let mut by_shard = BTreeMap::<u8, Vec<_>>::new();
        for (tenant, activity) in activities {
            by_shard.entry(shard_of(tenant.id.as_str())).or_default().push((tenant, activity));
        }
        for (number, activities) in by_shard {
            let mut shard = self.read(number)?;
            for (tenant, activity) in activities {
                let mut file = match shard.get(tenant) {
                    Some(file) => file,
                    None => TenantFile::new(new_secret(random)?),
                };
                draft.add(&tenant.subject(), &mut file, activity);
                if file.is_unsaved() && !tenant.is_among(erased) {
                    shard.tenants.insert(tenant.clone(), file.encode());
                    shard.is_unsaved = true;
                }
            }
            self.save(&shard)?;
        }
        Ok(())
    }

    /// Removes the secrets and texts of erased tenants from all files.
    pub(crate) fn erase(&self, erased: &ErasedLives) -> Result<(), StoreError> {
        (0..=u8::MAX).try_for_each(|number| {
            let mut shard = self.read(number)?;
            let count = shard.tenants.len();
            shard.tenants.retain(|tenant, _| !tenant.is_among(erased));
            shard.is_unsaved |= shard.tenants.len() < count;
            self.save(&shard)
        })
    }

    /// Removes the texts that were last used before `before_s` from one file, and the tenants that have no others.
    pub(crate) fn expire(&self, number: u8, before_s: u64) -> Result<(), StoreError> {
        let mut shard = self.read(number)?;
        let mut is_changed = false;
        shard.tenants.retain(|_, encoded| {
            let Ok(mut file) = TenantFile::decode(encoded) else { return true };
            file.expire(before_s);
            let remaining = file.encode();
            is_changed |= remaining != *encoded || file.is_empty();
            *encoded = remaining;
            !file.is_empty()
        });
        shard.is_unsaved |= is_changed;
        self.save(&shard)
    }

    fn read(&self, number: u8) -> Result<Shard, StoreError> {
        let name = format!("tenants/{number:02x}");
        let contents = self.directory.read(&name)?;
        let mut shard = Shard { name, damaged: None, tenants: BTreeMap::new(), is_unsaved: false };
        let Some(contents) = contents else { return Ok(shard) };
        let mut reader = Reader(contents.strip_prefix(FORMAT).unwrap_or(&contents));
        while let Some(mut frame) = reader.frame() {
            let tenant = TenantLife::read(&mut frame);
            shard.tenants.extend(tenant.zip(frame.field().map(<[u8]>::to_vec)));
        }
        if !reader.is_empty() || shard.tenants.is_empty() {
            tracing::error!(
                file = shard.name,
                "a file of evidence is damaged; the earlier records of some tenants are gaps"
            );
            shard.damaged = Some(contents);
            // The rest may name a tenant that is erased.
            shard.is_unsaved = true;
        }
        Ok(shard)
    }

    fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        if !shard.is_unsaved {
            return Ok(());
        }
        if let Some(contents) = &shard.damaged {
            self.directory
                .0
                .copy_aside(&shard.name, contents)
                .map_err(self.directory.error_at(&shard.name))?;
        }
        if shard.tenants.is_empty() {
            return self.directory.remove(&shard.name).map(drop);
        }
        let mut contents = FORMAT.to_vec();
        for (tenant, encoded) in &shard.tenants {
            let mut body = Vec::new();
            tenant.write(&mut body);
            put_field(&mut body, encoded);
            put_frame(&mut contents, &body);
        }
        self.directory.replace(&shard.name, &contents)
    }
}

impl Shard {
    fn get(&self, tenant: &TenantLife) -> Option<TenantFile> {
        TenantFile::decode(self.tenants.get(tenant)?).ok()
    }
}

pub(crate) fn shard_of(id: &str) -> u8 {
    sha256(id.as_bytes())[0]
}

const FORMAT: &[u8] = b"graticule-evidence-tenants 1\n";
