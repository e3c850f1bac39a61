//! `graticule purge`: removes responses of a tenant from the caches of all nodes.

use graticule_node_api::{NewPurge, UnconfirmedPurge, client};

use super::client::{block_on, call_as};
use super::confirmation::{Confirmation, print_unconfirmed};
use super::output::{print, print_error, print_json};
use super::{AdminOptions, Failure};

/// Remove responses of a tenant from the caches of all nodes.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("selection").required(true).multiple(true))]
pub(super) struct PurgeOptions {
    /// Id of the tenant
    tenant: String,
    /// Purge this absolute URL, which may end with *; can be repeated
    #[arg(long, group = "selection")]
    url: Vec<String>,
    /// Purge this absolute URL and all paths below it; can be repeated
    #[arg(long, group = "selection", value_name = "URL")]
    prefix: Vec<String>,
    /// Purge the responses with this Surrogate-Key or Cache-Tag, which may end with *; can be repeated
    #[arg(long, group = "selection")]
    tag: Vec<String>,
    /// Purge all responses of the tenant
    #[arg(long, group = "selection", conflicts_with_all = ["url", "prefix", "tag"])]
    all: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    admin: AdminOptions,
}

pub(super) fn run(
    PurgeOptions { tenant, url, prefix, tag, all, confirmation, admin }: PurgeOptions,
) -> Result<(), Failure> {
    let purge = NewPurge { tenant, urls: url, prefixes: prefix, tags: tag, all };
    let purged = block_on(call_as(admin.at(), &client::purge(&purge)))??;
    if admin.json {
        print_json(&purged)?;
    } else {
        let names: Vec<_> = purged.confirmed.iter().map(ToString::to_string).collect();
        print(match names.len() {
            0 => "purged on no node".to_owned(),
            1 => format!("purged on 1 node: {}", names[0]),
            count => format!("purged on {count} nodes: {}", names.join(", ")),
        });
    }
    for UnconfirmedPurge { node, error } in &purged.unconfirmed {
        print_unconfirmed(node, error);
    }
    for region in &purged.unknown_regions {
        print_error(format!("no node of region {region} is known; purge again when one is back"));
    }
    if purged.is_complete() {
        return confirmation.check_order(true, &purged.left_nodes);
    }
    print_error("some nodes may still serve the responses; the called node keeps trying those that it knows");
    // This is a failure without the option too.
    confirmation.check_order(false, &purged.left_nodes).and(Err(Failure::Found))
}
