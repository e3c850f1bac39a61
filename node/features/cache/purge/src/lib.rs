//! Purges a tenant's stored responses at all nodes of its regions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use graticule_gossip_core::{Member, MemberState, NodeName, RegionName, View};
use graticule_node_api::{NewPurge, Problem, Purged, UnconfirmedPurge};
use graticule_node_cache_core::{InvalidItem, MissedPurge, Purge, Selection};
use graticule_node_control::peer_calls::{Audience, CallRouter, Deadline, Pace, Peers};
use graticule_node_control::problems::{ProblemKind, panicked, tenant_index};
use graticule_node_control::service::supervise;
use graticule_node_control::tokens::AdminTokens;
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_policy::policy::{Cache, Gate, HostPattern, Tenant, TenantId};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use rand::RngExt;

mod answers;
mod calls;
mod catch_up;
mod delivery;
mod missed;
mod order;
mod retries;

use missed::MissedPurgeStore;
use order::Order;
use retries::PurgeRetries;

/// Sends purges to other nodes, and keeps those that are not confirmed.
#[derive(Debug)]
pub struct Purger {
    shared: Arc<NodeState>,
    world: World,
    peers: Peers,
    retries: PurgeRetries,
    missed_purges: MissedPurgeStore,
}

impl Purger {
    /// Reads the missed purges in the directory `data`. `has_kept_data` says whether the node has run with it before.
    pub fn open(
        shared: Arc<NodeState>,
        world: World,
        peers: Peers,
        data: &DataDirectory,
        has_kept_data: bool,
    ) -> Arc<Self> {
        let missed_purges = MissedPurgeStore::open(&world, data, has_kept_data);
        let purger = Arc::new(Self { shared, world, peers, retries: PurgeRetries::default(), missed_purges });
        data.store(StoreKind::Purges).on_erasure(&purger, |purger, _, round| async move {
            let own = Arc::clone(&purger);
            let forgetting = round.run(move || {
                own.forget_erased();
                Ok(())
            });
            forgetting.await?;
            purger.missed_purges.save().await
        });
        purger
    }

    pub fn add_calls(self: &Arc<Self>, router: &mut CallRouter) {
        answers::add_calls(router, self);
    }

    /// Starts the services that complete the purges which other nodes, or this one, have not confirmed.
    pub fn start(self: &Arc<Self>) -> [Task; 3] {
        let purger = Arc::clone(self);
        [
            supervise("purge retries", Arc::clone(self), async |purger| retries::retry(purger).await),
            supervise("purge delivery", Arc::clone(self), async |purger| delivery::run(purger).await),
            // After a restart, the questions of the interrupted run would never be settled.
            task::spawn("purge catch-up", async move { catch_up::run(&purger).await }),
        ]
    }

    /// Drops the purges of erased tenants from memory.
    fn forget_erased(&self) {
        let erased = self.shared.erased_lives();
        let is_erased = |tenant: &TenantId| erased.covers_id(tenant.as_str());
        self.retries.forget(is_erased);
        self.missed_purges.table().remove(|record| record.tenant.as_ref().is_some_and(is_erased));
    }
}

/// Purges at all nodes, if `token` is one of `tokens` that may.
pub fn purge_fleet<'a>(
    purger: &'a Purger,
    tokens: &'a AdminTokens,
    request: &'a NewPurge,
    token: Option<&'a str>,
) -> BoxFuture<'a, Result<Purged, Problem>> {
    Box::pin(async move {
        let id = request.tenant.parse::<TenantId>().map_err(|error| invalid(&error.to_string()))?;
        tokens.check_purge(token, &id)?;
        if *purger.shared.readiness.joining.borrow() {
            let detail = "this node does not know all others yet; try again, or call another node";
            return Err(ProblemKind::Joining.with(detail));
        }
        let snapshot = purger.shared.snapshot();
        let tenant =
            snapshot.policy.tenant(tenant_index(&snapshot, &request.tenant)?).ok_or_else(panicked)?;
        let gate = tenant.gate.as_deref();
        let order =
            Order { tenant: id.clone(), purge: purge(request, tenant)?, token: token.map(str::to_owned) };
        let caches = gate.into_iter().flat_map(Gate::all_routes).filter_map(|route| route.cache.as_ref());
        // A node that cannot be reached may have an earlier document, with a longer `ttl_max`.
        let expires = purger.world.clock.now()
            + caches.map(|cache| cache.table.ttl_max).fold(Cache::DEFAULT_TTL_MAX, Ord::max);

        let regions = tenant.permitted_regions();
        let mut outcome = Purged::default();
        if regions.contains(snapshot.here.region) {
            order.apply(purger);
            outcome.confirmed.push(purger.peers.node.clone());
        }
        let fleet = &snapshot.policy.fleet;
        let digest = snapshot.policy.digest.to_string();
        let may_store = |member: &Member| {
            let announcement = &member.announcement;
            let is_permitted =
                fleet.region_by_name(&announcement.region).is_some_and(|region| regions.contains(region));
            let has_other_documents = member.alive && announcement.policy_digest != digest;
            announcement.node != purger.peers.node
                && member.state() != MemberState::Left
                && (member.alive || !fleet.revoked.contains(&announcement.node))
                && (is_permitted || has_other_documents)
        };
        let view = Arc::clone(&purger.peers.view.borrow());
        let serving = tenant.served_in().iter().filter_map(|region| Some(fleet.region(region)?.name.clone()));
        let is_known = |region: &RegionName| {
            *region == purger.peers.region
                || view.members.values().any(|member| member.announcement.region == *region)
        };
        outcome.unknown_regions = serving.filter(|region| !is_known(region)).collect();
        let departed = purger.peers.departed().into_iter();
        let peers: BTreeMap<_, _> = view.members.iter().filter(|(_, member)| may_store(member)).collect();
        let audience = Audience::Nodes(peers.keys().copied().cloned().collect());
        let send = |node: NodeName| {
            let order = &order;
            async move { order.send(purger, &node).await }
        };
        let answers = purger.peers.ask_all(audience, Pace::AllAtOnce, Deadline::PerCall, send).await;
        outcome.confirmed.extend(answers.replies.into_iter().map(|(node, ())| node));
        let mut absent = BTreeSet::new();
        for (peer, failure) in &answers.missing {
            let mut error = failure.to_string();
            if !peers[peer].alive {
                error = format!("{error}; if it is gone for good, run `graticule forget {peer}`");
            }
            if order::is_token_rejected(failure) {
                purger.retries.add(peer, order.clone(), expires);
            } else {
                absent.insert(peer.clone());
            }
            outcome.unconfirmed.push(UnconfirmedPurge { node: peer.clone(), error });
        }
        if !absent.is_empty() {
            let record = MissedPurge {
                id: purger.world.random.generator().random(),
                tenant: Some(id.clone()),
                purge: order.purge.to_string().into(),
                nodes: absent,
                expires,
            };
            missed::keep(purger, record, &witnesses(purger, &view, &outcome)).await;
        }
        outcome.confirmed.sort();
        let is_permitted =
            |region| fleet.region_by_name(&region).is_some_and(|region| regions.contains(region));
        outcome.left_nodes =
            departed.filter_map(|left| is_permitted(left.region).then_some(left.node)).collect();
        tracing::info!(tenant = %id, confirmed = outcome.confirmed.len(), unconfirmed = outcome.unconfirmed.len(), "purged the cache");
        Ok(outcome)
    })
}

fn purge(request: &NewPurge, tenant: &Tenant) -> Result<Purge, Problem> {
    match (request.all, request.urls.len() + request.prefixes.len() + request.tags.len()) {
        (true, 0) => Ok(Purge::All),
        (false, 1..=ITEMS_MAX) => Ok(selection(request, tenant)?.purge()),
        _ => {
            Err(invalid(&format!("expected either `all`, or 1 to {ITEMS_MAX} `urls`, `prefixes` and `tags`")))
        }
    }
}

/// Returns the peers that keep a purge for the absent nodes too: those that have confirmed it, or have a tunnel.
fn witnesses(purger: &Purger, view: &View, outcome: &Purged) -> Vec<NodeName> {
    let tunnels = Arc::clone(&purger.peers.tunnels.borrow());
    let connected = tunnels.iter().filter(|tunnel| tunnel.reason.is_none()).map(|tunnel| &tunnel.node);
    let mut nodes: BTreeSet<_> = connected.chain(&outcome.confirmed).collect();
    nodes.remove(&purger.peers.node);
    for unconfirmed in &outcome.unconfirmed {
        nodes.remove(&unconfirmed.node);
    }
    nodes.into_iter().filter(|node| view.member(node).is_some_and(|member| member.alive)).cloned().collect()
}

fn selection(request: &NewPurge, tenant: &Tenant) -> Result<Selection, Problem> {
    let refusal = |item: &str, fault: InvalidItem| invalid(&format!("`{}` {fault}", item.escape_debug()));
    let mut selection = Selection::default();
    for url in &request.urls {
        let host = selection.add_url(tenant.gate.as_deref(), url).map_err(|fault| refusal(url, fault))?;
        check_host(tenant, &host)?;
    }
    for prefix in &request.prefixes {
        check_host(tenant, &selection.add_prefix(prefix).map_err(|fault| refusal(prefix, fault))?)?;
    }
    for tag in &request.tags {
        selection.add_tag(tag).map_err(|fault| refusal(tag, fault))?;
    }
    Ok(selection)
}

/// Refuses a mistyped host, for which a purge would succeed without any effect.
fn check_host(tenant: &Tenant, host: &str) -> Result<(), Problem> {
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_claimed = tenant.claims.iter().any(|claim| match &claim.host {
        None => true,
        Some(HostPattern::Wildcard(parent)) => {
            name.strip_suffix(parent.as_str()).is_some_and(|labels| labels.ends_with('.'))
        }
        Some(HostPattern::Exact(exact)) => *exact == name,
    });
    if is_claimed {
        Ok(())
    } else {
        Err(invalid(&format!("`{host}` is not a host of the tenant `{}`", tenant.id)))
    }
}

/// Returns the error for a purge that cannot be read.
pub fn invalid(detail: &str) -> Problem {
    ProblemKind::BadPurge.with(detail)
}

/// Their hashes must fit into one call between nodes.
const ITEMS_MAX: usize = 100;
