//! Finds tenants whose requests fail, or depart from their own past. Figures are summed over the fleet, so that clients
//! that move between nodes mean nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_api::{Finding, RecentTraffic, Reported, Traffic, UsualTraffic};
use graticule_node_base::Reason;
use graticule_node_base::outcome::RequestResult;

use crate::departure::{has_dropped, has_more_errors, has_more_rejections, has_surged, is_slower};
use crate::kind::{Kind, Severity};
use crate::reports::Reports;
use crate::traffic::{BUSIEST_MAX, is_quiet};
use crate::words::{figure, listed, percent};

/// What all nodes report about one tenant.
#[derive(Debug, Default)]
struct TenantReports<'r>(Vec<&'r Reported<Traffic>>);

#[derive(Clone)]
struct Symptom {
    kind: Kind,
    severity: Severity,
    /// Follows `is` or `are`.
    state: &'static str,
    cause: String,
}

/// Returns the problems of tenants.
pub(crate) fn findings(reports: &Reports) -> Vec<Finding> {
    let mut tenants = BTreeMap::<_, TenantReports<'_>>::new();
    for traffic in reports.traffic.iter().filter(|traffic| traffic.item.is_of_a_tenant()) {
        tenants.entry(&traffic.item.tenant).or_default().0.push(traffic);
    }
    let unlisted = unlisted_rates_max(&reports.traffic);
    // The past of lost nodes is lost with them, while their clients come to the others.
    let lost_factor = reports.nodes.len().max(1) as f64
        / reports.nodes.iter().filter(|node| node.alive).count().max(1) as f64;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let mut quiet = TenantReports(
        reports.traffic.iter().filter(|traffic| traffic.item.tenant == Traffic::OTHER).collect(),
    );
    let mut quiet_with_failures = Vec::new();
    for (&id, tenant) in &tenants {
        let failing = tenant.failing();
        if failing.is_none() && tenant.items().all(|traffic| is_quiet(&traffic.recent)) {
            quiet.0.extend(&tenant.0);
            if tenant.sum(|recent| recent.errors) > 0 {
                quiet_with_failures.push(id);
            }
        }
        let listed_rates = tenant.0.iter().filter_map(|traffic| unlisted.get(traffic.reporter.as_str()));
        let unlisted_per_s = unlisted.values().sum::<f64>() - listed_rates.sum::<f64>();
        let symptoms = [
            failing,
            [tenant.locked_out(), tenant.throttled(), tenant.rejected()]
                .into_iter()
                .flatten()
                .min_by_key(|symptom| symptom.severity),
            tenant.slow(),
            tenant.changed_rate(unlisted_per_s, lost_factor),
        ];
        for symptom in symptoms.into_iter().flatten() {
            groups.entry((symptom.kind, symptom.severity, symptom.state)).or_default().push((id, symptom));
        }
    }
    if quiet_with_failures.len() > SEPARATE_MAX
        && let Some(symptom) = quiet.failing_together()
    {
        let group = groups.entry((symptom.kind, symptom.severity, symptom.state)).or_default();
        group.extend(quiet_with_failures.into_iter().map(|id| (id, symptom.clone())));
    }
    let findings = groups.into_values().flat_map(|group| describe(group, tenants.len()));
    let with_endpoints = |finding: Finding| {
        let failing = finding.tenants.iter().filter_map(|id| tenants.get(id));
        let reports = TenantReports(failing.flat_map(|tenant| tenant.0.iter().copied()).collect());
        let endpoints =
            if Kind::TenantFailing.is_of(&finding) { reports.failed_endpoints() } else { Vec::new() };
        Finding { endpoints, ..finding }
    };
    findings.map(with_endpoints).collect()
}

/// Returns whether most failures of these tenants are responses of their backends, which no outage or delay explains.
pub(crate) fn fail_by_responses(reports: &Reports, ids: &[String]) -> bool {
    let tenants =
        TenantReports(reports.traffic.iter().filter(|traffic| ids.contains(&traffic.item.tenant)).collect());
    let reasons = Reason::ALL.into_iter().filter(|reason| reason.row().status >= 500);
    let refused: u64 = reasons.map(|reason| tenants.sum(|recent| refusals(recent, reason))).sum();
    (refused + tenants.failures(RequestResult::TimedOut)) * 2 < tenants.sum(|recent| recent.errors)
}

/// Returns a finding for each tenant, or one for all if they are many. `active` tenants have reported traffic.
fn describe(group: Vec<(&String, Symptom)>, active: usize) -> Vec<Finding> {
    if let Some((id, first)) = group.first().filter(|_| group.len() > SEPARATE_MAX) {
        let Symptom { kind, severity, state, cause } = first;
        let summary = format!("{} tenants are {state}", group.len());
        // One tenant may have changed its own DNS records, but not many at once. Nor do most lose their keys at once.
        let severity = match kind {
            Kind::TrafficDropped => Severity::Warning,
            Kind::TenantLockedOut if *state == LOCKED_OUT && group.len() * 2 >= active => Severity::Critical,
            _ => *severity,
        };
        let finding = kind.finding(severity, "", summary, format!("{id}, for example: {cause}"));
        let tenants = group.iter().map(|(id, _)| (*id).clone()).collect();
        return vec![Finding {
            subject: format!("many ({}, {state})", finding.severity),
            tenants,
            ..finding
        }];
    }
    let one = |(id, Symptom { kind, severity, state, cause }): (&String, _)| Finding {
        tenants: vec![id.clone()],
        ..kind.finding(severity, id, format!("tenant {id} is {state}"), cause)
    };
    group.into_iter().map(one).collect()
}

/// Returns, for each node that does not list all its tenants, the highest rate that one of the others can have.
fn unlisted_rates_max(traffic: &[Reported<Traffic>]) -> BTreeMap<&str, f64> {
    let mut rates = BTreeMap::<_, Vec<_>>::new();
    for Reported { reporter, item, .. } in traffic.iter().filter(|traffic| traffic.item.is_of_a_tenant()) {
        rates.entry(reporter.as_str()).or_default().push(item.received_per_s + item.served_per_s);
    }
    let bound = |(node, mut rates): (_, Vec<f64>)| {
        rates.sort_by(|one, other| other.total_cmp(one));
        Some((node, *rates.get(BUSIEST_MAX - 1)?))
    };
    rates.into_iter().filter_map(bound).collect()
}

impl TenantReports<'_> {
    fn failing(&self) -> Option<Symptom> {
        let share = self.share(|recent| recent.errors.into())?;
        let has_risen =
            self.usual(|usual| usual.error_share).is_some_and(|usual| has_more_errors(share, usual));
        (share >= FAILED_SHARE_MIN || has_risen)
            .then(|| self.failure(share, "5xx from its backends or fixed responses"))
    }

    /// Judges the reports of many tenants, none of which has enough requests alone.
    fn failing_together(&self) -> Option<Symptom> {
        let share =
            self.sum(|recent| recent.errors) as f64 / self.sum(|recent| recent.received).max(1) as f64;
        // Nodes do not report the refusals of unlisted tenants, so the source of these errors can be unknown.
        let symptom = (share >= FAILED_SHARE_MIN).then(|| self.failure(share, "5xx"))?;
        Some(Symptom { cause: format!("{}, counted over all quiet tenants", symptom.cause), ..symptom })
    }

    /// `otherwise` describes the 5xx that no refusal explains.
    fn failure(&self, share: f64, otherwise: &str) -> Symptom {
        // Nodes of earlier releases report no results, and only 5xx.
        let most = RequestResult::FAILURES.into_iter().rev().max_by_key(|result| self.failures(*result));
        let mut cause = match most {
            Some(RequestResult::GrpcError) => format!("{} get gRPC errors", percent(share)),
            Some(RequestResult::Broken) => format!("{} get bodies that break off", percent(share)),
            Some(RequestResult::TimedOut) => format!("{} time out at their clients", percent(share)),
            _ => self.cause(share, |reason| reason.row().status >= 500, otherwise),
        };
        // All calls of gRPC are POST requests, as are all requests of some other tenants.
        if share < 0.9 && most != Some(RequestResult::GrpcError) && self.fails_only_writes() {
            cause.push_str("; only writes fail");
        }
        Symptom {
            kind: Kind::TenantFailing,
            severity: Severity::critical_if(share >= 0.5),
            state: "failing",
            cause,
        }
    }

    fn fails_only_writes(&self) -> bool {
        let endpoints = || self.items().flat_map(|traffic| &traffic.recent.failed_endpoints);
        let is_write = |endpoint: &str| matches!(method(endpoint), "POST" | "PUT" | "PATCH" | "DELETE");
        endpoints().map(|(_, count)| u64::from(*count)).sum::<u64>() >= WRITES_MIN
            && endpoints().all(|(endpoint, _)| is_write(endpoint))
    }

    /// Returns the endpoints with the most failures. A method alone is named only if none of its paths is known.
    fn failed_endpoints(&self) -> Vec<String> {
        let mut counts = BTreeMap::<_, u64>::new();
        for (endpoint, count) in self.items().flat_map(|traffic| &traffic.recent.failed_endpoints) {
            *counts.entry(endpoint.as_str()).or_default() += u64::from(*count);
        }
        let has_paths = |name: &str| counts.keys().any(|other| *other != name && method(other) == name);
        let mut endpoints: Vec<_> =
            counts.keys().copied().filter(|name| name.contains(' ') || !has_paths(name)).collect();
        endpoints.sort_by_key(|name| Reverse(counts[name]));
        endpoints.into_iter().take(ENDPOINTS_MAX).map(str::to_owned).collect()
    }

    fn locked_out(&self) -> Option<Symptom> {
        let (share, reason) = self.refused(|reason| matches!(reason.row().status, 401 | 403))?;
        // One consumer among many may have a wrong key.
        let has_risen = || self.usual(|usual| usual.rejected_share).is_some_and(|usual| share >= usual * 3.0);
        let (severity, state) = match share {
            0.05..0.5 if is_self_inflicted(reason) && has_risen() => (Severity::Notice, "partly locked out"),
            ..0.5 => return None,
            _ if reason == Reason::TenantSuspended => (Severity::Notice, "suspended"),
            ..0.9 => (Severity::Warning, "partly locked out"),
            _ => (Severity::Critical, LOCKED_OUT),
        };
        let severity = if is_self_inflicted(reason) { Severity::Notice } else { severity };
        Some(Symptom { kind: Kind::TenantLockedOut, severity, state, cause: refusal(share, reason) })
    }

    fn throttled(&self) -> Option<Symptom> {
        let (share, reason) =
            self.refused(|reason| reason.row().status == 429).filter(|(share, _)| *share >= 0.05)?;
        let budgets = self
            .items()
            .map(|traffic| &traffic.recent.exceeded_budgets)
            .max_by_key(|budgets| budgets.len())?;
        let cause = if reason == Reason::BudgetExceeded && !budgets.is_empty() {
            format!("{} get 429 {reason}: {}", percent(share), listed(budgets))
        } else {
            refusal(share, reason)
        };
        Some(Symptom {
            kind: Kind::TenantThrottled,
            severity: if is_self_inflicted(reason) {
                Severity::Notice
            } else {
                Severity::critical_if(share >= 0.99)
            },
            state: "throttled",
            cause,
        })
    }

    fn rejected(&self) -> Option<Symptom> {
        let share = self.share(|recent| {
            let own = Reason::ALL.into_iter().filter(|reason| is_self_inflicted(*reason));
            own.fold(recent.rejected, |rest, reason| rest.saturating_sub(refusals(recent, reason))).into()
        })?;
        let is_rejection = |reason: Reason| reason.row().status / 100 == 4 && !is_self_inflicted(reason);
        let has_risen =
            self.usual(|usual| usual.rejected_share).is_some_and(|usual| has_more_rejections(share, usual));
        (share >= 0.9 || has_risen).then(|| Symptom {
            kind: Kind::TenantRejected,
            severity: Severity::Warning,
            state: "rejecting requests",
            cause: self.cause(share, is_rejection, "4xx from its backends, authorizer or fixed responses"),
        })
    }

    fn slow(&self) -> Option<Symptom> {
        let both = |traffic: &Traffic| traffic.recent.p50_ms.zip(traffic.usual.p50_ms);
        let p50_ms = self.mean(|traffic| Some(both(traffic)?.0))?;
        let usual_ms = self.mean(|traffic| Some(both(traffic)?.1))?;
        let slow_backends = self.0.iter().find(|Reported { item, .. }| {
            item.recent
                .served_p50_ms
                .zip(item.usual.served_p50_ms)
                .is_some_and(|(ms, usual_ms)| is_slower(ms, usual_ms))
        });
        is_slower(p50_ms, usual_ms).then(|| {
            let place = slow_backends.map_or_else(
                || "the way to its backends is longer".to_owned(),
                |traffic| format!("slow backends in {}, or slow transfers", traffic.reporter_region),
            );
            let cause = format!("median {} ms, usually {} ms; {place}", figure(p50_ms), figure(usual_ms));
            Symptom { kind: Kind::TenantSlow, severity: Severity::Warning, state: "slower than usual", cause }
        })
    }

    /// `unlisted_per_s` may arrive at nodes that do not list the tenant.
    fn changed_rate(&self, unlisted_per_s: f64, lost_factor: f64) -> Option<Symptom> {
        let ranges = self.items().filter_map(|traffic| traffic.usual.received_per_s);
        let [low, high] =
            ranges.reduce(|[low, high], [more_low, more_high]| [low + more_low, high + more_high])?;
        let rate: f64 = self.items().map(|traffic| traffic.received_per_s).sum();
        // A node that has just started cannot say whether its requests are new.
        let comparable = self.items().filter(|traffic| traffic.usual.received_per_s.is_some());
        let comparable: f64 = comparable.map(|traffic| traffic.received_per_s).sum();
        let (kind, severity, state, usual) = if has_dropped(rate + unlisted_per_s, low + unlisted_per_s) {
            (Kind::TrafficDropped, Severity::Notice, "much quieter than usual", low)
        } else if has_surged(comparable + unlisted_per_s, high * lost_factor + unlisted_per_s) {
            (Kind::TrafficSurged, Severity::Notice, "much busier than usual", high)
        } else {
            return None;
        };
        Some(Symptom {
            kind,
            severity,
            state,
            cause: format!("clients send {} requests/s, usually {}", figure(rate), figure(usual)),
        })
    }

    /// Explains a `share` of the requests: by refusals for the selected reasons, or else by what they get `otherwise`.
    fn cause(&self, share: f64, is_selected: impl Fn(Reason) -> bool, otherwise: &str) -> String {
        match self.refused(is_selected) {
            Some((refused, reason)) if refused * 2.0 >= share => refusal(refused, reason),
            _ => format!("{} get {otherwise}", percent(share)),
        }
    }

    /// Returns the share of requests that are refused for the selected reasons, and the most frequent one.
    fn refused(&self, is_selected: impl Fn(Reason) -> bool) -> Option<(f64, Reason)> {
        let reasons = || Reason::ALL.into_iter().filter(|reason| is_selected(*reason));
        let share = self.share(|recent| reasons().map(|reason| u64::from(refusals(recent, reason))).sum())?;
        Some((share, reasons().max_by_key(|reason| self.sum(|recent| refusals(recent, *reason)))?))
    }

    fn failures(&self, result: RequestResult) -> u64 {
        self.sum(|recent| recent.failures.get(result.into_str()).copied().unwrap_or(0))
    }

    /// Returns the share of the counted requests, unless they are too few to mean anything.
    fn share(&self, count: impl Fn(&RecentTraffic) -> u64) -> Option<f64> {
        if self.items().map(|traffic| count(&traffic.recent)).sum::<u64>() < REQUESTS_MIN {
            return None;
        }
        self.mean(|traffic| Some(count(&traffic.recent) as f64 / f64::from(traffic.recent.received.max(1))))
    }

    fn sum(&self, count: impl Fn(&RecentTraffic) -> u32) -> u64 {
        self.items().map(|traffic| u64::from(count(&traffic.recent))).sum()
    }

    fn usual(&self, value: impl Fn(&UsualTraffic) -> Option<f64>) -> Option<f64> {
        self.mean(|traffic| value(&traffic.usual))
    }

    /// Returns the mean of the nodes that have a value, weighted by their request rates.
    fn mean(&self, value: impl Fn(&Traffic) -> Option<f64>) -> Option<f64> {
        let mut sum = 0.0;
        let mut weights = 0.0;
        for traffic in self.items() {
            if let Some(value) = value(traffic) {
                let weight = f64::from(traffic.recent.received) / traffic.recent.seconds.max(1.0);
                sum += value * weight;
                weights += weight;
            }
        }
        (weights > 0.0).then(|| sum / weights)
    }

    fn items(&self) -> impl Iterator<Item = &Traffic> {
        self.0.iter().map(|traffic| &traffic.item)
    }
}

/// Returns whether a refusal only enforces what the customer has agreed to.
fn is_self_inflicted(reason: Reason) -> bool {
    use Reason::{
        BudgetExceeded, ConsumerExpired, ConsumerNotPermitted, ConsumerPending, ConsumerUnknown,
        TenantSuspended,
    };
    matches!(
        reason,
        BudgetExceeded
            | ConsumerExpired
            | ConsumerNotPermitted
            | ConsumerPending
            | ConsumerUnknown
            | TenantSuspended
    )
}

fn refusals(recent: &RecentTraffic, reason: Reason) -> u32 {
    recent.refusals.get(reason.row().label).copied().unwrap_or(0)
}

fn method(endpoint: &str) -> &str {
    endpoint.split(' ').next().unwrap_or_default()
}

fn refusal(share: f64, reason: Reason) -> String {
    format!("{} get {} {reason}: {}", percent(share), reason.row().status, reason.row().title)
}

const LOCKED_OUT: &str = "locked out";
const ENDPOINTS_MAX: usize = 5;
/// Fewer failures could all be writes by chance.
const WRITES_MIN: u64 = 5;
const FAILED_SHARE_MIN: f64 = 0.05;
const REQUESTS_MIN: u64 = 3;
/// More tenants with the same problem probably have a common cause.
const SEPARATE_MAX: usize = 5;
