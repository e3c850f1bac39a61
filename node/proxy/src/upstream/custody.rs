//! Prevents a tenant from using the secret files of an earlier tenant with the same id, or values that were read from them.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::{Life, Policy, TenantId};

/// Decides whose secret files may be read under the policies in force. Every reader of a tenant's files asks it.
#[derive(Debug, Default)]
pub(super) struct Custody {
    /// The life that each id has, unless that is its first.
    lives: BTreeMap<TenantId, Life>,
    /// The ids whose files may be those of an earlier tenant.
    withheld: BTreeSet<TenantId>,
    /// The ids that had another life when the files were last read.
    succeeded: BTreeSet<TenantId>,
}

impl Custody {
    /// Returns the custody under the next policies, of which the first is the newest.
    pub(super) fn follow(&self, policies: &[&Policy]) -> Self {
        let mut next = Self::default();
        for (at, policy) in policies.iter().enumerate() {
            let is_replaced = |id| policies[..at].iter().any(|newer| newer.tenant_by_id(id).is_some());
            for tenant in &policy.tenants {
                let before = self.lives.get(&tenant.id).unwrap_or(&Life::UNNAMED);
                let is_first =
                    tenant.life == Life::UNNAMED && *before == Life::UNNAMED && tenant.owns_files();
                if is_first || is_replaced(&tenant.id) {
                    continue;
                }
                if *before != tenant.life {
                    next.succeeded.insert(tenant.id.clone());
                }
                if !tenant.owns_files() {
                    next.withheld.insert(tenant.id.clone());
                }
                next.lives.insert(tenant.id.clone(), tenant.life.clone());
            }
        }
        next
    }

    pub(super) fn may_read(&self, tenant: &TenantId) -> bool {
        !self.withheld.contains(tenant)
    }

    /// Returns whether what was read before may stand in for a file that is unusable now.
    pub(super) fn may_keep(&self, tenant: &TenantId) -> bool {
        !self.succeeded.contains(tenant)
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::{loaded, tenant};
    use graticule_node_policy::document::{Lives, Publishing};

    use super::*;

    #[test]
    fn newest_policy_decides_and_values_are_kept_only_within_a_life() {
        let mut lives = Lives::default();
        let policy = |lives: &mut Lives, comment: &str| {
            let mut source = tenant("acme", "allow = ['any']");
            source.text.splice(..0, comment.bytes());
            let mut loaded = loaded(&[source]);
            lives.follow(&loaded.documents, Publishing::History, 1);
            lives.assign(&mut loaded.policy);
            loaded.policy
        };
        let first = policy(&mut lives, "");
        let withheld = policy(&mut lives, "# life: 2\n");
        lives.settle_files(|_, _| true);
        let confirmed = policy(&mut lives, "# life: 2\n");
        let id = &first.tenants[0].id;
        let rights = |custody: &Custody| [custody.may_read(id), custody.may_keep(id)];
        let custody = Custody::default().follow(&[&first]);
        assert_eq!(rights(&custody), [true, true]);
        assert_eq!(rights(&custody.follow(&[&confirmed, &first])), [true, false]);
        let custody = custody.follow(&[&withheld, &first]);
        assert_eq!(rights(&custody), [false, false]);
        assert_eq!(rights(&custody.follow(&[&confirmed, &withheld])), [true, true]);
    }
}
