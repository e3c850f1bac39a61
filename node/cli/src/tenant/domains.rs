//! `graticule tenant domain`.

use clap::Subcommand;
use graticule_node_api::tenants::{DomainResource, Removal, Rollout, TenantCall, TenantRoute};
use graticule_node_api::{Domain, DomainRecord, Domains};
use graticule_node_policy::policy::TenantId;
use serde::de::DeserializeOwned;

use super::change::{ChangeOptions, Changed, get};
use crate::output::{print, print_json, table};
use crate::{AdminOptions, Failure};

#[derive(Debug, Subcommand)]
pub(crate) enum DomainCommand {
    /// List the domains of a tenant, with the DNS records that its customer sets
    List {
        /// The tenant
        id: TenantId,
        #[command(flatten)]
        admin: AdminOptions,
    },
    /// Add a domain, and show the DNS records to set
    Add {
        #[command(flatten)]
        domain: TenantDomain,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Look up the records of a domain now; exits with 1 unless it is active
    Check {
        #[command(flatten)]
        domain: TenantDomain,
        #[command(flatten)]
        admin: AdminOptions,
    },
    /// Remove a domain, also from `match`
    Remove {
        #[command(flatten)]
        domain: TenantDomain,
        #[command(flatten)]
        change: ChangeOptions,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct TenantDomain {
    /// The tenant
    id: TenantId,
    /// The domain, such as www.shop.example
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    host: String,
}

impl TenantDomain {
    fn call<T: DeserializeOwned>(&self, route: TenantRoute) -> TenantCall<T> {
        TenantCall::new(route, &[self.id.as_str(), &self.host])
    }
}

impl Changed for DomainResource {
    fn rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref()
    }
}

pub(super) fn run(command: &DomainCommand) -> Result<(), Failure> {
    match command {
        DomainCommand::List { id, admin } => {
            let all: Domains = get(admin, &TenantCall::new(TenantRoute::ListDomains, &[id.as_str()]))?;
            if admin.json {
                return print_json(&all.domains);
            }
            show(&all.domains);
            Ok(())
        }
        DomainCommand::Add { domain, change } => {
            let added: DomainResource = change.request(domain.call(TenantRoute::PutDomain))?;
            let reported = change.report(&domain.id, &added);
            if !change.admin.json {
                show(&[added.domain]);
            }
            reported
        }
        DomainCommand::Check { domain, admin } => {
            let checked: DomainResource = get(admin, &domain.call(TenantRoute::CheckDomain))?;
            if admin.json {
                print_json(&checked)?;
            } else {
                show(std::slice::from_ref(&checked.domain));
            }
            if checked.domain.status.as_deref() == Some("active") { Ok(()) } else { Err(Failure::Found) }
        }
        DomainCommand::Remove { domain, change } => {
            let removal: Removal = change.request(domain.call(TenantRoute::DeleteDomain))?;
            if removal.existed {
                return change.report(&domain.id, &removal);
            }
            change.name_unconfirmed(&removal.rollout);
            let TenantDomain { id, host } = domain;
            Err(Failure::Failed(format!(
                "`{id}` has no domain `{host}`; see `graticule tenant domain list {id}`"
            )))
        }
    }
}

fn show(domains: &[Domain]) {
    let row = |domain: &Domain| {
        let [status, proof] = [&domain.status, &domain.proof].map(|text| text.as_deref().unwrap_or("-"));
        [&domain.host, status, proof, &domain.state].map(str::to_owned).to_vec()
    };
    print(table(&["HOST", "STATE", "PROOF", "CERTIFICATE"], &domains.iter().map(row).collect::<Vec<_>>()));
    let records: Vec<_> =
        domains.iter().flat_map(|domain| domain.records.iter().flatten()).map(record_row).collect();
    if !records.is_empty() {
        print(format_args!("\n{}", table(&["NAME", "TYPE", "VALUE", "FOR", "STATE"], &records)));
    }
    if domains
        .iter()
        .flat_map(|domain| domain.records.iter().flatten())
        .any(|record| record.r#type == "ALIAS")
    {
        print("Set either the ALIAS or the A and AAAA records.");
    }
    for domain in domains {
        let errors = domain.errors.iter().flatten().map(|error| format!("{} ({})", error.detail, error.code));
        for line in errors.chain(domain.error.clone()) {
            print(format!("{}: {line}", domain.host).replace(char::is_control, " "));
        }
    }
}

fn record_row(record: &DomainRecord) -> Vec<String> {
    let state = match record.set {
        Some(true) => "set",
        Some(false) if record.required => "missing",
        Some(false) => "optional",
        None => "unknown",
    };
    [&record.name, &record.r#type, &record.value, &record.purpose, state].map(str::to_owned).to_vec()
}
