//! `graticule webhooks`: shows how a node delivers events, and sends a test event.

use graticule_node_api::{WebhookStatus, WebhookTestQuery, client};

use super::client::{block_on, call_as};
use super::output::{print, print_json, table};
use super::{AdminOptions, Failure};

/// Show how a node delivers events, or send a test event.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct WebhooksOptions {
    #[command(subcommand)]
    command: Option<WebhooksCommand>,
    #[command(flatten)]
    admin: AdminOptions,
}

#[derive(Debug, clap::Subcommand)]
enum WebhooksCommand {
    /// Send a test event from the called node, and resume the delivery if it is accepted
    Test {
        /// Only to this destination
        destination: Option<String>,
        #[command(flatten)]
        admin: AdminOptions,
    },
}

pub(super) fn run(options: WebhooksOptions) -> Result<(), Failure> {
    match options.command {
        Some(WebhooksCommand::Test { destination, admin }) => test(&WebhookTestQuery { destination }, &admin),
        None => show(&options.admin),
    }
}

fn show(admin: &AdminOptions) -> Result<(), Failure> {
    let statuses = block_on(call_as(admin.at(), &client::webhooks()))??;
    if admin.json {
        return print_json(&statuses);
    }
    let row = |status: WebhookStatus| {
        let counts = [status.pending, status.delivered, status.delivered_by_others, status.abandoned];
        let error = status.error.unwrap_or_else(|| "-".to_owned());
        [status.destination].into_iter().chain(counts.map(|count| count.to_string())).chain([error]).collect()
    };
    let rows: Vec<Vec<_>> = statuses.into_iter().map(row).collect();
    print(table(&["DESTINATION", "PENDING", "DELIVERED", "BY OTHERS", "ABANDONED", "ERROR"], &rows));
    Ok(())
}

fn test(query: &WebhookTestQuery, admin: &AdminOptions) -> Result<(), Failure> {
    let tests = block_on(call_as(admin.at(), &client::test_webhooks(query)))??;
    if admin.json {
        return print_json(&tests);
    }
    for test in tests {
        print(format_args!("{} has accepted {}", test.destination, test.id));
    }
    Ok(())
}
