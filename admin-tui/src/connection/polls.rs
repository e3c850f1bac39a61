//! Repeats the calls whose results the console shows, for as long as it does.

use std::time::Duration;

use graticule_node_api::tenants::{Parameter, TenantCall, TenantRoute};
use graticule_node_api::{
    Call, CapacityQuery, Method, QuotaQuery, TenantTextQuery, UsageQuery, WhyQuery, client,
};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::{Node, NodeError};
use crate::fleet::Answer;
use crate::lookups::{AccountPart, LookupError, MonthlyUsage, Voters};
use crate::state::Event;
use crate::subscriptions::Subscriptions;

/// The polls of one node.
pub(super) struct Polls<'p> {
    pub(super) node: &'p Node<'p>,
    pub(super) subscriptions: watch::Receiver<Subscriptions>,
    pub(super) events: &'p mpsc::Sender<Event>,
}

impl Polls<'_> {
    /// Returns when the console has ended. No call waits for another, because some are slow just during an incident.
    pub(super) async fn run(self) {
        let account = |wanted: &Subscriptions| wanted.account.clone();
        tokio::join!(
            self.repeat(SHORT_PAUSE, |wanted| wanted.why.clone(), |query| self.why(query)),
            self.repeat(SHORT_PAUSE, |wanted| wanted.document.clone(), |tenant| self.document(tenant)),
            self.repeat(PAUSE, |wanted| wanted.voters.then_some(()), |()| self.voters()),
            self.repeat(PAUSE, |wanted| wanted.capacity.then_some(()), |()| self.capacity()),
            self.repeat(PAUSE, account, |tenant| self.quotas(tenant)),
            self.repeat(LONG_PAUSE, account, |tenant| self.consumers(tenant)),
            self.repeat(LONG_PAUSE, account, |tenant| self.usage(tenant)),
        );
    }

    /// Asks while `query_of` finds a query. Another query cancels the call in flight, and is asked at once.
    async fn repeat<Q: Clone + PartialEq, F: Future<Output = Answer>>(
        &self,
        pause: Duration,
        query_of: impl Fn(&Subscriptions) -> Option<Q>,
        ask: impl Fn(Q) -> F,
    ) {
        let mut subscriptions = self.subscriptions.clone();
        loop {
            let query = query_of(&subscriptions.borrow_and_update());
            let round = Box::pin(async {
                let Some(query) = query.clone() else { return std::future::pending::<()>().await };
                let answer = ask(query).await;
                // The subscriptions end together with the receiver.
                let _ = self.events.send(answer.into()).await;
                sleep(pause).await;
            });
            let has_ended = tokio::select! {
                biased;
                changed = subscriptions.wait_for(|wanted| query_of(wanted) != query) => changed.is_err(),
                () = round => false,
            };
            if has_ended {
                return;
            }
        }
    }

    async fn why(&self, query: WhyQuery) -> Answer {
        Answer::Why(self.node.call_api(&client::why(&query)).await)
    }

    async fn document(&self, tenant: String) -> Answer {
        let call = client::tenant_text(&TenantTextQuery { tenant: tenant.clone() });
        Answer::Document(tenant, self.node.call_api(&call).await)
    }

    async fn voters(&self) -> Answer {
        Answer::Voters(self.look_up(&client::history()).await.map(Voters::from))
    }

    async fn capacity(&self) -> Answer {
        Answer::Capacity(self.look_up(&client::capacity(&CapacityQuery::default())).await)
    }

    async fn quotas(&self, tenant: String) -> Answer {
        let call = client::quotas(&QuotaQuery { tenant: tenant.clone(), consumer: None });
        Answer::Account(tenant, AccountPart::Quotas(self.look_up(&call).await))
    }

    async fn consumers(&self, tenant: String) -> Answer {
        let page = self.read_tenant(TenantRoute::ListConsumers, &tenant).await;
        Answer::Account(tenant, AccountPart::Consumers(page))
    }

    async fn usage(&self, tenant: String) -> Answer {
        let usage = match self.read_tenant(TenantRoute::GetUsage, &tenant).await {
            Err(LookupError::NoHistory) => {
                let call =
                    client::usage(&UsageQuery { tenant: Some(tenant.clone()), ..UsageQuery::default() });
                self.look_up(&call).await.map(|totals| MonthlyUsage::Node(Box::new(totals)))
            }
            usage => usage.map(MonthlyUsage::Fleet),
        };
        Answer::Account(tenant, AccountPart::Usage(usage))
    }

    async fn look_up<T: DeserializeOwned>(&self, call: &Call<T>) -> Result<T, LookupError> {
        self.node.call(call).await.map_err(LookupError::from)
    }

    /// Reads from the tenant API; of a route with pages, the largest first page.
    async fn read_tenant<T: DeserializeOwned>(
        &self,
        route: TenantRoute,
        tenant: &str,
    ) -> Result<T, LookupError> {
        let limit = Parameter::LIMIT_MAX.to_string();
        let call = TenantCall::<T>::new(route, &[tenant]).with(Parameter::Limit, Some(&limit));
        let (status, body) = self.node.fetch(Method::Get, call.path()).await?;
        Ok(call.read(status, &body).map_err(NodeError::Api)?)
    }
}

const SHORT_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);
/// For calls that parse a document, or make every node read its disk.
const LONG_PAUSE: Duration = Duration::from_secs(15);
