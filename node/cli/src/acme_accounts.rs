//! `graticule domains accounts`: lists the accounts at CAs, and replaces them.

use graticule_node_api::{AcmeAccount, AcmeAccountQuery, AcmeAccounts, Domain, client};

use super::client::{block_on, call_as};
use super::output::{print, print_error, print_json, table};
use super::{AdminOptions, Failure};

/// Show the account of each region at each CA
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct AccountsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    command: Option<AccountsCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum AccountsCommand {
    /// Replace accounts with new ones, which have new keys and URLs
    Renew {
        /// Only the accounts of this region
        #[arg(long)]
        region: Option<String>,
        /// Only the accounts at the CA with this directory
        #[arg(long, value_name = "URL")]
        directory: Option<String>,
        #[command(flatten)]
        admin: AdminOptions,
    },
}

pub(super) fn run(AccountsOptions { admin, command }: AccountsOptions) -> Result<(), Failure> {
    let Some(AccountsCommand::Renew { region, directory, admin }) = command else {
        return show(&admin, &block_on(call_as(admin.at(), &client::acme_accounts()))??);
    };
    let call = client::renew_acme_accounts(&AcmeAccountQuery { region, directory });
    let accounts = block_on(call_as(admin.at(), &call))??;
    print_error(
        "CAA records with `accounturi` must now name the new accounts; `graticule domains` prints them",
    );
    show(&admin, &accounts)
}

fn show(admin: &AdminOptions, all: &AcmeAccounts) -> Result<(), Failure> {
    if admin.json {
        return print_json(all);
    }
    let plain = |text: &str| text.replace(char::is_control, " ");
    let row = |account: &AcmeAccount| {
        let created = Domain::shown_time(account.created);
        let url = account.url.as_deref().unwrap_or("-");
        [&account.region, &account.directory, &account.state, &created, url].map(plain).to_vec()
    };
    print(table(
        &["REGION", "CA", "STATE", "CREATED UTC", "ACCOUNT"],
        &all.accounts.iter().map(row).collect::<Vec<_>>(),
    ));
    for AcmeAccount { region, error, .. } in &all.accounts {
        if let Some(error) = error {
            print(plain(&format!("{region}: {error}")));
        }
    }
    for warning in &all.warnings {
        print(plain(&format!("warning: {warning}")));
    }
    Ok(())
}
