//! `graticule tenant disconnect`: ends the requests in flight and open connections of a tenant at all nodes.

use graticule_node_api::{DisconnectQuery, UnconfirmedDisconnect, client};
use graticule_node_policy::policy::TenantId;

use crate::client::{block_on, call_as};
use crate::confirmation::{Confirmation, print_unconfirmed};
use crate::output::{print, print_error, print_json};
use crate::{AdminOptions, Failure};

#[derive(Debug, clap::Args)]
pub(crate) struct DisconnectOptions {
    /// The tenant
    id: TenantId,
    /// End only those of this consumer
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    admin: AdminOptions,
}

pub(super) fn run(
    DisconnectOptions { id, consumer, confirmation, admin }: &DisconnectOptions,
) -> Result<(), Failure> {
    let query = DisconnectQuery { tenant: id.to_string(), consumer: consumer.clone() };
    let disconnected = block_on(call_as(admin.at(), &client::disconnect(&query)))??;
    if admin.json {
        print_json(&disconnected)?;
    } else if !disconnected.confirmed.is_empty() {
        let names: Vec<_> = disconnected.confirmed.iter().map(ToString::to_string).collect();
        let noun = if disconnected.ended == 1 { "connection" } else { "connections" };
        print(format!("ended {} {noun}; confirmed by {}", disconnected.ended, names.join(", ")));
    }
    for UnconfirmedDisconnect { node, error } in &disconnected.unconfirmed {
        print_unconfirmed(node, error);
    }
    if disconnected.is_complete() {
        return confirmation.check_order(true, &disconnected.left_nodes);
    }
    print_error(
        "these nodes may still have connections of the tenant; run the command again when they are back",
    );
    // This is a failure without the option too.
    confirmation.check_order(false, &disconnected.left_nodes).and(Err(Failure::Found))
}
