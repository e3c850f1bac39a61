//! `graticule domains`: shows the state of automatic certificates, and replaces one.

use std::time::Duration;

use graticule_node_api::{Domain, DomainQuery, Domains, RenewQuery, client};
use tokio::time::{sleep, timeout};

use super::client::{block_on, call_as};
use super::output::{print, print_error, print_json, table};
use super::{AdminOptions, Failure};

/// Show the hosts of tenants, their DNS records and the state of their certificates.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct DomainsOptions {
    /// Show only the hosts of this tenant
    tenant: Option<String>,
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    command: Option<DomainsCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum DomainsCommand {
    /// Replace the key and certificate of a host, and wait for the result
    Renew {
        /// The host, as in its tenant's match
        host: String,
        /// Revoke the current certificate once it is replaced
        #[arg(long)]
        revoke: bool,
        #[command(flatten)]
        admin: AdminOptions,
    },
}

pub(super) fn run(DomainsOptions { tenant, admin, command }: DomainsOptions) -> Result<(), Failure> {
    if let Some(DomainsCommand::Renew { host, revoke, admin }) = command {
        let domain = block_on(renew(&admin, RenewQuery { host, revoke }))??;
        if admin.json {
            return print_json(&domain);
        }
        print(states(&[domain]));
        return Ok(());
    }
    let domains = block_on(call_as(admin.at(), &client::domains(&DomainQuery { tenant })))??;
    if admin.json {
        return print_json(&domains);
    }
    print(states(&domains.domains));
    for Domain { host, error, .. } in &domains.domains {
        if let Some(error) = error {
            print(format!("{host}: {error}").replace(char::is_control, " "));
        }
    }
    print_records(&domains);
    Ok(())
}

async fn renew(admin: &AdminOptions, query: RenewQuery) -> Result<Domain, Failure> {
    let before = call_as(admin.at(), &client::renew_domain(&query)).await?;
    let failed =
        |cause: &str| Failure::Failed(format!("{}: {}", before.host, cause.replace(char::is_control, " ")));
    let call = client::domains(&DomainQuery { tenant: Some(before.tenant.clone()) });
    let waiting = async {
        loop {
            sleep(POLL_INTERVAL).await;
            let domains = call_as(admin.at(), &call).await?.domains;
            let domain = domains
                .into_iter()
                .find(|domain| domain.host == before.host)
                .ok_or_else(|| failed("it was removed"))?;
            match &domain.error {
                Some(error) if !domain.busy => return Err(failed(error)),
                None if !domain.busy && domain.serial != before.serial => {
                    if let Some(serial) = before.serial.as_ref().filter(|_| query.revoke) {
                        print_error(format_args!("revoked the previous certificate, {serial}"));
                    }
                    return Ok(domain);
                }
                _ => {}
            }
        }
    };
    let late = "no new certificate after 5 minutes; the fleet keeps trying, see `graticule domains`";
    timeout(RENEWAL_TIMEOUT, waiting).await.map_err(|_| failed(late))?
}

fn states(domains: &[Domain]) -> String {
    let row = |domain: &Domain| {
        vec![
            domain.host.clone(),
            domain.tenant.clone(),
            domain.state.clone(),
            Domain::shown_time(domain.expires),
            Domain::shown_time(domain.next_attempt.or(domain.renews)),
            domain.regions.join(" "),
        ]
    };
    table(
        &["HOST", "TENANT", "STATE", "EXPIRES UTC", "NEXT ORDER", "KEY IN"],
        &domains.iter().map(row).collect::<Vec<_>>(),
    )
}

fn print_records(Domains { addresses, caa, .. }: &Domains) {
    print("\nDNS records for each host:");
    if addresses.is_empty() {
        print("  A or AAAA with the public addresses of nodes; set `ingress.public` to see them here");
    }
    for address in addresses {
        print(format_args!("  {} {address}", if address.is_ipv4() { "A" } else { "AAAA" }));
    }
    for value in caa {
        print(format_args!("  CAA {value}    (optional)"));
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RENEWAL_TIMEOUT: Duration = Duration::from_mins(5);
