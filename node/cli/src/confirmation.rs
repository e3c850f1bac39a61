//! Names the nodes that have not confirmed a change, and makes that a failure if it permits less, or with `--require-all`.

use std::collections::BTreeSet;

use graticule_gossip_core::NodeName;
use graticule_node_api::history::{Committed, UnconfirmedQuery};
use graticule_node_api::{Call, UnconfirmedNode, client};
use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_policy::policy::{Feed, FeedName, Policy};

use super::Failure;
use super::client::{Caller, block_on, call_as};
use super::output::{listed, print_error};

/// The option of all commands that change something on other nodes.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Confirmation {
    /// Fail unless all known nodes confirm the change, also those that are down, cut off or have left; it is not undone
    #[arg(long)]
    require_all: bool,
}

/// What decides whether a published change is in force.
#[derive(Debug, Default)]
pub(super) struct Enforcement {
    /// Whether a node without it may permit what the documents forbid.
    pub(super) permits_less: bool,
    /// The feeds whose lists the nodes need for it.
    pub(super) feeds: BTreeSet<FeedName>,
}

impl Confirmation {
    /// Prints the nodes that have not confirmed, and fails if all have to. `None` means that they are unknown.
    pub(super) fn report(
        self,
        unconfirmed: Option<&[UnconfirmedNode]>,
        left: &[NodeName],
    ) -> Result<(), Failure> {
        let have_all_confirmed = self.name(unconfirmed, left);
        self.check(have_all_confirmed)
    }

    /// Like [`report`](Self::report), for an entry of the history.
    pub(super) fn report_entry(self, committed: &Committed) -> Result<(), Failure> {
        warn_of_archive(committed.unconfirmed_archive.as_deref());
        self.report(committed.unconfirmed_nodes.as_deref(), &committed.left_nodes)
    }

    /// Prints the nodes that have not confirmed, and returns whether there are none. Those that have `left` in order
    /// count only with the option.
    pub(super) fn name(self, unconfirmed: Option<&[UnconfirmedNode]>, left: &[NodeName]) -> bool {
        let Some(unconfirmed) = unconfirmed else {
            print_error(
                "warning: the called node does not say which nodes have confirmed; it may need an upgrade",
            );
            return false;
        };
        let mut nodes = unconfirmed.to_vec();
        if self.require_all {
            nodes.extend(left.iter().cloned().map(UnconfirmedNode::left));
        }
        for UnconfirmedNode { node, error } in &nodes {
            print_unconfirmed(node, error);
        }
        nodes.is_empty()
    }

    /// Fails if all nodes have to confirm, and have not. The caller has named the others.
    pub(super) fn check(self, have_all_confirmed: bool) -> Result<(), Failure> {
        if have_all_confirmed || !self.require_all {
            return Ok(());
        }
        print_error(
            "not all nodes have confirmed (--require-all); any change is published nevertheless, and is not undone",
        );
        Err(Failure::Found)
    }

    /// Concludes an order that is not kept for nodes that have `left`, so these are named without the option too. The
    /// caller has named the others.
    pub(super) fn check_order(self, have_all_confirmed: bool, left: &[NodeName]) -> Result<(), Failure> {
        if !self.require_all && !left.is_empty() {
            print_error(format_args!("not asked after leaving in order: {}", listed(left)));
        }
        let are_none_missing = self.name(Some(&[]), left);
        self.check(have_all_confirmed && are_none_missing)
    }

    /// Like [`report`](Self::report), for all of the history that the called node has after a successful publication.
    pub(super) fn after(
        self,
        admin: Caller<'_>,
        published: Result<Enforcement, Failure>,
    ) -> Result<(), Failure> {
        let Enforcement { permits_less, feeds } = published?;
        let committed = block_on(ask_with_feeds(admin, None, &feeds))?;
        self.report_entry(&committed)?;
        if committed.lacks_feeds && committed.unconfirmed_nodes.is_some() {
            print_error(
                "the documents are published, but not in force at nodes that lack the list of a feed; correct the \
                 feed's URL, or roll back to the earlier documents; after a long download, repeat the command",
            );
            Err(Failure::Unenforced)
        } else if permits_less || committed.lacks_feeds {
            check_enforced(committed.unconfirmed_nodes.as_deref())
        } else {
            Ok(())
        }
    }
}

/// Returns the feeds that the documents at `paths` use, or declare otherwise than `before`. The feeds of other tenants do
/// not count, so that a broken one fails no unrelated change.
pub(super) fn feeds_of<'p>(
    paths: impl IntoIterator<Item = &'p DocumentPath>,
    before: &[Feed],
    after: &Policy,
) -> BTreeSet<FeedName> {
    let declared = after.fleet.feeds.iter().filter(|feed| !before.contains(feed));
    let mut feeds = BTreeSet::new();
    let mut tenants = Vec::new();
    for path in paths {
        match path.kind() {
            DocumentKind::Fleet => feeds.extend(declared.clone().map(|feed| feed.name.clone())),
            DocumentKind::Tenant(id) => {
                tenants.extend(after.tenant_by_id(&id).and_then(|at| after.tenant(at)));
            }
            DocumentKind::Plan(name) => {
                tenants.extend(after.tenants.iter().filter(|tenant| tenant.plan.as_ref() == Some(&name)));
            }
            DocumentKind::File => {}
        }
    }
    feeds.extend(tenants.into_iter().flat_map(|tenant| tenant.feeds()).cloned());
    feeds
}

/// Fails unless all nodes have confirmed a change that permits less. `None` means that they are unknown.
pub(super) fn check_enforced(unconfirmed: Option<&[UnconfirmedNode]>) -> Result<(), Failure> {
    if unconfirmed.is_some_and(<[_]>::is_empty) {
        return Ok(());
    }
    print_error(format_args!(
        "the documents are published, but {} may still permit what they forbid; remove the cause, or, if such a \
         node is down or cut off, stop it and run `graticule forget NODE`",
        unconfirmed.map_or_else(|| "some nodes".to_owned(), names)
    ));
    Err(Failure::Unenforced)
}

/// Returns whether all nodes confirm the history of the called node and the lists of `feeds`, and names the others.
pub(super) fn have_all_confirmed(admin: Caller<'_>, feeds: &BTreeSet<FeedName>) -> Result<bool, Failure> {
    let Committed { unconfirmed_nodes, left_nodes, .. } = block_on(ask_with_feeds(admin, None, feeds))?;
    Ok(Confirmation { require_all: true }.name(unconfirmed_nodes.as_deref(), &left_nodes))
}

/// Changes the history, and then asks the nodes about that entry.
pub(super) async fn commit(admin: Caller<'_>, call: Call<Committed>) -> Result<Committed, Failure> {
    let index = call_as(admin, &call.without_waiting()).await?.index;
    Ok(ask_nodes(admin, Some(index)).await)
}

/// Returns the nodes that do not confirm an entry. They are `None` if the called node does not tell, which undoes no
/// change.
pub(super) async fn ask_nodes(admin: Caller<'_>, index: Option<u64>) -> Committed {
    ask_with_feeds(admin, index, &BTreeSet::new()).await
}

/// Like [`ask_nodes`], and also returns the nodes that lack the list of one of `feeds`.
pub(super) async fn ask_with_feeds(
    admin: Caller<'_>,
    index: Option<u64>,
    feeds: &BTreeSet<FeedName>,
) -> Committed {
    let names: Vec<_> = feeds.iter().map(FeedName::as_str).collect();
    let query = UnconfirmedQuery { index, feeds: (!names.is_empty()).then(|| names.join(",")) };
    let asked = call_as(admin, &client::unconfirmed_nodes(&query)).await;
    asked.unwrap_or(Committed {
        index: index.unwrap_or_default(),
        unconfirmed_nodes: None,
        unconfirmed_archive: None,
        left_nodes: Vec::new(),
        lacks_feeds: !feeds.is_empty(),
    })
}

/// Prints why the archive has not confirmed a change, if it has not.
pub(super) fn warn_of_archive(unconfirmed: Option<&str>) {
    if let Some(reason) = unconfirmed {
        print_error(format_args!(
            "warning: the archive has not confirmed: {reason}; nodes keep trying, but a restore may lack this change"
        ));
    }
}

/// Prints why a node has not confirmed. The reason may come from that node.
pub(super) fn print_unconfirmed(node: &NodeName, error: &str) {
    print_error(format!("{node} has not confirmed: {error}").replace(char::is_control, " "));
}

/// Returns the names, separated by commas.
pub(super) fn names(nodes: &[UnconfirmedNode]) -> String {
    nodes.iter().map(|unconfirmed| unconfirmed.node.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_or_unknown_nodes_are_a_failure_only_with_the_option() {
        let nodes = [("ap-1", "dead"), ("eu-1", "slow"), ("us-1", "dead")]
            .map(|(node, error)| UnconfirmedNode { node: node.parse().unwrap(), error: error.to_owned() });
        let successes = |require_all| {
            [Some(&nodes[..0]), Some(&nodes[..]), None]
                .map(|nodes| Confirmation { require_all }.report(nodes, &[]).is_ok())
        };
        assert_eq!([successes(false), successes(true)], [[true; 3], [true, false, false]]);
    }

    #[test]
    fn restriction_is_enforced_only_if_all_nodes_are_known_to_have_it() {
        let dead = [UnconfirmedNode { node: "us-1".parse().unwrap(), error: "dead".to_owned() }];
        let results = [Some(&dead[..0]), Some(&dead[..]), None].map(check_enforced);
        assert!(matches!(results, [Ok(()), Err(Failure::Unenforced), Err(Failure::Unenforced)]));
    }

    #[test]
    fn node_that_has_left_is_a_failure_only_with_the_option() {
        let left = ["us-1".parse().unwrap()];
        for require_all in [false, true] {
            let confirmation = Confirmation { require_all };
            assert_eq!(confirmation.report(Some(&[]), &left).is_err(), require_all);
            assert_eq!(confirmation.check_order(true, &left).is_err(), require_all);
        }
    }
}
