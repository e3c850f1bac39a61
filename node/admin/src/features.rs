//! Describes the state of this node's firewall, webhooks, evidence and archive.

use std::sync::atomic::Ordering;

use graticule_node_api::{FeatureStatus, WebhookStatus};
use graticule_node_waf_core::Health;

use super::AdminState;

/// Also lists the features that are off, so that clients can tell this node from one that does not report.
pub(super) fn list(state: &AdminState) -> [FeatureStatus; 4] {
    [
        status("firewall", firewall(state)),
        status("webhooks", webhooks(&state.webhooks.reports.statuses())),
        status("evidence", evidence(state)),
        status("archive", archive(state)),
    ]
}

/// The state of a feature that is in use.
#[derive(Default)]
struct Report {
    summary: String,
    errors: Vec<String>,
}

fn status(feature: &str, report: Option<Report>) -> FeatureStatus {
    let state = match &report {
        None => "off",
        Some(report) if report.errors.is_empty() => "working",
        Some(_) => "failing",
    };
    let Report { summary, errors } = report.unwrap_or_default();
    FeatureStatus { feature: feature.to_owned(), state: state.to_owned(), summary, errors }
}

fn firewall(state: &AdminState) -> Option<Report> {
    let firewall = &state.shared.firewall;
    let engines = firewall.engines();
    let affected = firewall.affected.load().all.len();
    if engines.is_empty() && affected == 0 {
        return None;
    }
    let up = engines.iter().filter(|engine| engine.health == Health::Up).count();
    let faults =
        engines.iter().filter_map(|engine| Some(format!("{}: {}", engine.address, engine.health.fault()?)));
    let shortage = (affected > 0).then(|| format!("tenants without a usable engine: {affected}"));
    Some(Report {
        summary: format!("{up} of {} engines up, {} requests wait", engines.len(), firewall.waiting()),
        errors: faults.chain(shortage).collect(),
    })
}

fn webhooks(destinations: &[WebhookStatus]) -> Option<Report> {
    let sum = |count: fn(&WebhookStatus) -> u64| destinations.iter().map(count).sum::<u64>();
    let errors = destinations
        .iter()
        .filter_map(|status| Some(format!("{}: {}", status.destination, status.error.as_ref()?)));
    (!destinations.is_empty()).then(|| Report {
        summary: format!(
            "{} events wait, {} delivered, {} abandoned",
            sum(|status| status.pending),
            sum(|status| status.delivered),
            sum(|status| status.abandoned)
        ),
        errors: errors.collect(),
    })
}

fn evidence(state: &AdminState) -> Option<Report> {
    let queue = state.shared.accounting.evidence.get()?;
    let records = queue.records.load(Ordering::Relaxed);
    let gaps = queue.gaps.load(Ordering::Relaxed);
    let error =
        queue.is_failing.load(Ordering::Relaxed).then(|| "records cannot be saved or signed".to_owned());
    Some(Report {
        summary: format!("{records} records signed, {gaps} with gaps"),
        errors: Vec::from_iter(error),
    })
}

fn archive(state: &AdminState) -> Option<Report> {
    let jobs = state.shared.archive()?.job_statuses();
    let errors: Vec<_> =
        jobs.iter().filter_map(|job| Some(format!("{}: {}", job.name, job.failure.as_ref()?))).collect();
    Some(Report { summary: format!("{} of {} tasks fail", errors.len(), jobs.len()), errors })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_that_are_not_configured_are_off() {
        assert_eq!(list(&crate::tests::state().0).map(|status| status.state), ["off"; 4]);
    }

    #[test]
    fn webhooks_fail_if_one_destination_does() {
        let destination = |name: &str, error: Option<&str>| WebhookStatus {
            destination: name.to_owned(),
            pending: 2,
            error: error.map(str::to_owned),
            ..WebhookStatus::default()
        };
        let destinations = [destination("audit", None), destination("billing", Some("status 500"))];
        assert_eq!(status("webhooks", webhooks(&destinations[..1])).state, "working");
        let FeatureStatus { state, summary, errors, .. } = status("webhooks", webhooks(&destinations));
        assert_eq!([state, summary], ["failing", "4 events wait, 0 delivered, 0 abandoned"]);
        assert_eq!(errors, ["billing: status 500"]);
    }
}
