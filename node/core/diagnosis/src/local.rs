//! What only a node itself can find: problems of its files, certificates and budgets.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use graticule_node_api::{Budget, Domain, DomainActor, Finding, Reload, WebhookStatus};
use graticule_node_base::validity::{Expiry, Validity};

pub use crate::backends::{findings as backends, is_impaired};
use crate::kind::{Kind, NAMES_MAX, Severity};
use crate::words::{format_duration, listed};

/// A certificate that a node presents.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// Such as `certificate shop`.
    pub name: String,
    /// Who will refuse it: `clients` or `peers`.
    pub verifiers: &'static str,
    pub validity: Validity,
}

/// A host whose key a node has, although its region may not receive the tenant.
#[derive(Debug, Clone)]
pub struct KeyOutside {
    pub tenant: String,
    pub host: String,
    /// The file of the certificate.
    pub certificate: String,
}

/// Returns the certificates that are closest to their end at `now_s`, by their lifetimes.
pub fn certificates(mut certificates: Vec<Certificate>, now_s: u64) -> Vec<Finding> {
    certificates.retain(|certificate| certificate.validity.expiry(now_s).is_some());
    certificates.sort_by_key(|Certificate { validity, .. }| (validity.expiry(now_s), validity.expires_s));
    let finding = |Certificate { name, verifiers, validity }| {
        let expires_s = validity.expires_s;
        let left = Duration::from_secs(expires_s.saturating_sub(now_s));
        let severity = match validity.expiry(now_s)? {
            Expiry::Imminent => Severity::Critical,
            Expiry::Near => Severity::Warning,
            Expiry::Due => Severity::Notice,
        };
        let state = if left.is_zero() {
            "has expired".to_owned()
        } else {
            format!("expires in {}", format_duration(left))
        };
        let cause =
            format!("not renewed; {verifiers} refuse it from {} UTC", Domain::shown_time(Some(expires_s)));
        Some(Kind::CertificateExpires.finding(severity, &name, format!("{name} {state}"), cause))
    };
    certificates.into_iter().take(CERTIFICATES_MAX).filter_map(finding).collect()
}

/// Returns one finding for all tenants whose uploaded keys no node has.
pub fn lost_keys(mut tenants: Vec<String>) -> Option<Finding> {
    if tenants.is_empty() {
        return None;
    }
    let summary = format!("no node has the uploaded key of {}", listed(&tenants));
    let cause =
        "its nodes are gone, or a change of the documents has deleted it; upload the certificate again"
            .to_owned();
    tenants.truncate(NAMES_MAX);
    Some(Finding { tenants, ..Kind::KeyLost.finding(Severity::Warning, "uploads", summary, cause) })
}

/// Returns the problem of a tenant whose clients follow the redirect to HTTPS, and arrive in cleartext again.
pub fn redirect_loop(tenant: &str) -> Finding {
    let summary = format!("clients of {tenant} are redirected to HTTPS in a loop");
    let cause =
        "a proxy seems to end TLS, but it is not trusted or does not send `X-Forwarded-Proto`".to_owned();
    Finding {
        tenants: vec![tenant.to_owned()],
        ..Kind::RedirectLoop.finding(Severity::Warning, tenant, summary, cause)
    }
}

/// Returns one finding for all keys that a node of `region` must not have.
pub fn keys_outside(region: &str, keys: &[KeyOutside]) -> Option<Finding> {
    if keys.is_empty() {
        return None;
    }
    let distinct =
        |part: fn(&KeyOutside) -> &String| Vec::from_iter(keys.iter().map(part).collect::<BTreeSet<_>>());
    let summary =
        format!("the key of {} is in {region}, which may not receive it", listed(&distinct(|key| &key.host)));
    let cause = format!("covered by {}", listed(&distinct(|key| &key.certificate)));
    Some(Finding {
        tenants: distinct(|key| &key.tenant).into_iter().take(NAMES_MAX).cloned().collect(),
        region: Some(region.to_owned()),
        ..Kind::KeyOutsideRegions.finding(Severity::Warning, region, summary, cause)
    })
}

/// Returns the automatic certificates that should have been issued or renewed. Those that only the owners of their domains
/// can help are a notice.
pub fn domains(domains: &[Domain], now_s: u64) -> Vec<Finding> {
    let mut failing: Vec<_> =
        domains.iter().filter(|domain| matches!(domain.state.as_str(), "failed" | "overdue")).collect();
    failing.sort_by_key(|domain| domain.expires.unwrap_or(u64::MAX));
    let (of_customers, own): (Vec<_>, Vec<_>) = failing
        .into_iter()
        .partition(|domain| domain.cause.as_ref().is_some_and(|cause| cause.actor == DomainActor::Customer));
    let is_urgent = own.iter().any(|domain| {
        // A renewal is due when about a third of the lifetime is left.
        domain.expires.is_some_and(|expires_s| {
            let lifetime_s =
                domain.renews.map_or(u64::MAX, |at_s| expires_s.saturating_sub(at_s).saturating_mul(3));
            let validity = Validity { begins_s: expires_s.saturating_sub(lifetime_s), expires_s };
            validity.expiry(now_s) == Some(Expiry::Imminent)
        })
    });
    let findings = [
        failing_orders(Kind::CertificateOrderFails, Severity::critical_if(is_urgent), &own),
        failing_orders(Kind::DomainMisconfigured, Severity::Notice, &of_customers),
    ];
    findings.into_iter().flatten().collect()
}

fn failing_orders(kind: Kind, severity: Severity, failing: &[&Domain]) -> Option<Finding> {
    let first = failing.first()?;
    let hosts: Vec<_> = failing.iter().map(|domain| &domain.host).collect();
    let summary = format!("no new certificate for {}", listed(&hosts));
    let cause = first.error.clone().unwrap_or_else(|| "its renewal is overdue".to_owned());
    let tenants = failing.iter().take(NAMES_MAX).map(|domain| domain.tenant.clone()).collect();
    Some(Finding { tenants, ..kind.finding(severity, "domains", summary, cause) })
}

/// Why a name server gives no useful answers.
#[derive(Debug, Clone)]
pub enum NameServerFault {
    NotReady,
    /// It reaches no node that has a public address.
    NoNodes,
    /// It knows no public address in the receiving regions of these tenants.
    NoAddresses(Vec<String>),
}

/// Returns the problem of a node that is a name server.
pub fn name_server(node: &str, region: &str, fault: NameServerFault) -> Finding {
    let (severity, cause, mut tenants) = match fault {
        NameServerFault::NotReady => {
            (Severity::Warning, "it is not ready, and answers SERVFAIL".to_owned(), Vec::new())
        }
        NameServerFault::NoNodes => {
            (Severity::Critical, "it reaches no node that has `ingress.public`".to_owned(), Vec::new())
        }
        NameServerFault::NoAddresses(tenants) => {
            let cause = format!(
                "SERVFAIL for {}: no node of their receiving regions has `ingress.public`",
                listed(&tenants)
            );
            (Severity::Critical, cause, tenants)
        }
    };
    tenants.truncate(NAMES_MAX);
    let finding = Kind::NameServerFailing.finding(severity, node, format!("name server {node} fails"), cause);
    Finding { tenants, region: Some(region.to_owned()), ..finding }
}

/// Returns the problem of a zone whose delegation or name servers have `faults`, as resolvers would find them.
pub fn delegation(zone: &str, faults: &[String]) -> Option<Finding> {
    (!faults.is_empty()).then(|| {
        let summary = format!("resolvers cannot use all name servers of {zone}");
        Kind::NameServerFailing.finding(
            Severity::Warning,
            &format!("zone {zone}"),
            summary,
            faults.join("; "),
        )
    })
}

/// Returns the problem of a node that has neither a history nor tenants in its files.
pub fn missing_history(node: &str, region: &str) -> Finding {
    let cause = "it has no history, and reaches no node that has one".to_owned();
    let finding =
        Kind::HistoryMissing.finding(Severity::Critical, node, format!("{node} has no tenants"), cause);
    Finding { region: Some(region.to_owned()), ..finding }
}

/// Returns one finding for all hazards of the documents in force. Each is the name of its file, and its message.
pub fn unsafe_documents(hazards: &[(String, String)]) -> Option<Finding> {
    let (file, message) = hazards.first()?;
    let mut files: Vec<_> = hazards.iter().map(|(file, _)| file.clone()).collect();
    files.dedup();
    let summary = format!("unsafe documents are in force: {}", listed(&files));
    Some(Kind::DocumentUnsafe.finding(Severity::Warning, "documents", summary, format!("{file}: {message}")))
}

/// Returns one finding for all tenants whose secret files a node does not use. Each comes with what to do.
pub fn withheld_files(withheld: &[(String, String)]) -> Option<Finding> {
    let (_, cause) = withheld.first()?;
    let mut tenants: Vec<_> = withheld.iter().map(|(tenant, _)| tenant.clone()).collect();
    let summary = format!("the secret files of {} are not used", listed(&tenants));
    tenants.truncate(NAMES_MAX);
    Some(Finding {
        tenants,
        ..Kind::SecretFilesWithheld.finding(Severity::Warning, "secret files", summary, cause.clone())
    })
}

/// Returns the problem of a node at which the portals of `tenants` fail, or their forms.
pub fn portal(node: &str, region: &str, cause: String, mut tenants: Vec<String>) -> Finding {
    let summary = format!("the portal of {} fails at {node}", listed(&tenants));
    tenants.truncate(NAMES_MAX);
    let finding = Kind::PortalFailing.finding(Severity::Warning, node, summary, cause);
    Finding { tenants, region: Some(region.to_owned()), ..finding }
}

/// A store of the data directory that needs the operator.
#[derive(Debug, Clone)]
pub struct FailingStore {
    /// Its file or folder.
    pub path: &'static str,
    pub cause: String,
    /// Whether it only has data of another node aside, as after a machine was cloned.
    pub is_harmless: bool,
}

/// Returns one finding for all stores of a node, because a disk fails for all of them at once.
pub fn stores(node: &str, region: &str, mut stores: Vec<FailingStore>) -> Option<Finding> {
    stores.sort_by_key(|store| store.is_harmless);
    let severity = if stores.first()?.is_harmless { Severity::Notice } else { Severity::Warning };
    let paths: Vec<_> = stores.iter().map(|store| store.path).collect();
    let summary = format!("{node} has trouble with {}", paths.join(", "));
    let cause = format!("{}: {}", stores[0].path, stores[0].cause);
    Some(Finding {
        region: Some(region.to_owned()),
        ..Kind::StoreFailing.finding(severity, node, summary, cause)
    })
}

/// Returns one finding for all jobs that cannot use the archive. Each comes with its cause.
pub fn archive(region: &str, failures: &[(&str, String)]) -> Option<Finding> {
    let (_, cause) = failures.first()?;
    let jobs: Vec<_> = failures.iter().map(|(job, _)| *job).collect();
    let summary = format!("the archive of {region} fails");
    let cause = format!("{cause}; affects {}", jobs.join(", "));
    let finding = Kind::ArchiveFailing.finding(Severity::Warning, region, summary, cause);
    Some(Finding { region: Some(region.to_owned()), ..finding })
}

/// Returns the problem of a node that cannot write or sign its evidence of residency.
pub fn evidence(node: &str, region: &str) -> Finding {
    let cause = "its disk is full or fails, or its chain or key is unusable".to_owned();
    let finding =
        Kind::EvidenceFailing.finding(Severity::Warning, node, format!("{node} signs no evidence"), cause);
    Finding { region: Some(region.to_owned()), ..finding }
}

/// Returns the problem of a node that has refused a request of `tenant` whose client an untrusted proxy hides.
pub fn unknown_client(node: &str, tenant: &str, proxy: IpAddr) -> Finding {
    let summary = format!("{node} refuses clients behind an untrusted proxy");
    let cause = format!(
        "{proxy} forwards requests but is not in `ingress.trusted`, so `networks` of {tenant} cannot admit its clients"
    );
    Finding {
        tenants: vec![tenant.to_owned()],
        ..Kind::ClientUnknown.finding(Severity::Warning, node, summary, cause)
    }
}

/// Returns the problem of a feed that has no current list, or whose last refresh has failed. `age` is that of the list in
/// use, if there is one.
pub fn feed(name: &str, error: &str, age: Option<Duration>, is_awaited: bool, is_critical: bool) -> Finding {
    let consequence = match age {
        _ if is_awaited => "there is no list, so the node refuses the requests that it might deny".to_owned(),
        Some(age) => format!("the list in use is {} old", format_duration(age)),
        None => "there is no list, so the feed matches no client".to_owned(),
    };
    let summary = format!("the feed {name} is not refreshed");
    Kind::FeedFailing.finding(
        Severity::critical_if(is_critical),
        name,
        summary,
        format!("{error}; {consequence}"),
    )
}

/// Returns the problem of a destination whose events have failed for more than a moment.
pub fn webhook(status: &WebhookStatus, now_s: u64) -> Option<Finding> {
    let is_lasting = status.failing_since_s?.abs_diff(now_s) >= 5;
    let summary = format!("webhooks to {} fail", status.destination);
    let cause = format!("{}; events that wait: {}", status.error.as_ref()?, status.pending);
    is_lasting.then(|| Kind::WebhookFailing.finding(Severity::Warning, &status.destination, summary, cause))
}

/// Returns the problem of `tenants`, whose writes cannot go to their primary in `region`.
pub fn unusable_primary(region: &str, mut tenants: Vec<String>, cause: String) -> Finding {
    let summary = format!("writes of {} cannot go to their primary in {region}", listed(&tenants));
    tenants.truncate(NAMES_MAX);
    Finding {
        tenants,
        region: Some(region.to_owned()),
        ..Kind::PrimaryUnusable.finding(Severity::Critical, region, summary, cause)
    }
}

/// Returns the problem of a node that refuses `tenants` because of their `unconfirmed_max`.
pub fn unconfirmed_rules(node: &str, region: &str, mut tenants: Vec<String>, cause: String) -> Finding {
    let summary =
        format!("{node} refuses {}: it cannot confirm that the rules are current", listed(&tenants));
    tenants.truncate(NAMES_MAX);
    Finding {
        tenants,
        region: Some(region.to_owned()),
        ..Kind::RulesUnconfirmed.finding(Severity::Critical, node, summary, cause)
    }
}

/// Returns the problem of a failed reload. The error is shown without the prefix `directory`, which would leave no room
/// for the rest.
pub fn refused_files(reload: &Reload, directory: &str) -> Option<Finding> {
    (!reload.successful).then(|| {
        let summary = format!("a change of the {} is refused", reload.what);
        let error = reload.errors.first().and_then(|error| error.lines().next()).unwrap_or_default();
        let error = error.strip_prefix(directory).unwrap_or(error);
        let cause = match reload.errors.len() {
            0 | 1 => error.to_owned(),
            count => format!("{count} errors, which `graticule check` lists; the first: {error}"),
        };
        let severity = Severity::critical_if(!reload.absent.is_empty());
        let tenants = reload.absent.iter().chain(&reload.kept).take(NAMES_MAX).cloned().collect();
        Finding { tenants, ..Kind::FilesRefused.finding(severity, &reload.what, summary, cause) }
    })
}

/// Returns the problem of a node whose firewall engines have `faults`, or that has no usable one for `tenants`.
pub fn firewall(node: &str, region: &str, faults: &[String], mut tenants: Vec<String>) -> Option<Finding> {
    let summary = match (tenants.is_empty(), faults.is_empty()) {
        (true, true) => return None,
        (true, false) => format!("a firewall engine of {node} is down"),
        (false, _) => format!("{node} has no usable firewall engine"),
    };
    let cause = faults
        .first()
        .map_or("node.toml has no `waf.engines`; with Helm, set `waf.enabled`", String::as_str)
        .to_owned();
    let severity = Severity::critical_if(!tenants.is_empty());
    tenants.truncate(NAMES_MAX);
    Some(Finding {
        tenants,
        region: Some(region.to_owned()),
        ..Kind::WafEngineDown.finding(severity, node, summary, cause)
    })
}

/// Returns the problem of a provider of models that fails for `tenants`, which are sorted.
pub fn provider(name: &str, region: &str, cause: String, mut tenants: Vec<String>) -> Finding {
    let summary = format!("requests from {region} to the provider {name} fail");
    let finding =
        Kind::ProviderFailing.finding(Severity::Warning, &format!("{name} in {region}"), summary, cause);
    tenants.dedup();
    tenants.truncate(NAMES_MAX);
    Finding { tenants, region: Some(region.to_owned()), ..finding }
}

/// Returns the problem of key files that are unusable or yield no token: those of `owners`, or else the platform's.
pub fn provider_key(name: &str, region: &str, cause: String, owners: Vec<String>) -> Finding {
    let (subject, whose) = if owners.is_empty() {
        (format!("key of {name} in {region}"), "the platform".to_owned())
    } else {
        (format!("tenant keys of {name} in {region}"), listed(&owners))
    };
    let summary = format!("the key of {whose} for the provider {name} fails in {region}");
    Finding { subject, summary, ..provider(name, region, cause, owners) }
}

/// Returns a notice if `tenants` would need the platform's key in `file`. An operator may keep it from a region on purpose.
pub fn missing_provider_key(
    name: &str,
    region: &str,
    file: &str,
    mut tenants: Vec<String>,
) -> Option<Finding> {
    if tenants.is_empty() {
        return None;
    }
    tenants.truncate(NAMES_MAX);
    let summary = format!("the key for the provider {name} is missing in {region}");
    let cause = format!("`backends.secrets` has no `providers/{file}`, so the provider is skipped");
    let finding = Kind::ProviderFailing.finding(
        Severity::Notice,
        &format!("key of {name} in {region}"),
        summary,
        cause,
    );
    Some(Finding { tenants, region: Some(region.to_owned()), ..finding })
}

/// Returns the budgets that are not enforced as written.
pub fn budgets(budgets: &[Budget]) -> Option<Finding> {
    let impaired: Vec<_> = budgets.iter().filter(|budget| budget.warning().is_some()).collect();
    let cause = impaired.first()?.warning()?.to_owned();
    let keys: Vec<_> = impaired.iter().map(|budget| budget.key()).collect();
    let summary = format!("budget {} cannot be enforced exactly", listed(&keys));
    let tenants = impaired.iter().take(NAMES_MAX).map(|budget| budget.tenant.clone()).collect();
    Some(Finding {
        tenants,
        ..Kind::BudgetWithoutLease.finding(Severity::Warning, "budgets", summary, cause)
    })
}

/// More would hide other problems.
const CERTIFICATES_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mistake_of_a_customer_is_a_notice_even_if_its_certificate_has_expired() {
        let domain = |tenant: &str, actor: Option<&str>, expires: u64| Domain {
            tenant: tenant.to_owned(),
            state: "overdue".to_owned(),
            expires: Some(expires),
            cause: actor.map(|actor| serde_json::from_value(json!({"actor": actor, "code": ""})).unwrap()),
            ..Domain::default()
        };
        let late = 9 * 86_400;
        let all = [domain("a", Some("customer"), 0), domain("b", Some("ca"), late), domain("c", None, late)];
        let shown =
            |finding: &Finding| format!("{} {} {}", finding.severity, finding.kind, finding.tenants.concat());
        let found: Vec<_> = domains(&all, 1).iter().map(shown).collect();
        assert_eq!(found, ["warning certificate-order-fails bc", "notice domain-misconfigured a"]);
    }

    #[test]
    fn failing_renewal_becomes_critical_by_the_lifetime() {
        let severity = |renewal_hours: u64, hours_left: u64| {
            let expires_s = 100 * 86_400;
            let domain = Domain {
                state: "overdue".to_owned(),
                expires: Some(expires_s),
                renews: Some(expires_s - renewal_hours * 3_600),
                ..Domain::default()
            };
            domains(&[domain], expires_s - hours_left * 3_600).remove(0).severity
        };
        assert_eq!(
            [severity(720, 40), severity(48, 40), severity(48, 3)],
            ["critical", "warning", "critical"]
        );
    }
}
