//! Decides which namespace owns each host, with which plan, and whose claims are served there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_policy::policy::ListenerName;

use crate::claim::Claim;
use crate::memory::{Member, Memory, Tenure};
use crate::model::{Host, Routings, Rule, Source};
use crate::permissions::Permissions;
use crate::report::{Objection, Reports, Verdict};
use crate::resources::Resources;
use crate::settings::{GUESTS_ANNOTATION, HOSTS_ANNOTATION, PLAN_LABEL, Settings};

/// All that a translation depends on.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) resources: &'a Resources,
    pub(crate) settings: &'a Settings,
    pub(crate) memory: &'a Memory,
    pub(crate) now: Duration,
}

pub(crate) struct Ownership<'a> {
    pub(crate) input: Input<'a>,
    pub(crate) permissions: Permissions,
    pub(crate) tenures: BTreeMap<Host, Tenure>,
    /// The claims that are served, in the order of precedence.
    pub(crate) accepted: BTreeMap<Option<ListenerName>, BTreeMap<Host, Vec<Claim>>>,
    /// The resources that get no requests for a host.
    pub(crate) refused: BTreeMap<Host, BTreeSet<Source>>,
    /// The first resource of each host, which is told about its rivals.
    incumbents: BTreeMap<Host, Source>,
    /// The resources that are refused for the host that is being decided.
    rivals: BTreeSet<Source>,
    /// The namespaces that the owner of each host consents to. `*` stands for all.
    invited: BTreeMap<Host, BTreeSet<String>>,
}

impl<'a> Input<'a> {
    pub(crate) fn plan(&self, namespace: &str) -> Option<&'a str> {
        self.resources.plan(namespace, self.settings)
    }

    /// Returns the time until which something that has disappeared keeps its place, or `None` if that has passed. It is
    /// the `earlier` deadline if there is one, and otherwise `host_retention` from now.
    pub(crate) fn deadline(&self, earlier: Option<Duration>) -> Option<Duration> {
        let deadline = earlier.unwrap_or(self.now.saturating_add(self.settings.host_retention));
        (self.now < deadline).then_some(deadline)
    }
}

impl<'a> Ownership<'a> {
    pub(crate) fn decide(input: Input<'a>, routings: &mut Routings, reports: &mut Reports) -> Self {
        let mut ownership = Self {
            input,
            permissions: Permissions::take(input.resources, routings),
            tenures: BTreeMap::new(),
            accepted: BTreeMap::new(),
            refused: BTreeMap::new(),
            incumbents: BTreeMap::new(),
            rivals: BTreeSet::new(),
            invited: BTreeMap::new(),
        };
        let mut hosts = Claim::take_all(routings);
        for host in input.memory.tenures.keys() {
            hosts.entry(host.clone()).or_default();
        }
        let mut hosts = Vec::from_iter(hosts);
        hosts.sort_by_cached_key(|(host, _)| host.and_wider().len());
        for (host, mut claims) in hosts {
            claims.retain(|claim| ownership.is_possible(claim, &host, reports));
            ownership.decide_host(&host, claims, reports);
            let rivals = std::mem::take(&mut ownership.rivals);
            if let Some(incumbent) =
                ownership.owned(&host).and_then(|(owned, _)| ownership.incumbents.get(owned))
            {
                for rival in &rivals {
                    reports.contest(incumbent, rival, &host);
                }
            }
        }
        ownership
    }

    /// Returns the host itself if it has an owner, or else the nearest wildcard that has one.
    pub(crate) fn owned(&self, host: &Host) -> Option<(&Host, &Tenure)> {
        let patterns = host.and_wider().into_iter().filter(|wider| host.is_any() || !wider.is_any());
        patterns
            .filter_map(|pattern| self.tenures.get_key_value(&pattern))
            .find(|(_, tenure)| tenure.owner().is_some())
    }

    /// Returns whether `namespace` has a Gateway to which one of the host's namespaces has attached a route.
    pub(crate) fn is_platform_of(&self, namespace: &str, host: &Host) -> bool {
        let is_user = |user: &str| self.permissions.has_gateway_for(namespace, user);
        match self.permissions.reservation(host) {
            Some(users) => users.iter().map(String::as_str).any(is_user),
            None => self.owned(host).is_some_and(|(_, tenure)| tenure.namespaces().any(is_user)),
        }
    }

    /// Returns whether a namespace needs no further consent for a host. [`Permissions::check`] decides about a reserved one.
    pub(crate) fn is_invited(&self, namespace: &str, host: &Host) -> bool {
        self.permissions.reservation(host).is_some()
            || self.owned(host).is_none_or(|(owned, tenure)| {
                tenure.includes(namespace) || self.has_consent(namespace, owned)
            })
    }

    fn has_consent(&self, namespace: &str, host: &Host) -> bool {
        self.invited.get(host).is_some_and(|guests| guests.contains(namespace) || guests.contains("*"))
    }

    /// Records the guests that a claim of the owner consents to.
    fn invite(&mut self, claim: &Claim, host: &Host) {
        let guests = self.invited.entry(host.clone()).or_default();
        guests.extend(self.input.resources.listed(&claim.source, GUESTS_ANNOTATION).map(str::to_owned));
        guests.extend(self.permissions.selected_with(claim.namespace(), host).cloned());
    }

    /// Returns who owns the wildcard that has served a host since before `source` asked for it.
    fn wildcard_owner(&self, host: &Host, source: &Source) -> Option<&str> {
        let (wildcard, tenure) = self.owned(host)?;
        let is_earlier = self.input.memory.owner(wildcard).is_some()
            || self.incumbents.get(wildcard).is_some_and(|first| first < source);
        if is_earlier && self.permissions.reservation(host).is_none() { tenure.owner() } else { None }
    }

    fn is_possible(&self, claim: &Claim, host: &Host, reports: &mut Reports) -> bool {
        let objection = if host.is_any() && claim.passthrough.is_some() {
            Objection::unsupported("TLS passthrough without a host")
        } else if self.input.plan(claim.namespace()).is_none() {
            Objection::new("Pending", "the controller has not seen the namespace yet")
        } else {
            return true;
        };
        reports.refuse(&claim.source, objection);
        false
    }

    /// Decides the owner and the plan of a host, and which of its claims are served. All wildcards that cover the host
    /// must have been decided before.
    fn decide_host(&mut self, host: &Host, claims: Vec<Claim>, reports: &mut Reports) {
        let (auxiliaries, mut claims): (Vec<_>, Vec<_>) = claims.into_iter().partition(Claim::is_auxiliary);
        claims.retain(|claim| match self.permissions.check(&claim.source, host, claim.listener) {
            Ok(()) => true,
            Err(objection) => {
                self.refuse(&claim.source, host, objection, reports);
                false
            }
        });
        let members = self.remaining_members(host, &claims);
        let plan = match members.first() {
            Some(owner) => self.input.plan(&owner.namespace),
            None => self.first_plan(host, &claims, &auxiliaries),
        };
        let Some(plan) = plan else { return };
        let mut tenure = Tenure { plan: plan.to_owned(), members };
        // Recreating a resource changes its age, but not the place of its namespace.
        let order: Vec<_> =
            tenure.namespaces().chain(claims.iter().map(Claim::namespace)).map(str::to_owned).collect();
        claims.sort_by_cached_key(|claim| order.iter().position(|namespace| namespace == claim.namespace()));
        let mut accepted = Vec::new();
        for mut claim in claims {
            if let Err(objection) = self.admit(&claim, host, &tenure) {
                self.refuse(&claim.source, host, objection, reports);
                tenure.members.retain(|member| member.namespace != claim.namespace());
                continue;
            }
            if !self.fits(&claim, host, &accepted, reports) {
                continue;
            }
            if tenure.owner().is_none_or(|owner| owner == claim.namespace()) {
                self.invite(&claim, host);
            }
            if !claim.give_way(&accepted, tenure.owner(), reports) {
                self.refused.entry(host.clone()).or_default().insert(claim.source.clone());
            } else if !tenure.includes(claim.namespace()) {
                tenure.members.push(Member { namespace: claim.namespace().to_owned(), deadline: None });
            }
            if claim.passthrough.is_some() || !claim.rules.is_empty() {
                accepted.push(claim);
            }
        }
        if let Some(first) = accepted.iter().find(|claim| !self.rivals.contains(&claim.source)) {
            self.incumbents.insert(host.clone(), first.source.clone());
        }
        self.tenures.insert(host.clone(), tenure);
        for claim in auxiliaries {
            if let Err(objection) = self.admit_auxiliary(&claim, host, plan) {
                self.refuse(&claim.source, host, objection, reports);
            } else if self.fits(&claim, host, &accepted, reports) {
                accepted.push(claim);
            }
        }
        for claim in accepted {
            self.accepted.entry(claim.listener).or_default().entry(host.clone()).or_default().push(claim);
        }
    }

    /// Returns the earlier members that still have a claim, or may yet return.
    fn remaining_members(&self, host: &Host, claims: &[Claim]) -> Vec<Member> {
        let earlier = self.input.memory.tenures.get(host).into_iter().flat_map(|tenure| &tenure.members);
        let remaining = earlier.filter_map(|Member { namespace, deadline }| {
            if claims.iter().any(|claim| claim.namespace() == namespace) {
                return Some(Member { namespace: namespace.clone(), deadline: None });
            }
            let may_return = !host.is_any()
                && self.input.resources.namespace(namespace).is_some()
                && self.permissions.reservation(host).is_none_or(|namespaces| namespaces.contains(namespace))
                && self.rivals.iter().all(|rival| rival.namespace() != namespace);
            let deadline = self.input.deadline(*deadline)?;
            may_return.then(|| Member { namespace: namespace.clone(), deadline: Some(deadline) })
        });
        remaining.collect()
    }

    /// Returns the plan of a host without an owner, unless nothing asks for the host.
    fn first_plan(&self, host: &Host, claims: &[Claim], auxiliaries: &[Claim]) -> Option<&'a str> {
        let input = self.input;
        let Some(oldest) = claims.first() else {
            let first = auxiliaries.iter().min_by_key(|claim| claim.rules.iter().all(Rule::is_challenge))?;
            // With the plan of the wider host, it inherits the rules that serve its other requests.
            let wider =
                self.owned(host).or_else(|| self.owned(&Host::ANY)).and_then(|(_, tenure)| tenure.owner());
            return input.plan(wider.unwrap_or(first.namespace()));
        };
        if let Some(published) = input.memory.tenures.get(host)
            && claims.iter().any(|claim| input.plan(claim.namespace()) == Some(published.plan.as_str()))
        {
            return Some(&published.plan);
        }
        input.plan(self.wildcard_owner(host, &oldest.source).unwrap_or(oldest.namespace()))
    }

    fn admit(&self, claim: &Claim, host: &Host, tenure: &Tenure) -> Verdict {
        let namespace = claim.namespace();
        if self.input.plan(namespace) != Some(tenure.plan.as_str()) {
            return Err(plan_conflict(host, &tenure.plan));
        }
        let is_admitted = match tenure.owner() {
            _ if self.permissions.reservation(host).is_some() => true,
            // A new host takes its requests from the wildcard above it.
            None => self.wildcard_owner(host, &claim.source).is_none() || self.is_invited(namespace, host),
            // The consent is in the owner's resources, so guests keep their places while those are missing.
            Some(_) if tenure.is_held() => tenure.includes(namespace),
            Some(owner) => owner == namespace || self.has_consent(namespace, host),
        };
        if is_admitted {
            return Ok(());
        }
        if !tenure.is_held() {
            return Err(no_consent(host, namespace));
        }
        let seconds = self.input.settings.host_retention.as_secs();
        let message = format!(
            "{host} stays with its namespace for {seconds} s after its last rule; wait, or reserve it with {HOSTS_ANNOTATION}"
        );
        Err(Objection::new("HostHeld", message))
    }

    /// The redirect and cert-manager's routes are in the namespace of the Gateway, whose plan need not be that of the host.
    /// Any other namespace could obtain the host's certificate with a challenge.
    fn admit_auxiliary(&self, claim: &Claim, host: &Host, plan: &str) -> Verdict {
        if self.is_platform_of(claim.namespace(), host) {
            return Ok(());
        }
        // Narrower hosts inherit such a redirect, so one team's wildcard must not take it from all the others.
        let is_shared = (host.is_any() || host.wildcard_labels().is_some())
            && claim.rules.iter().all(Rule::is_https_redirect)
            && self.permissions.has_shared_gateway(claim.namespace());
        if !is_shared && self.owned(host).is_some() && self.input.plan(claim.namespace()) != Some(plan) {
            return Err(plan_conflict(host, plan));
        }
        self.permissions.check(&claim.source, host, claim.listener)?;
        if is_shared || self.is_invited(claim.namespace(), host) {
            return Ok(());
        }
        Err(no_consent(host, claim.namespace()))
    }

    fn fits(&mut self, claim: &Claim, host: &Host, accepted: &[Claim], reports: &mut Reports) -> bool {
        let is_excluded = accepted.iter().any(|senior| senior.excludes(claim));
        if is_excluded {
            let message = format!("{host} cannot be shared with TLS passthrough");
            self.refuse(&claim.source, host, Objection::new("HostConflict", message), reports);
        }
        !is_excluded
    }

    fn refuse(&mut self, source: &Source, host: &Host, objection: Objection, reports: &mut Reports) {
        reports.refuse(source, objection);
        self.rivals.insert(source.clone());
        self.refused.entry(host.clone()).or_default().insert(source.clone());
    }
}

fn plan_conflict(host: &Host, plan: &str) -> Objection {
    let message = format!("{host} belongs to a namespace with the plan `{plan}`; see the label {PLAN_LABEL}");
    Objection::new("PlanConflict", message)
}

fn no_consent(host: &Host, namespace: &str) -> Objection {
    let message = format!(
        "{host} belongs to another namespace; ask its team to add `{namespace}` to the annotation {GUESTS_ANNOTATION} of its Ingress or route"
    );
    Objection::new("NoConsent", message)
}
