//! What budgets know of a request, and which of a limiter's buckets it uses.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use graticule_node_atomics::{Bucket, Moment};
use graticule_node_base::client_key::ClientKey;
use graticule_node_policy::policy::{Budget, BudgetLimit, ClientCountry, ConsumerName, Content, Tenant};
use siphasher::sip::SipHasher13;

use super::clients::ClientId;
use super::limiter::{Buckets, Limiter};
use super::spending::Account;

/// The properties of a request that budgets depend on.
#[derive(Debug, Clone, Copy)]
pub struct BudgetRequest<'a> {
    /// Method, path, query and headers.
    pub content: Content<'a>,
    /// Other paths that backends may interpret its path as.
    pub alternatives: &'a [String],
    /// The name of its content rule, if that has one.
    pub rule: Option<&'a str>,
    pub client: ClientKey,
    /// The client's address, if it is known.
    pub address: Option<IpAddr>,
    /// The client's country, which decides where other nodes may hear of the client.
    pub country: ClientCountry,
    /// The request's pin, which narrows that.
    pub pin: Option<&'a str>,
    /// The authenticated consumer, if there is one.
    pub consumer: Option<&'a ConsumerName>,
    /// The verified subject of its token or certificate, if there is one.
    pub subject: Option<&'a str>,
    /// The current time.
    pub now: Moment,
}

/// Who a limit per client takes a request for.
enum Client<'a> {
    Address,
    Consumer(&'a str),
    /// Subjects are unique only at their issuer, so this has the consumer too.
    Subject(&'a str, Option<&'a str>),
    Value(Cow<'a, [u8]>),
}

impl<'a> BudgetRequest<'a> {
    #[inline]
    pub fn is_counted_by(&self, budget: &Budget) -> bool {
        budget.covers_client(self.consumer, self.address)
            && budget.covers_rule(self.rule)
            && budget.applies_to(&self.content, self.alternatives)
    }

    /// Returns the budgets of `tenant` that may count it, with their positions, in order.
    #[inline]
    pub fn candidates<'t>(
        &self,
        tenant: &'t Tenant,
    ) -> impl Iterator<Item = (usize, &'t Budget)> + Clone + use<'t> {
        tenant.budgets.for_request(&self.content, self.alternatives, self.rule, self.consumer)
    }

    /// Returns the request's bucket among the `buckets` of `limiter`.
    #[inline]
    pub(super) fn account<'l>(&self, limiter: &'l Arc<Limiter>, buckets: &'l Buckets) -> Account<'l> {
        let account = Account { limiter, buckets, client: ClientId::TENANT, now: self.now };
        let Some(client) = self.client_for(&limiter.budget) else { return account };
        let account = Account { client: self.id_of(&client, buckets.version), ..account };
        if let Some(hasher) = buckets.version_1.get() {
            let earlier = Account { client: self.id_in_version_1(&client, hasher), ..account };
            if let Some(full_at) = earlier.find(Bucket::full_at) {
                account.with(|bucket| bucket.use_until(full_at));
            }
        }
        account
    }

    /// Returns `None` if the budget is not per client.
    #[inline]
    fn client_for(&self, budget: &Budget) -> Option<Client<'a>> {
        let consumer = self.consumer.map(ConsumerName::lineage);
        let named = match budget.limit {
            BudgetLimit::PerAddress(_) => None,
            BudgetLimit::PerConsumer(_) => consumer.map(Client::Consumer),
            BudgetLimit::PerSubject(_) => consumer.map(|consumer| Client::Subject(consumer, self.subject)),
            BudgetLimit::PerValue(_) => budget.value.as_ref()?.of(&self.content).map(Client::Value),
            BudgetLimit::Fleet { .. } | BudgetLimit::InFlight(_) | BudgetLimit::Calendar { .. } => {
                return None;
            }
        };
        Some(named.unwrap_or(Client::Address))
    }

    /// Nodes compare the result, so it must not change between releases. Each budget has another key, so its ids say
    /// nothing about those of another.
    fn id_of(&self, client: &Client<'_>, key: u64) -> ClientId {
        let mut hasher = SipHasher13::new_with_keys(key, 0);
        match client {
            Client::Address => hasher.write(&self.client.number().to_be_bytes()),
            Client::Consumer(name) | Client::Subject(name, None) => hasher.write(name.as_bytes()),
            Client::Subject(name, Some(subject)) => {
                for part in [name, "/", subject] {
                    hasher.write(part.as_bytes());
                }
            }
            Client::Value(value) => hasher.write(value),
        }
        ClientId::new(hasher.finish(), matches!(client, Client::Address))
    }

    /// Version 1 of the saved buckets has only this hash of a client, so a bucket is converted when its client returns.
    #[cold]
    fn id_in_version_1(&self, client: &Client<'_>, of_budget: &DefaultHasher) -> ClientId {
        let mut hasher = of_budget.clone();
        match client {
            Client::Consumer(name) => name.hash(&mut hasher),
            Client::Subject(name, subject) => (name, subject).hash(&mut hasher),
            Client::Address | Client::Value(_) => self.client.hash(&mut hasher),
        }
        ClientId::of_version_1(hasher.finish(), matches!(client, Client::Address))
    }
}
