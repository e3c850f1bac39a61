//! The applications of the portal: what a person who is signed in may see of them, and may do to them.
//!
//! What an application may call is in its tenant's document. What people have written about it is in the store of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_control::key_uses;
use graticule_node_control::peer_calls::CallRouter;
use graticule_node_control::service::supervise;
use graticule_node_policy::policy::{Consumer, Life, OpenApi, Tenant, TenantId};
use graticule_node_portal_core::applications::{Command, Listing};
use graticule_node_portal_core::form::Submission;
use graticule_node_portal_core::names::{Names, team_hash};
use graticule_node_runtime::task::Task;

use crate::backend::{EditPublisher, PortalEdit};

mod archive;
mod copies;
mod error;
mod history;
mod overview;
mod placement;
mod plan;
pub(crate) mod sign_ins;
mod store;

pub(crate) use error::Error;
pub(crate) use history::History;
use overview::Overview;
use plan::{Correction, Plan};
pub use store::NameStore;
use store::Owner;

/// Where the two parts of applications are read and changed.
#[derive(Debug)]
pub struct Applications {
    pub names: Arc<NameStore>,
    pub publisher: Arc<dyn EditPublisher>,
}

/// The person of a session.
#[derive(Clone)]
pub(crate) struct Actor {
    pub(crate) tenant: TenantId,
    pub(crate) life: Life,
    pub(crate) subject: String,
    pub(crate) name: String,
    pub(crate) is_admin: bool,
    pub(crate) teams: Vec<String>,
    /// The ids of its applications outside those teams.
    pub(crate) applications: Vec<String>,
    /// The secret with which the names of this tenant's teams are hashed.
    pub(crate) team_key: [u8; 32],
}

/// The result of a command.
pub(crate) struct Applied {
    /// The id of its application.
    pub(crate) application: String,
    pub(crate) key: Option<IssuedKey>,
    /// Whether it has granted all its scopes.
    pub(crate) is_granted: bool,
    /// The nodes that may not have the change yet.
    pub(crate) unconfirmed_nodes: Vec<String>,
}

/// A new API key. No node keeps its secret.
pub(crate) struct IssuedKey {
    pub(crate) secret: String,
}

impl Applications {
    pub(crate) fn add_calls(&self, router: &mut CallRouter) {
        copies::add_calls(router, &self.names);
    }

    pub(crate) fn start(&self) -> Task {
        supervise("portal names", Arc::clone(&self.names), copies::keep)
    }
}

/// Returns whether the actor is an admin, or in a team that has an application with the scope `preview`. It asks no other
/// node, and so knows only the applications that were created with the present secret of the portal.
pub(crate) fn sees_drafts(tenant: &Tenant, actor: &Actor) -> bool {
    actor.sees_drafts(tenant, &Names::default())
}

/// Returns the id of the application and the scope of each request that waits for an admin.
pub(crate) fn open_requests(tenant: &Tenant) -> impl Iterator<Item = (&str, &str)> {
    let consumers = tenant.gate.iter().flat_map(|gate| gate.consumers.all());
    consumers.flat_map(|consumer| consumer.open_requests().map(|scope| (consumer.name.as_str(), scope)))
}

/// Returns the applications of the actor's teams, or all for an admin.
pub(crate) async fn list(state: &Applications, actor: &Actor) -> Result<Listing, Error> {
    describe(state, actor, None).await
}

/// Like [`list`], with only one application.
pub(crate) async fn get(state: &Applications, actor: &Actor, id: &str) -> Result<Listing, Error> {
    let listing = describe(state, actor, Some(id.to_owned())).await?;
    if listing.applications.is_empty() { Err(Error::NotFound) } else { Ok(listing) }
}

/// Returns the names of the applications that [`history`] has, by their ids.
pub(crate) async fn names(state: &Applications, actor: &Actor) -> Result<BTreeMap<String, String>, Error> {
    Ok(history(state, actor).await?.names)
}

/// Returns the applications that [`list`] has, and the deleted ones of the same teams.
pub(crate) async fn history(state: &Applications, actor: &Actor) -> Result<History, Error> {
    let (overview, _) = overview(state, actor).await?;
    state.names.background.run(move || History::of(&overview)).await.map_err(|_| Error::internal())
}

/// Returns the actor's teams that have applications, each with the ids of those that the actor has created.
pub(crate) async fn holdings(
    state: &Applications,
    actor: &Actor,
) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let (overview, _) = overview(state, actor).await?;
    state.names.background.run(move || overview.holdings()).await.map_err(|_| Error::internal())
}

/// Carries out a command, and waits until the live nodes have confirmed it. All copies of a `submission` have the
/// result of the first.
pub(crate) async fn apply(
    state: &Applications,
    actor: &Actor,
    command: Command,
    submission: Submission,
) -> Result<Applied, Error> {
    let mut correction = None;
    for _ in 0..ATTEMPTS_MAX {
        match attempt(state, actor, command.clone(), submission, correction).await {
            Err(Error::OtherLineage(lineage)) => correction = Some(Correction(lineage)),
            result => return result,
        }
    }
    Err(Error::unsaved())
}

/// Names are saved first, so that no application lacks one. A decision is saved once the history has accepted it, so that
/// of two concurrent ones only the effective one is recorded, and so that a full disk cannot delay a withdrawal.
async fn attempt(
    state: &Applications,
    actor: &Actor,
    command: Command,
    submission: Submission,
    correction: Option<Correction>,
) -> Result<Applied, Error> {
    let is_managed = actor.current_tenant(state)?.is_managed;
    let publisher = &state.publisher;
    if !is_managed || !publisher.has_history() {
        return Err(Error::ReadOnly);
    }
    if !publisher.can_sign() {
        return Err(Error::CannotSign);
    }
    // A creation needs all lineages. The keepers are asked last, so that a handover in between hides none.
    let is_creation = matches!(command, Command::Create { .. });
    let left_behind =
        if is_creation { Box::pin(copies::left_behind(&state.names, &actor.owner())).await } else { None };
    let (mut overview, _) = overview(state, actor).await?;
    let planning = state.names.background.run(move || {
        overview.names.merge(left_behind.unwrap_or_default());
        Plan::of(&overview, command, submission, correction)
    });
    let Plan { edit, names, decisions, key, is_granted } =
        planning.await.map_err(|_| Error::internal())??;
    let edit = Arc::new(PortalEdit {
        tenant: actor.tenant.clone(),
        life: actor.life.clone(),
        edit,
        idempotency_key: submission.id,
    });
    let owner = actor.owner();

    let mut unconfirmed = BTreeSet::new();
    if let Some(names) = names
        && publisher.check(&edit).await.map_err(|error| Error::of_edit(error, &actor.tenant))?
    {
        unconfirmed.extend(copies::save(&state.names, &owner, names).await.ok_or_else(Error::unsaved)?);
    }
    let change = publisher.publish(&edit).await.map_err(|error| Error::of_edit(error, &actor.tenant))?;
    let is_repeated = change.is_repeated;
    if !is_repeated && let Some(decisions) = decisions {
        unconfirmed.extend(
            copies::save(&state.names, &owner, decisions)
                .await
                .unwrap_or_else(|| vec![state.names.peers.node.to_string()]),
        );
    }
    let confirmed = publisher.confirm(&actor.tenant, change).await;
    unconfirmed.extend(confirmed.map_err(|error| Error::of_edit(error, &actor.tenant))?);
    let mut application = edit.edit.application.clone();
    if is_repeated && is_creation {
        application = plan::created_by(&*actor.current_tenant(state)?, submission).unwrap_or(application);
    }
    Ok(Applied { application, key, is_granted, unconfirmed_nodes: unconfirmed.into_iter().collect() })
}

async fn describe(state: &Applications, actor: &Actor, only: Option<String>) -> Result<Listing, Error> {
    let (found, (hours, silent)) =
        tokio::join!(overview(state, actor), key_uses::collect(&state.names.peers, &actor.tenant, None));
    let (overview, mut missing) = found?;
    missing.extend(silent.iter().map(ToString::to_string));
    let is_read_only = !overview.tenant.is_managed || !state.publisher.has_history();
    let listing = state.names.background.run(move || Listing {
        applications: overview.applications(only.as_deref(), &hours),
        offered: overview.offered_scopes(),
        is_read_only,
        is_automatic: overview.is_automatic(),
        missing_nodes: missing.into_iter().collect(),
    });
    listing.await.map_err(|_| Error::internal())
}

/// Also returns the nodes whose names are missing.
async fn overview(state: &Applications, actor: &Actor) -> Result<(Overview, BTreeSet<String>), Error> {
    let tenant = actor.current_tenant(state)?;
    // Only the portal names applications, and it cannot change a tenant without a history.
    let (names, missing) = if state.publisher.has_history() {
        copies::collect(&state.names, &actor.owner()).await.ok_or_else(Error::internal)?
    } else {
        (Names::default(), BTreeSet::new())
    };
    Ok((Overview { actor: actor.clone(), tenant, names, now_ms: now_ms(&state.names) }, missing))
}

impl Actor {
    /// Returns its tenant, if that still has the same life, and a portal in this node's region.
    fn current_tenant(&self, state: &Applications) -> Result<Arc<Tenant>, Error> {
        let snapshot = state.names.shared.snapshot();
        let tenant = self.owner().find(&snapshot.policy);
        tenant
            .filter(|tenant| tenant.portal_regions().contains(snapshot.here.region))
            .cloned()
            .ok_or(Error::TenantGone)
    }

    fn owner(&self) -> Owner {
        Owner { tenant: self.tenant.clone(), life: self.life.clone() }
    }

    fn applications<'t>(
        &self,
        tenant: &'t Tenant,
        names: &Names,
    ) -> impl Iterator<Item = &'t Consumer> + use<'t> {
        let teams = self.team_hashes(names);
        let own = self.applications.clone();
        tenant.gate.iter().flat_map(|gate| gate.consumers.all()).filter(move |consumer| {
            let team = consumer.application.as_ref().map(|application| &*application.team);
            let is_own = own.iter().any(|id| id == consumer.name.as_str());
            team.is_some_and(|team| is_own || teams.as_ref().is_none_or(|teams| teams.contains(team)))
        })
    }

    fn sees_drafts(&self, tenant: &Tenant, names: &Names) -> bool {
        let mut scopes = self.applications(tenant, names).flat_map(|consumer| &consumer.scopes);
        self.is_admin || scopes.any(|scope| &**scope == OpenApi::PREVIEW_SCOPE)
    }

    /// Returns the hashes that stand for its teams in the document; `None` if it acts for all teams.
    fn team_hashes(&self, names: &Names) -> Option<BTreeSet<String>> {
        let current = self.teams.iter().map(|team| team_hash(&self.team_key, team));
        let earlier = self.teams.iter().flat_map(|team| names.hashes_of(team)).map(str::to_owned);
        (!self.is_admin).then(|| current.chain(earlier).collect())
    }
}

fn now_ms(store: &NameStore) -> u64 {
    store.shared.time.since_1970(&*store.world.clock).as_millis() as u64
}

/// How often a creation is planned while concurrent changes take or vacate lineages.
const ATTEMPTS_MAX: usize = 8;

#[cfg(test)]
mod tests;
