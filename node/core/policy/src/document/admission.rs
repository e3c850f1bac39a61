//! Decides what a new version of a tenant's document may add: the files and servers that it names, the requests that it
//! claims, residency and values beyond those of its plan, and a plan that is closed.
//!
//! This applies when a version is published, and never when it is loaded. So a document stays valid when these limits
//! narrow, and later versions may keep what it has.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Located};

use super::fleet::FleetDocument;
use super::plans::Plans;
use super::resolve::Weakening;
use super::tenant::TenantDocument;
use super::tenant::values::OwnValue;
use crate::policy::{Digest, Life, Signer};

mod claims;
mod plan_claim;

/// The limits for the new documents of one signer.
#[derive(Debug, Clone, Copy)]
pub struct Admission<'a> {
    /// `None` for a root signer.
    pub signer: Option<&'a Signer>,
    pub fleet: &'a FleetDocument,
    pub plans: &'a Plans,
}

impl Admission<'_> {
    /// Returns an error for everything in `document` that exceeds the limits, unless one of the versions `in_force`
    /// has it too.
    pub fn errors(&self, document: &TenantDocument, in_force: &[Arc<TenantDocument>]) -> Vec<Diagnostic> {
        let held: Vec<_> = in_force.iter().map(|old| &**old).filter(|old| continues(document, old)).collect();
        let diagnostics = document.diagnostics();
        if let Some(signer) = self.signer {
            check_files(signer, document, &held, &diagnostics);
            check_servers(signer, document, &held, &diagnostics);
            claims::check(signer, self.plans, document, &held, &diagnostics);
        }
        self.check_residency(document, &held, &diagnostics);
        // An operator can still give a plan or a value to a tenant by hand.
        if document.is_managed || self.signer.is_some_and(|signer| signer.plans.is_some()) {
            check_closed(document, &held, &diagnostics);
            check_values(document, &held, &diagnostics);
        }
        diagnostics.into_diagnostics()
    }

    /// Returns the further errors if a token for certain tenants asks for the signature. Such a token may keep what the
    /// tenant has, and use plans and shared pools. All else needs a signer that states what it may name.
    pub fn errors_of_tenant_token(
        &self,
        document: &TenantDocument,
        in_force: &[Arc<TenantDocument>],
    ) -> Vec<Diagnostic> {
        let held: Vec<_> = in_force.iter().map(|old| &**old).collect();
        let diagnostics = document.diagnostics();
        let refuse = |location, what: &str| {
            let message = format!("a token that is limited to tenants cannot add {what}");
            let advice = "use what the tenant's plan has, or let an operator add it";
            diagnostics.error_with(location, message, advice);
        };
        if !self.signer.is_some_and(Signer::states_servers) {
            let plan = document.plan().and_then(|name| self.plans.by_name.get(name));
            let given = held.iter().copied().chain(plan.map(|plan| &*plan.specimen));
            let known: BTreeSet<_> =
                given.flat_map(servers_and_providers).map(|server| server.value).collect();
            for server in servers_and_providers(document).filter(|server| !known.contains(&server.value)) {
                refuse(server.location, &server.value);
            }
        }
        if !self.signer.is_some_and(Signer::is_limited) {
            let id = document.id();
            for file in new_files(document, &held).filter(|file| !Signer::is_file_of(id, &file.value)) {
                refuse(file.location, &format!("the file `{}`, which is not in `{id}/`", file.value));
            }
        }
        diagnostics.into_diagnostics()
    }

    fn check_residency(
        &self,
        document: &TenantDocument,
        held: &[&TenantDocument],
        diagnostics: &Diagnostics,
    ) {
        let plan = document.plan().and_then(|name| self.plans.by_name.get(name));
        let Some(plan) = plan.filter(|plan| plan.text.is_binding) else { return };
        // What a tenant had with another plan is new with this one.
        let held: Vec<_> = held.iter().copied().filter(|old| old.plan() == document.plan()).collect();
        if let Some(weakening) = Weakening::find(document, &plan.specimen, &held, self.fleet) {
            diagnostics.error_with(weakening.location, weakening.message, Weakening::HELP_IF_BINDING);
        }
    }
}

/// Returns whether `new` is a version of the tenant `old`, and not its successor. Earlier releases drop the name of the
/// life when they edit a document.
fn continues(new: &TenantDocument, old: &TenantDocument) -> bool {
    new.life.as_ref().is_none_or(|life| life == old.life.as_ref().unwrap_or(&Life::UNNAMED))
}

fn check_closed(document: &TenantDocument, held: &[&TenantDocument], diagnostics: &Diagnostics) {
    if let Some(plan) = &document.body.plan
        && let Some(location) = plan.closed
        && held.iter().all(|old| old.plan() != document.plan())
    {
        let message = format!("plan `{}` is closed: it keeps its tenants, and takes no others", plan.name);
        diagnostics.error_with(location, message, "choose another plan");
    }
}

fn check_values(document: &TenantDocument, held: &[&TenantDocument], diagnostics: &Diagnostics) {
    let kept: BTreeSet<_> = held.iter().flat_map(|old| &old.values).map(|value| value.digest).collect();
    let present: BTreeSet<_> = document.values.iter().map(|value| value.digest).collect();
    let excessive =
        || document.values.iter().filter(|value| value.excess.is_some() && !kept.contains(&value.digest));
    // A balance is no purchase, as long as it is not larger than the top-ups that it replaces.
    let is_replacement = |count: Digest| {
        held.iter().any(|old| {
            let replaced = old.values.iter().filter(|value| !present.contains(&value.digest));
            sum_of_top_ups(excessive(), count) <= sum_of_top_ups(replaced, count)
        })
    };
    for OwnValue { location, excess, help, top_up, .. } in excessive() {
        if let Some(message) = excess
            && !top_up.is_some_and(|(count, amount)| amount.0 > 0 && is_replacement(count))
        {
            diagnostics.error_with_optional_help(*location, message.clone(), help.map(str::to_owned));
        }
    }
}

fn sum_of_top_ups<'v>(values: impl Iterator<Item = &'v OwnValue>, count: Digest) -> u128 {
    let top_ups = values.filter_map(|value| value.top_up);
    top_ups.filter(|(raised, _)| *raised == count).map(|(_, amount)| amount.0).sum()
}

/// Reports the new servers of a signer for certain tenants that states neither backends nor networks. Any of them could
/// be that of another tenant.
fn check_servers(
    signer: &Signer,
    document: &TenantDocument,
    held: &[&TenantDocument],
    diagnostics: &Diagnostics,
) {
    if !signer.lacks_servers() {
        return;
    }
    let known: BTreeSet<_> = held.iter().flat_map(|old| old.servers()).map(|server| server.value).collect();
    for server in document.servers().filter(|server| !known.contains(&server.value)) {
        diagnostics.error_with(
            server.location,
            format!(
                "signer `{}` cannot add {}, because it has neither `backends` nor `backend_networks`",
                signer.name, server.value
            ),
            "let an operator give the signer one of them in fleet.toml",
        );
    }
}

/// Describes its backends, its issuers, and the providers of its models, which nodes call with the fleet's keys.
fn servers_and_providers(document: &TenantDocument) -> impl Iterator<Item = Located<String>> {
    let providers = document.models.iter().flat_map(|models| &models.providers);
    let providers =
        providers.map(|(name, at)| Located { value: format!("the provider `{name}`"), location: *at });
    document.backends_and_issuers().chain(providers)
}

/// Returns the files that the document newly names. Those of its plan are the choice of the plan's signer.
fn new_files<'d>(
    document: &'d TenantDocument,
    held: &'d [&'d TenantDocument],
) -> impl Iterator<Item = &'d Located<Box<str>>> {
    let own = |document: &'d TenantDocument| {
        document.named_files.iter().filter(|file| !file.location.is_inherited())
    };
    own(document).filter(move |file| !held.iter().copied().flat_map(own).any(|old| old.value == file.value))
}

/// Reports the new files that are not the tenant's own.
fn check_files(
    signer: &Signer,
    document: &TenantDocument,
    held: &[&TenantDocument],
    diagnostics: &Diagnostics,
) {
    let id = document.id();
    for file in new_files(document, held) {
        let path = &file.value;
        if !signer.may_name_file(id, path) {
            diagnostics.error_with(
                file.location,
                format!("signer `{}` cannot name `{path}`, which is not a file of tenant `{id}`", signer.name),
                format!("use a file in `{id}/`, or let an operator add this one to `files` of the signer in fleet.toml"),
            );
        }
    }
}

#[cfg(test)]
mod tests;
