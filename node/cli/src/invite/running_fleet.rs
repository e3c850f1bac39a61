//! Asks a running fleet for its members, and publishes the region of a new one.

use std::collections::BTreeSet;

use graticule_cli_common::AccessOptions;
use graticule_node_api::{Node, client};
use graticule_node_consensus::history::DocumentPath;

use super::documents::{self, NewRegion, PLAN, document_path};
use super::secrets::{AUTHORITIES, OPERATOR_TOKEN, ROOT_KEY, Secrets};
use crate::client::call_as;
use crate::output::print_error;
use crate::publication::{self, Publication};
use crate::published::{Difference, PublishedDocuments};
use crate::{AdminOptions, Failure};

/// A fleet whose history has a leader.
pub(super) struct RunningFleet {
    admin: AdminOptions,
    pub(super) published: PublishedDocuments,
    pub(super) nodes: Vec<Node>,
}

impl RunningFleet {
    /// Calls the first of `addresses` that answers.
    pub(super) async fn find(addresses: Vec<String>, secrets: &Secrets) -> Result<Self, Failure> {
        // Without an address, the token would go to whichever fleet is the default.
        if addresses.is_empty() {
            let advice = "invite its first node with --domain and --email, or restore contexts.toml";
            return Err(Failure::with_cause("no node of the fleet is known", advice));
        }
        let access = AccessOptions {
            admin: addresses,
            context: None,
            token: Some(secrets.token(OPERATOR_TOKEN)?),
            admin_ca: Some(secrets.directory.join(AUTHORITIES)),
        };
        let admin = AdminOptions { access: access.into(), json: false };
        let mut published = PublishedDocuments::get_confirmed(admin.at()).await?;
        // An interrupted run may have begun to publish its region.
        if let Some(change) = published.rolling(&DocumentPath::fleet()).map(|rolling| rolling.change) {
            publication::follow(&admin, change, &published.history, false, &BTreeSet::new()).await?;
            published = PublishedDocuments::get_confirmed(admin.at()).await?;
        }
        let nodes = call_as(admin.at(), &client::nodes()).await?;
        Ok(Self { admin, published, nodes })
    }

    /// Publishes what the fleet lacks of the region, and waits until all live nodes would admit a node of it.
    pub(super) async fn add(&self, region: &NewRegion<'_>, secrets: &Secrets) -> Result<(), Failure> {
        let Self { admin, published, .. } = self;
        let path = DocumentPath::fleet();
        let old = published.text(&path).unwrap_or_default();
        let new = region.added_to(old)?;
        if new == old {
            return Ok(());
        }
        let mut differences = vec![Difference { path, text: Some(new) }];
        let path = document_path(PLAN)?;
        let old_plan = published.text(&path).unwrap_or_default();
        let plan = region.added_to_plan(old_plan);
        if plan != old_plan {
            differences.push(Difference { path, text: Some(plan) });
        }
        documents::check(published.load_with(&differences), &published.load()?.warnings)?;
        let note = format!("set up the region {}", region.name);
        print_error(format_args!("publishing fleet.toml to {note}"));
        let batches = vec![published.revisions(&secrets.signing_key(ROOT_KEY)?, &differences)?];
        let publication = Publication { note, now: false, force: false, batches };
        publication.publish(admin, &published.history, &BTreeSet::new()).await?;
        publication::until_in_use(admin.at(), PublishedDocuments::get_confirmed(admin.at()).await?).await
    }
}
