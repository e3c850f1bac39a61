//! Schedules the DNS lookups, orders, renewal checks and revocations of a node that orders certificates.
//!
//! Broken domains must take neither the time nor the CA's rate limits from others. So an order for a name that does not lead to
//! the fleet, or that has failed before, is *doubtful*: it comes last, and has a smaller allowance.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::shares::{Lane, ShareLimits, Shares};
use graticule_node_policy::policy::TenantId;

use crate::agreement::Agreement;
use crate::attempts::Failure;
use crate::cause::{Actor, ErrorCode};
use crate::hosts::Host;
use crate::inventory::Inventory;
use crate::leaders::Leaders;
use crate::record::{KeptOrder, Record};
use crate::stable_hash;

/// The next step for one host, which has one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Resolve,
    Order,
    /// Fetch the CA's renewal information.
    Check,
    Revoke,
}

/// What the queue depends on besides the records.
pub struct Surroundings<'a> {
    pub node: &'a NodeName,
    pub leaders: &'a Leaders,
    /// The other nodes that there are tunnels to.
    pub connected: &'a BTreeSet<NodeName>,
    /// The addresses that are known to lead to the fleet.
    pub addresses: &'a BTreeSet<IpAddr>,
    pub agreement: &'a Agreement,
    /// The URLs of accounts, with the regions whose leaders can continue their orders and revoke their certificates.
    pub accounts: &'a [(String, RegionName)],
    /// The digest of the settings that orders depend on.
    pub settings: u64,
    /// When a fault of the fleet may last have been mended.
    pub fleet_changed: u64,
    /// Whether all live nodes have the same documents.
    pub documents_agree: bool,
    /// Whether a live node has an earlier release, which may read the same documents as permitting more regions.
    pub has_earlier_release: bool,
    /// Whether all nodes that receive a host have a certificate file for it, or one may still come from the archive.
    pub has_file: &'a dyn Fn(&str, &Host) -> bool,
    pub now: u64,
}

/// What DNS says about a host.
#[derive(Debug, Default)]
pub struct Lookup {
    /// Empty if the name does not resolve.
    pub addresses: Vec<IpAddr>,
    /// Whether its challenge name leads into the fleet's zone, so that it needs no addresses.
    pub is_delegated: bool,
    /// The digest of its CAA records, unless their lookup has failed.
    pub caa: Option<u64>,
    /// The error if its records name another tenant.
    pub other_tenant: Option<String>,
}

#[derive(Debug, Default)]
pub struct Queue {
    waiting: BTreeMap<String, Waiting>,
    running: BTreeMap<String, Running>,
    shares: BTreeMap<Job, Shares<TenantId>>,
    /// The number of each tenant's last order.
    turns: BTreeMap<TenantId, u64>,
    orders: u64,
    /// The fleet's addresses at the last poll.
    addresses: BTreeSet<IpAddr>,
    /// The addresses of names that have passed a challenge, such as those of a load balancer.
    proven: BTreeSet<IpAddr>,
    /// When the allowance for doubtful orders is full again.
    doubtful_full_at: u64,
    /// How much of that allowance each tenant has taken since it was full.
    doubtful_taken: BTreeMap<TenantId, u64>,
    /// Until when only renewals are ordered.
    paused_until: u64,
    /// The same for the tenants that have met a rate limit, which may apply to their domains alone.
    rate_limited: BTreeMap<TenantId, u64>,
}

#[derive(Debug)]
struct Running {
    job: Job,
    /// Doubtful jobs count as failing.
    lane: Lane<TenantId>,
    /// Until when it counts against [`FRESH_MAX`].
    fresh_until: u64,
}

/// A host that needs another certificate.
#[derive(Debug, Default)]
struct Waiting {
    since: u64,
    tenant: Option<TenantId>,
    lookup: Lookup,
    next_lookup: u64,
    /// Whether its records have changed since the last order, in a way that may or may not help.
    has_moved: bool,
    /// Since when no leader has had the account of its finalized order.
    stranded_since: Option<u64>,
}

/// Why the back-off of a host ends early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Correction {
    /// The cause is probably gone, so that the back-off starts anew.
    Likely,
    /// It is worth one more attempt.
    Possible,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Renewal,
    LeadsToFleet,
    /// The CA has accepted an order, so that no rate limit applies.
    Kept,
    /// The name leads elsewhere, or has failed before.
    Doubtful,
}

/// In the order of urgency. Of a tenant's hosts, the newest comes first: somebody is waiting for it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'h> {
    priority: Priority,
    failures: u32,
    turn: u64,
    since: Reverse<u64>,
    name: &'h str,
    tenant: &'h TenantId,
    job: Job,
}

impl Queue {
    /// Returns the jobs to start now. Each must be reported to one of the other methods.
    pub fn poll(&mut self, inventory: &mut Inventory, around: &Surroundings<'_>) -> Vec<(String, Job)> {
        let hosts = inventory.hosts();
        self.waiting.retain(|name, _| hosts.wanted.contains_key(name));
        self.turns.retain(|tenant, _| hosts.policy.tenant_by_id(tenant).is_some());
        if self.doubtful_full_at <= around.now {
            self.doubtful_taken.clear();
        }
        self.doubtful_taken.retain(|tenant, _| hosts.policy.tenant_by_id(tenant).is_some());
        self.addresses.clone_from(around.addresses);
        // A name server that lacks a new tenant denies its name, and resolvers would remember that.
        let zone_lags = hosts.policy.fleet.dns.is_some() && !around.documents_agree;
        let blank = Record::default();
        let mut candidates = Vec::new();
        for (name, host) in &hosts.wanted {
            let record = inventory.get(name).unwrap_or(&blank);
            // An operator can order ahead, so that a file can be removed without a gap.
            let is_covered = ((around.has_file)(name, host) || inventory.is_covered(name, around.now))
                && !record.has_request();
            let orders = !is_covered && around.orderer(host, record) == Some(around.node);
            if !orders {
                self.waiting.remove(name);
            }
            let next = if self.running.contains_key(name) {
                None
            } else if record.is_revocation_due(around.now)
                && around.revoker(host, record) == Some(around.node)
            {
                Some((Job::Revoke, Priority::Renewal))
            } else if orders && record.progress.revoking.is_none() {
                self.next_job(name, host, record, around)
                    .filter(|(job, _)| !(zone_lags && *job == Job::Resolve && self.is_new(name, around.now)))
            } else {
                None
            };
            if let Some((job, priority)) = next {
                let since = Reverse(self.waiting.get(name).map_or(0, |waiting| waiting.since));
                let turn = self.turns.get(&host.tenant).copied().unwrap_or(0);
                candidates.push(Candidate {
                    priority,
                    failures: record.progress.failures,
                    turn,
                    since,
                    name,
                    tenant: &host.tenant,
                    job,
                });
            }
        }
        let started = self.start(candidates, around.now);
        for (name, _) in started.iter().filter(|(_, job)| *job == Job::Order) {
            self.claim(inventory, name, around);
        }
        started
    }

    /// Ends a job that is neither a lookup nor an order.
    pub fn handle_end(&mut self, name: &str) {
        self.end(name);
    }

    /// Ends a lookup, or an order that has found the records of another tenant.
    pub fn handle_lookup(&mut self, inventory: &mut Inventory, name: &str, mut lookup: Lookup, now: u64) {
        if self.running.get(name).is_some_and(|running| running.job == Job::Order) {
            self.handle_order(name, Err(Failure::Held), now);
        }
        self.end(name);
        let Some(waiting) = self.waiting.get_mut(name) else { return };
        let interval_s =
            (now.saturating_sub(waiting.since) / 10).clamp(LOOKUP_INTERVAL_MIN_S, LOOKUP_INTERVAL_MAX_S);
        inventory.update(name, |record| {
            let was_blocked = record.names_other_tenant();
            let progress = &mut record.progress;
            progress.is_unresolved =
                lookup.addresses.is_empty() && !lookup.is_delegated && lookup.other_tenant.is_none();
            if was_blocked != lookup.other_tenant.is_some() {
                progress.error = lookup.other_tenant.take();
                progress.cause = (!was_blocked).then(|| ErrorCode::NamesOtherTenant.into());
                progress.ordering = None;
                // This tells an operator who waits for a renewal that none is about to begin.
                progress.next_attempt = if was_blocked { 0 } else { now + LOOKUP_INTERVAL_MAX_S };
                record.end_backoff();
            }
        });
        let before = &waiting.lookup;
        let is_elsewhere = !before.addresses.iter().any(|address| lookup.addresses.contains(address));
        waiting.has_moved |= is_elsewhere && !before.addresses.is_empty() && !lookup.addresses.is_empty();
        lookup.caa = lookup.caa.or(before.caa);
        waiting.lookup = lookup;
        waiting.next_lookup = now + interval_s;
    }

    /// Returns whether an address is known to lead to the fleet.
    pub fn is_own(&self, address: &IpAddr) -> bool {
        self.addresses.contains(address) || self.proven.contains(address)
    }

    pub fn handle_order(&mut self, name: &str, result: Result<(), Failure>, now: u64) {
        let Some(lane) = self.end(name) else { return };
        match result {
            Ok(()) => {
                let addresses =
                    self.waiting.remove(name).into_iter().flat_map(|waiting| waiting.lookup.addresses);
                self.proven.extend(addresses.take(PROVEN_MAX - self.proven.len()));
            }
            Err(Failure::RateLimited { retry_after_s }) => {
                let until = now + retry_after_s.min(PAUSE_MAX_S);
                self.rate_limited.retain(|_, until| now <= *until);
                self.rate_limited.insert(lane.tenant.clone(), until);
                if self.rate_limited.len() >= RATE_LIMITED_MAX {
                    self.paused_until = until;
                }
            }
            Err(Failure::Unavailable) => self.paused_until = self.paused_until.max(now + UNAVAILABLE_PAUSE_S),
            Err(Failure::Held | Failure::NoAccount) => {}
            Err(Failure::Challenge | Failure::Other | Failure::Pending { .. }) => return,
        }
        // Only orders that were wasted count.
        if lane.is_failing {
            self.doubtful_full_at = self.doubtful_full_at.saturating_sub(DOUBTFUL_INTERVAL_S);
            self.doubtful_taken.entry(lane.tenant).and_modify(|taken| *taken = taken.saturating_sub(1));
        }
    }

    /// Returns the permit of a host's job, and the lane that has held it.
    fn end(&mut self, name: &str) -> Option<Lane<TenantId>> {
        let Running { job, lane, .. } = self.running.remove(name)?;
        self.shares.get_mut(&job)?.release(&lane);
        Some(lane)
    }

    /// Returns whether the document with a host may still be on its way to other nodes.
    fn is_new(&self, name: &str, now: u64) -> bool {
        self.waiting.get(name).is_some_and(|waiting| now < waiting.since + SPREAD_S)
    }

    fn next_job(
        &mut self,
        name: &str,
        host: &Host,
        record: &Record,
        around: &Surroundings<'_>,
    ) -> Option<(Job, Priority)> {
        let now = around.now;
        let progress = &record.progress;
        let Some(patience) = patience_s(host, record, around) else {
            self.waiting.remove(name);
            return (now >= progress.next_check).then_some((Job::Check, Priority::Renewal));
        };
        if self.waiting.get(name).is_none_or(|waiting| waiting.tenant.as_ref() != Some(&host.tenant)) {
            let waiting = Waiting { since: now, tenant: Some(host.tenant.clone()), ..Waiting::default() };
            self.waiting.insert(name.to_owned(), waiting);
        }
        let leads_to_fleet = self.leads_to_fleet(name);
        let correction = self.correction(name, host, record, around);
        let waiting = self.waiting.get_mut(name)?;
        let orders = &progress.attempts.orders;
        let is_continued = |order: &&KeptOrder| around.holder(host, &order.account).is_some();
        // A region that restarts comes back for the certificate that it has been issued.
        let is_stranded = orders.iter().any(|order| order.is_finalized && !is_continued(&order));
        waiting.stranded_since = is_stranded.then(|| waiting.stranded_since.unwrap_or(now));
        let return_s = record.valid(now).map_or(CLAIM_S, |valid| CLAIM_S.min((valid.expires - now) / 8));
        let is_abandoned = progress.ordering.as_ref().is_some_and(|node| around.has_abandoned(node, host));
        let is_due = now >= waiting.since + patience
            && (now >= progress.next_attempt || is_abandoned || correction.is_some())
            && waiting.stranded_since.is_none_or(|since| now >= since + return_s)
            && !record.names_other_tenant();
        let is_valid = record.valid(now).is_some();
        if is_due
            && let Some(order) = orders.iter().filter(is_continued).max_by_key(|order| order.is_finalized)
        {
            Some((Job::Order, if order.is_finalized { Priority::Renewal } else { Priority::Kept }))
        } else if is_due
            && (is_valid || progress.request.is_some())
            && (progress.failures < 2 || leads_to_fleet)
        {
            // A renewal does not depend on this node's resolver.
            Some((Job::Order, Priority::Renewal))
        } else if now >= waiting.next_lookup {
            Some((
                Job::Resolve,
                if waiting.next_lookup == 0 { Priority::LeadsToFleet } else { Priority::Doubtful },
            ))
        } else if !is_due || waiting.lookup.addresses.is_empty() && !waiting.lookup.is_delegated && !is_valid
        {
            None
        } else if leads_to_fleet && (correction == Some(Correction::Likely) || progress.failures < 2) {
            Some((Job::Order, Priority::LeadsToFleet))
        } else {
            Some((Job::Order, Priority::Doubtful))
        }
    }

    /// Returns whether anything that the last attempt has depended on is different now.
    fn correction(
        &self,
        name: &str,
        host: &Host,
        record: &Record,
        around: &Surroundings<'_>,
    ) -> Option<Correction> {
        let progress = &record.progress;
        let attempts = &progress.attempts;
        if progress.ordering.is_some() || progress.failures == 0 && progress.error.is_none() {
            return None;
        }
        let waiting = self.waiting.get(name)?;
        let has_new_records = !progress.led_to_fleet
            || attempts.records.is_some_and(|records| records != self.records_digest(&waiting.lookup));
        let has_new_settings = attempts.settings.is_some_and(|settings| settings != around.settings_of(host));
        let may_be_mended = (attempts.started..around.now).contains(&around.fleet_changed)
            && attempts.holds.values().any(|hold| hold.cause.code.actor() == Actor::Fleet);
        if has_new_settings || has_new_records && self.leads_to_fleet(name) {
            Some(Correction::Likely)
        } else {
            // The addresses of some providers change all the time.
            (may_be_mended || waiting.has_moved && progress.failures < MOVES_MAX)
                .then_some(Correction::Possible)
        }
    }

    /// Tells other nodes that this one orders, and notes what the attempt depends on.
    fn claim(&mut self, inventory: &mut Inventory, name: &str, around: &Surroundings<'_>) {
        let Some(host) = inventory.hosts().wanted.get(name).cloned() else { return };
        inventory.update(name, |record| {
            let correction = self.correction(name, &host, record, around);
            if correction.is_some() {
                record.end_backoff();
            }
            let progress = &mut record.progress;
            if correction == Some(Correction::Likely) {
                progress.failures = 0;
            }
            progress.led_to_fleet = self.leads_to_fleet(name);
            progress.ordering = Some(around.node.clone());
            progress.next_attempt = around.now + CLAIM_S;
            progress.attempts.started = around.now;
            progress.attempts.settings = Some(around.settings_of(&host));
            progress.attempts.records =
                self.waiting.get(name).map(|waiting| self.records_digest(&waiting.lookup));
        });
        if let Some(waiting) = self.waiting.get_mut(name) {
            waiting.has_moved = false;
        }
    }

    fn leads_to_fleet(&self, name: &str) -> bool {
        self.waiting.get(name).is_some_and(|Waiting { lookup, .. }| {
            lookup.is_delegated || lookup.addresses.iter().any(|address| self.is_own(address))
        })
    }

    /// It ignores which of the fleet's addresses a name has, because name servers vary them.
    fn records_digest(&self, lookup: &Lookup) -> u64 {
        let has = |is_own| lookup.addresses.iter().any(|address| self.is_own(address) == is_own);
        stable_hash([lookup.is_delegated, has(true), has(false)].map(u8::from)) ^ lookup.caa.unwrap_or(0)
    }

    /// Starts as many candidates as the limits allow. Within a priority, tenants take turns.
    fn start(&mut self, mut candidates: Vec<Candidate<'_>>, now: u64) -> Vec<(String, Job)> {
        candidates.sort_unstable();
        let mut rounds = BTreeMap::new();
        let mut round = |candidate: &Candidate<'_>| {
            *rounds
                .entry((candidate.tenant.clone(), candidate.job))
                .and_modify(|round| *round += 1)
                .or_insert(0_u32)
        };
        let mut ranked: Vec<_> =
            candidates.iter().map(|candidate| (candidate.priority, round(candidate), candidate)).collect();
        ranked.sort_unstable();
        let mut fresh = BTreeMap::<Job, usize>::new();
        for running in self.running.values().filter(|running| now < running.fresh_until) {
            *fresh.entry(running.job).or_default() += 1;
        }
        let mut started = Vec::new();
        for (priority, _, &Candidate { name, tenant, job, .. }) in ranked {
            let lane = Lane { tenant: tenant.clone(), is_failing: priority == Priority::Doubtful };
            let held = self.shares.get(&job).map_or(0, |shares| shares.held(&lane));
            let is_fresh = job != Job::Resolve;
            let fresh = fresh.entry(job).or_default();
            if is_fresh && *fresh + if held == 0 { 0 } else { FRESH_RESERVED } >= FRESH_MAX
                || job == Job::Order && !self.may_order(tenant, priority, held, now)
            {
                continue;
            }
            let limits = if job == Job::Resolve { LOOKUPS } else { ORDERS };
            if !self.shares.entry(job).or_insert_with(|| Shares::new(limits)).try_take(&lane) {
                continue;
            }
            *fresh += usize::from(is_fresh);
            if job == Job::Order {
                self.orders += 1;
                self.turns.insert(tenant.clone(), self.orders);
                if priority == Priority::Doubtful {
                    self.doubtful_full_at = self.doubtful_full_at.max(now) + DOUBTFUL_INTERVAL_S;
                    *self.doubtful_taken.entry(tenant.clone()).or_default() += 1;
                }
            }
            let fresh_until = if is_fresh { now + FRESH_S } else { now };
            self.running.insert(name.to_owned(), Running { job, lane, fresh_until });
            started.push((name.to_owned(), job));
        }
        started
    }

    /// Returns whether the CA's rate limits leave room for an order, beside the `held` ones of its lane.
    fn may_order(&self, tenant: &TenantId, priority: Priority, held: usize, now: u64) -> bool {
        let is_paused =
            now < self.paused_until || self.rate_limited.get(tenant).is_some_and(|until| now < *until);
        match priority {
            Priority::Renewal | Priority::Kept => true,
            Priority::LeadsToFleet => !is_paused,
            Priority::Doubtful => {
                // As with permits, a tenant leaves as much of the allowance as it has taken.
                let left =
                    self.doubtful_taken.get(tenant).map_or(0, |taken| (*taken).min(DOUBTFUL_BURST / 2));
                let has_allowance =
                    self.doubtful_full_at < now + (DOUBTFUL_BURST - left) * DOUBTFUL_INTERVAL_S;
                !is_paused && has_allowance && held < DOUBTFUL_PER_TENANT_MAX
            }
        }
    }
}

impl Surroundings<'_> {
    /// An order stays with the region that has begun it.
    fn orderer(&self, host: &Host, record: &Record) -> Option<&NodeName> {
        let orders = &record.progress.attempts.orders;
        orders
            .iter()
            .find_map(|order| self.holder(host, &order.account))
            .or_else(|| self.leaders.orderer(host))
    }

    /// Some CAs let only the account that has ordered a certificate revoke it.
    fn revoker(&self, host: &Host, record: &Record) -> Option<&NodeName> {
        self.holder(host, &record.unrevoked().next()?.account).or_else(|| self.leaders.orderer(host))
    }

    /// Returns the leader of a receiving region that has an account, if possible the host's usual orderer.
    fn holder(&self, host: &Host, account: &str) -> Option<&NodeName> {
        let regions =
            self.accounts.iter().filter(|(url, region)| url == account && host.regions.contains(region));
        let usual = self.leaders.orderer(host);
        regions.filter_map(|(_, region)| self.leaders.of(region)).max_by_key(|leader| Some(*leader) == usual)
    }

    /// Returns whether a node that was ordering is gone, or leads a region that no longer receives the host.
    fn has_abandoned(&self, node: &NodeName, host: &Host) -> bool {
        let leads_outside = self.leaders.nodes().any(|leader| leader == node)
            && host.regions.iter().all(|region| self.leaders.of(region) != Some(node));
        !self.connected.contains(node) || leads_outside && self.documents_agree
    }

    fn settings_of(&self, host: &Host) -> u64 {
        self.settings ^ stable_hash(host.tenant.as_str())
    }
}

/// Returns for how long a host must have needed another certificate before it is ordered; `None` if it needs none.
fn patience_s(host: &Host, record: &Record, around: &Surroundings<'_>) -> Option<u64> {
    let Some(certificate) = record.valid(around.now) else { return Some(0) };
    let is_due = around.now >= record.progress.renews || record.progress.request.is_some();
    let is_dropped = around.agreement.has_dropped(&certificate.directory);
    // The nodes that list its CA may only be absent.
    let is_disputed = !is_dropped && !around.agreement.uses(&certificate.directory);
    if is_disputed && record.progress.request.is_none() && !certificate.is_about_to_expire(around.now) {
        None
    } else if is_due || is_dropped || certificate.regions.is_disjoint(&host.regions) {
        Some(0)
    } else if record.key.is_none() {
        Some(KEY_WAIT_S)
    } else if certificate.regions.is_subset(&host.regions) || around.has_earlier_release {
        // An earlier release would spread each new key as far as the last one, without end.
        None
    } else {
        // A node with the earlier documents would pass the new key to the same regions again.
        Some(if around.documents_agree { SPREAD_S } else { DISAGREEMENT_WAIT_S })
    }
}

/// The orders in progress, and as many checks and revocations. One tenant alone gets 8. The reserve is large, because a
/// CA can leave an order pending for minutes.
const ORDERS: ShareLimits = ShareLimits { permits: 256, reserved: 240 };
/// Let's Encrypt gives out 10 nonces at once, so only this many jobs in progress can have begun within [`FRESH_S`].
const FRESH_MAX: usize = 10;
/// Those of them that are for tenants without another job.
const FRESH_RESERVED: usize = 2;
const FRESH_S: u64 = 2;
/// A limit that this many tenants meet at once is probably that of the account.
const RATE_LIMITED_MAX: usize = 16;
const DOUBTFUL_PER_TENANT_MAX: usize = 4;
const LOOKUPS: ShareLimits = ShareLimits { permits: 256, reserved: 128 };
const LOOKUP_INTERVAL_MIN_S: u64 = 10;
const LOOKUP_INTERVAL_MAX_S: u64 = 300;
/// Let's Encrypt allows an account 300 orders, and then one in 36 s. Doubtful names get a third of that.
const DOUBTFUL_BURST: u64 = 100;
const DOUBTFUL_INTERVAL_S: u64 = 108;
const PAUSE_MAX_S: u64 = 60;
const UNAVAILABLE_PAUSE_S: u64 = 5;
/// The failures up to which other addresses outside of the fleet count as a correction.
const MOVES_MAX: u32 = 5;
const PROVEN_MAX: usize = 1_024;
/// How long a new orderer waits for an order that the previous one has begun.
const CLAIM_S: u64 = 120;
/// The time in which a certificate or gossip reaches all nodes.
const SPREAD_S: u64 = 5;
/// How long an orderer waits for a key that its peers do not send, for example during a rollout.
const KEY_WAIT_S: u64 = 60;
const DISAGREEMENT_WAIT_S: u64 = 3_600;
