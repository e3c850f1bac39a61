//! The methods of `State` that decide whether this node can order certificates, and explain why not.
//!
//! They manage the region's accounts, and compare this node's CAs with those that the fleet uses.

use graticule_gossip_core::RegionName;
use graticule_node_acme_core::{Account, AccountRenewal, Answer, ErrorCode, Host, Offer, Trouble};

use super::handle::Acme;
use super::state::State;

impl State {
    /// Returns the region's account, unless the CA has rejected it.
    pub(super) fn usable_account(&self, directory: &str) -> Option<&Account> {
        let rejected = self.registrations.get(directory).and_then(|known| known.rejected.as_ref());
        self.own_account(directory).filter(|account| Some(&account.url) != rejected)
    }

    /// Makes an account that of the region, in place of any other.
    pub(super) fn adopt_account(&mut self, mut account: Account, now: u64) {
        account.generation =
            self.own_account(&account.directory).map_or(0, |own| own.generation.saturating_add(1));
        self.registrations.entry(account.directory.clone()).or_default().handle_account();
        self.survey.changed = self.survey.changed.max(now);
        self.add_account(&self.inventory.region().clone(), account);
        self.save();
    }

    /// Returns the account for a region that the CA refuses one of its own.
    ///
    /// Its nodes have the key of the binding, so the operator has permitted them this account, and they would have it had
    /// they registered first. Still, they get it only if they receive a host that this region cannot order for.
    pub(super) fn lend_account(
        &self,
        acme: &Acme,
        to: &RegionName,
        directory: &str,
        proof: &str,
    ) -> Option<Account> {
        let binding = acme.authorities.iter().find(|ca| ca.directory == directory)?.binding.as_ref()?;
        let account = self.usable_account(directory)?;
        let is_needed =
            |host: &Host| host.regions.contains(to) && !host.regions.contains(self.inventory.region());
        let may_have = binding.is_proven_by(proof, to)
            && account.binding.as_ref().is_none_or(|id| *id == binding.id)
            && self.inventory.hosts().wanted.values().any(is_needed);
        may_have.then(|| account.clone())
    }

    /// Begins to replace the account of `generation`, or tells how far that is.
    pub(super) fn renew_account(
        &mut self,
        acme: &Acme,
        directory: String,
        generation: Option<u64>,
    ) -> Answer {
        if !acme.authorities.iter().any(|ca| ca.directory == directory) {
            return Answer::Failed(format!("node `{}` does not list this CA", acme.node));
        }
        if self.own_account(&directory).map(|own| own.generation) > generation {
            return Answer::Done;
        }
        let renewal = &mut self.registrations.entry(directory).or_default().renewal;
        if let Some(AccountRenewal::Failed(error)) = renewal.take() {
            return Answer::Failed(error);
        }
        *renewal = Some(AccountRenewal::Requested);
        Answer::Pending
    }

    pub(super) fn offer(&self, acme: &Acme) -> Offer {
        let directories = acme.directories();
        let refusals = directories.iter().filter_map(|ca| Some((ca.clone(), self.refusal(ca)?.clone())));
        Offer {
            has_account: directories
                .iter()
                .any(|ca| self.survey.agreement.uses(ca) && self.usable_account(ca).is_some()),
            refusals: refusals.collect(),
            problem: self.obstacle.clone(),
            files: self.file_names.digest(),
            directories,
        }
    }

    /// Returns an error if this node lists none of the CAs that the fleet uses.
    pub(super) fn dissent(&self, acme: &Acme) -> Option<Trouble> {
        let agreed = self.survey.agreement.directories();
        if agreed.is_empty() || acme.authorities.iter().any(|ca| agreed.contains(&ca.directory)) {
            return None;
        }
        let message = format!(
            "node `{}` lists {}, but the fleet uses {}; give all nodes the same `[acme]`",
            acme.node,
            acme.directories().join(", "),
            agreed.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        );
        Some(Trouble { message, cause: ErrorCode::CaNotAgreed.into() })
    }

    /// Returns the first refusal if all CAs refuse this node an account.
    pub(super) fn lack_of_accounts(&self, acme: &Acme) -> Option<Trouble> {
        let agreed = acme.authorities.iter().filter(|ca| self.survey.agreement.uses(&ca.directory));
        let refusals: Option<Vec<_>> = agreed.map(|ca| self.refusal(&ca.directory)).collect();
        refusals?.first().copied().cloned()
    }

    /// Explains why no node orders for a host, if possible in the words of one that should.
    pub(super) fn why_no_orderer(&self, host: &Host) -> Trouble {
        let is_received = host.regions.contains(self.inventory.region());
        let mut peers = self.survey.peers.values().filter(|peer| host.regions.contains(&peer.region));
        let own = if is_received { self.obstacle.as_ref() } else { None };
        let known =
            own.or_else(|| peers.find_map(|peer| peer.offer.problem.as_ref())).or(self.problem.as_ref());
        let reason =
            known.map_or("they are starting, unreachable, or reach no CA", |trouble| &trouble.message);
        Trouble {
            message: format!("no node of its regions can order: {reason}"),
            cause: known.map_or(ErrorCode::NoOrderer.into(), |trouble| trouble.cause),
        }
    }

    fn refusal(&self, directory: &str) -> Option<&Trouble> {
        if self.usable_account(directory).is_some() {
            return None;
        }
        self.registrations.get(directory)?.refusal.as_ref()
    }

    fn own_account(&self, directory: &str) -> Option<&Account> {
        self.own_accounts().iter().find(|account| account.directory == directory)
    }
}

impl Acme {
    pub(super) fn directories(&self) -> Vec<String> {
        self.authorities.iter().map(|ca| ca.directory.clone()).collect()
    }
}
