//! The signers in a fleet document.

use std::collections::BTreeSet;

use crate::document::canonical::Canonical;
use crate::document::table_reader::{Key, Table, at_most, entries, key, keys, name};
use crate::document::toml_tree::Entry;
use crate::document::value_readers::{boolean, distinct, list, parsed};
use crate::policy::{Signer, TenantId};

/// Reads the table of signers, ordered by name.
pub(super) fn read(table: &Table<'_>) -> Vec<Signer> {
    let diagnostics = table.diagnostics();
    let written = table.or("signers", &[][..], entries);
    let written = at_most(diagnostics, written, SIGNERS_MAX, "signers");
    let mut keys = BTreeSet::new();
    let mut signer = |entry: &Entry| {
        let name = name(diagnostics, entry);
        let table = Table::open(diagnostics, &entry.node, KEYS)?;
        let key = table.required("key", parsed)?;
        let tenants = table.optional("tenants", list(TENANTS_MAX, parsed));
        let tenants = tenants.map(|tenants| distinct(diagnostics, tenants.value, TenantId::as_str));
        let retired = table.or("retired", false, boolean);
        if !keys.insert(key.value) {
            diagnostics.error(key.location, "another signer has the same key");
        }
        Some(Signer { name: name?, key: key.value, tenants, retired })
    };
    written.iter().filter_map(&mut signer).collect()
}

/// Returns the canonical form of a signer.
pub(super) fn canonical(signer: &Signer) -> Canonical {
    let tenant = |tenant: &TenantId| Canonical::default().text(tenant.as_str());
    let tenants = signer.tenants.as_ref().map(|tenants| Canonical::default().set(tenants.iter().map(tenant)));
    Canonical::default()
        .text(signer.name.as_str())
        .text(&signer.key.to_string())
        .maybe(tenants)
        .number(u64::from(signer.retired))
}

const KEYS: &[Key] = &[key("key", "\"ed25519:..\""), keys("tenants retired")];
const SIGNERS_MAX: usize = 1_000;
const TENANTS_MAX: usize = 10_000;
