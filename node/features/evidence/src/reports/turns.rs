//! Limits the reports that this node assembles, each of which can take much memory.

use std::collections::BTreeSet;
use std::time::Duration;

use graticule_node_api::Problem;
use graticule_node_policy::policy::TenantId;
use parking_lot::Mutex;
use tokio::sync::Mutex as Lane;
use tokio::time::timeout;

use super::busy;
use crate::Asker;

/// The queues for reports. One report for operators and one for tenants can be in progress at a time, so that tenants cannot hold
/// up an audit. Each tenant has one place in the queue, so that it cannot hold up the others.
#[derive(Debug, Default)]
pub(super) struct ReportTurns {
    operators: Lane<()>,
    tenants: Lane<()>,
    queued: Mutex<BTreeSet<TenantId>>,
}

pub(super) struct ReportTurn<'t> {
    _lane: tokio::sync::MutexGuard<'t, ()>,
    _place: Option<Place<'t>>,
}

struct Place<'t> {
    turns: &'t ReportTurns,
    tenant: &'t TenantId,
}

impl ReportTurns {
    pub(super) async fn take<'t>(
        &'t self,
        asker: Asker,
        tenant: &'t TenantId,
    ) -> Result<ReportTurn<'t>, Problem> {
        let (lane, place) = match asker {
            Asker::Operator => (&self.operators, None),
            Asker::Tenant => (&self.tenants, Some(self.enqueue(tenant)?)),
        };
        let lane = timeout(WAIT_MAX, lane.lock()).await.map_err(|_| busy(OTHERS))?;
        Ok(ReportTurn { _lane: lane, _place: place })
    }

    fn enqueue<'t>(&'t self, tenant: &'t TenantId) -> Result<Place<'t>, Problem> {
        let mut queued = self.queued.lock();
        if queued.len() >= QUEUED_MAX {
            return Err(busy(OTHERS));
        }
        if !queued.insert(tenant.clone()) {
            return Err(busy("a report of this tenant is in progress; wait for it"));
        }
        Ok(Place { turns: self, tenant })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.turns.queued.lock().remove(self.tenant);
    }
}

const OTHERS: &str = "this node is busy with other reports; try again";
/// The maximum number of tenants whose reports wait or are in progress.
const QUEUED_MAX: usize = 8;
const WAIT_MAX: Duration = Duration::from_secs(8);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tenant_has_one_place_and_does_not_delay_operators() {
        let turns = ReportTurns::default();
        let [acme, beta] = ["acme", "beta"].map(|id| id.parse::<TenantId>().unwrap());
        let refusal =
            async |asker, tenant| turns.take(asker, tenant).await.err().map(|problem| problem.detail);
        let running = turns.take(Asker::Tenant, &acme).await.unwrap();
        assert!(refusal(Asker::Tenant, &acme).await.unwrap().contains("of this tenant"));
        assert_eq!(refusal(Asker::Tenant, &beta).await.as_deref(), Some(OTHERS));
        assert_eq!(refusal(Asker::Operator, &acme).await, None);
        drop(running);
        assert_eq!(refusal(Asker::Tenant, &beta).await, None);
        assert_eq!(refusal(Asker::Tenant, &acme).await, None);
    }
}
