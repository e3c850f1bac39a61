//! What has become of the publication of each tenant, and what that means for each resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{Name, Source};
use crate::report::{Details, Objection, Report};
use crate::tenant::Tenant;
use crate::translation::Translation;

/// The last successful and the last failed publication of each tenant, by its id.
#[derive(Debug, Default)]
pub struct PublishResults {
    served: BTreeMap<String, (Arc<Tenant>, Served)>,
    /// The last attempts, if they have failed.
    failed: BTreeMap<String, (Arc<Tenant>, Failure)>,
}

/// A successful publication: all live nodes use the tenant's document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Served {
    /// Why the rules of some sources are closed in it.
    pub refused: BTreeMap<Source, String>,
    /// Why the nodes lack its certificate.
    pub certificate_error: Option<String>,
}

/// Why the nodes do not use the document that the controller wants for a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// They may later, and have the previous one until then.
    Pending(String),
    /// They have returned to the previous one.
    RolledBack(String),
    /// They have none of this controller.
    Refused(Objection),
}

/// Whether the rules of a resource are in force. Later variants outweigh earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Served,
    /// A call has failed, and the controller does not know what the nodes have had before.
    Unverified(String),
    Pending(String),
    /// A publication has not ended.
    Waiting,
    Refused(Objection),
}

impl PublishResults {
    pub fn record(&mut self, tenant: Arc<Tenant>, result: Result<Served, Failure>) {
        match result {
            Ok(served) => {
                self.failed.remove(&tenant.id);
                self.served.insert(tenant.id.clone(), (tenant, served));
            }
            Err(failure) => {
                if matches!(failure, Failure::Refused(_)) {
                    self.served.remove(&tenant.id);
                }
                self.failed.insert(tenant.id.clone(), (tenant, failure));
            }
        }
    }

    pub fn forget(&mut self, id: &str) {
        self.served.remove(id);
        self.failed.remove(id);
    }

    /// Returns the last translation of a tenant that all live nodes have used.
    pub fn served(&self, id: &str) -> Option<&Arc<Tenant>> {
        self.served.get(id).map(|(tenant, _)| tenant)
    }

    /// Returns whether any attempt for a tenant has ended.
    pub fn knows(&self, id: &str) -> bool {
        self.served.contains_key(id) || self.failed.contains_key(id)
    }

    /// Returns the number of tenants that lack a rule or their certificate, or are not published at all.
    pub fn failing_tenants(&self) -> usize {
        let served = self.served.iter().filter(|(id, _)| !self.failed.contains_key(*id));
        self.failed.len() + served.filter(|(_, (_, served))| *served != Served::default()).count()
    }

    pub(crate) fn outcome(&self, report: &Report, translation: &Translation) -> Outcome {
        if let Details::Policy { routes, .. } = &report.details {
            let routes = routes.iter().filter_map(|key| translation.reports.get(key));
            return routes.map(|route| self.outcome(route, translation)).min().unwrap_or(Outcome::Served);
        }
        let tenants = report.tenants.iter().filter_map(|id| translation.tenants.get(id));
        let outcomes = tenants.map(|tenant| self.outcome_at(&report.source, tenant));
        outcomes.chain(report.objection.clone().map(Outcome::Refused)).max().unwrap_or(Outcome::Served)
    }

    /// Compares only the rules of `source`, so that constant changes of other routes do not delay its status.
    fn outcome_at(&self, source: &Source, wanted: &Tenant) -> Outcome {
        let served = self.served.get(&wanted.id);
        if let Some((tenant, served)) = served
            && tenant.agrees_about(source, wanted)
        {
            return served.refused.get(source).map_or(Outcome::Served, |reason| {
                let message =
                    format!("a rule for {} is closed, because the nodes refuse it: {reason}", wanted.host);
                Outcome::Refused(Objection::new("UnsupportedValue", message))
            });
        }
        match self.failed.get(&wanted.id).filter(|(tenant, _)| tenant.agrees_about(source, wanted)) {
            None => Outcome::Waiting,
            Some((_, Failure::Pending(message))) if served.is_none() => Outcome::Unverified(message.clone()),
            Some((_, Failure::Pending(message))) => Outcome::Pending(message.clone()),
            Some((_, Failure::RolledBack(message))) => {
                Outcome::Refused(Objection::new("RolledBack", message))
            }
            Some((_, Failure::Refused(objection))) => Outcome::Refused(objection.clone()),
        }
    }

    /// Returns the Secrets of a Gateway or Ingress that the nodes lack, each with the reason.
    pub(crate) fn certificate_errors<'a>(
        &'a self,
        report: &'a Report,
    ) -> impl Iterator<Item = (&'a Name, String)> {
        let has_secrets = matches!(report.details, Details::Gateway { .. } | Details::Ingress);
        let served = has_secrets.then(|| self.served.values()).into_iter().flatten();
        served.filter_map(|(tenant, served)| {
            let error = served.certificate_error.as_ref()?;
            let certificate = tenant.certificate.as_ref().filter(|one| one.source == report.source)?;
            let message =
                format!("the Secret {} is not in use for {}: {error}", certificate.secret, tenant.host);
            Some((&certificate.secret, message))
        })
    }
}
