//! Runs one job of the queue, and records its result.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use graticule_node_acme_core::{ErrorCode, Failure, Job, Lookup, Record, Setback, Trouble};
use graticule_node_policy::policy::TenantId;

use super::lookup::{self, NoAnswer};
use super::session::Orderer;

pub(super) async fn run(orderer: Rc<Orderer>, host: String, job: Job) {
    let name = host.clone();
    let finding = orderer.acme.with(move |state, _| {
        let Some(host) = state.inventory.hosts().wanted.get(&name) else {
            state.queue.handle_end(&name);
            return None;
        };
        Some((state.inventory.get(&name).cloned(), host.tenant.clone()))
    });
    let Some((record, tenant)) = finding.await.flatten() else { return };
    let record = Record { host, key: None, ..record.unwrap_or_default() };
    match job {
        Job::Resolve => {
            let found = Box::pin(lookup::look_up(&orderer.acme, &*orderer.zone, &record.host, &tenant)).await;
            note_lookup(&orderer, record.host, found).await;
        }
        Job::Order => Box::pin(order(&orderer, record, tenant)).await,
        Job::Check => Box::pin(check(&orderer, record)).await,
        Job::Revoke => Box::pin(revoke(&orderer, record)).await,
    }
    orderer.job_ended.notify_one();
}

async fn note_lookup(orderer: &Orderer, host: String, found: Lookup) {
    let noting = orderer.acme.with(move |state, now| {
        let progress = state.inventory.get(&host).map(|record| &record.progress);
        if let Some(error) = &found.other_tenant {
            if progress.is_none_or(|progress| progress.error.as_ref() != Some(error)) {
                tracing::warn!(host, "name leads to another tenant; its certificate waits for a DNS record");
            }
        } else if found.addresses.is_empty()
            && !found.is_delegated
            && progress.is_none_or(|progress| !progress.is_unresolved)
        {
            tracing::warn!(host, "name does not resolve; its certificate waits for a DNS record");
        }
        state.queue.handle_lookup(&mut state.inventory, &host, found, now);
    });
    noting.await;
}

async fn order(orderer: &Orderer, record: Record, tenant: TenantId) {
    let Orderer { acme, .. } = orderer;
    let is_issued = record.progress.attempts.orders.iter().any(|order| order.is_finalized);
    let other_tenant =
        if is_issued { Ok(None) } else { lookup::other_tenant(acme, &record.host, &tenant).await };
    let result = match other_tenant {
        Ok(other_tenant @ Some(_)) => {
            return note_lookup(orderer, record.host, Lookup { other_tenant, ..Lookup::default() }).await;
        }
        // A renewal does not depend on this node's resolver, and a first order not for long.
        Err(NoAnswer) if record.certificate.is_none() && record.progress.failures < 2 => Err(vec![Setback {
            directory: String::new(),
            failure: Failure::Other,
            cause: ErrorCode::DnsBroken.into(),
            message: "the lookup of its CNAME has failed, so it may name another tenant".to_owned(),
        }]),
        _ => orderer.order(&record, &tenant).await,
    };
    let host = record.host;
    match &result {
        Ok((certificate, _)) => {
            tracing::info!(host, serial = certificate.serial, "obtained a certificate");
            acme.counts.issued.fetch_add(1, Ordering::Relaxed);
        }
        Err(setbacks) => count_failure(orderer, &host, setbacks),
    }
    let noting = acme.with(move |state, now| {
        state.queue.handle_order(
            &host,
            result.as_ref().map(drop).map_err(|setbacks| Failure::overall(setbacks)),
            now,
        );
        state.inventory.update(&host, |record| match result {
            Ok((certificate, key)) => record.handle_issuance(certificate, key),
            Err(setbacks) => record.handle_setbacks(&setbacks, now),
        });
        state.save();
    });
    noting.await;
}

/// An attempt has not failed if it has asked no CA, or if one is working on its order.
fn count_failure(orderer: &Orderer, host: &str, setbacks: &[Setback]) {
    let asked: Vec<_> = setbacks.iter().filter(|setback| setback.failure != Failure::Held).collect();
    if asked.is_empty() || asked.iter().any(|setback| setback.message.is_empty()) {
        return;
    }
    let error = asked.iter().map(|setback| setback.message.as_str()).collect::<Vec<_>>().join("; ");
    tracing::warn!(host, error, "cannot obtain a certificate");
    let counts = &orderer.acme.counts;
    let is_limited = asked.iter().all(|setback| setback.cause.code == ErrorCode::CaRateLimited);
    if is_limited { &counts.rate_limited } else { &counts.failed }.fetch_add(1, Ordering::Relaxed);
}

async fn check(orderer: &Orderer, checked: Record) {
    let advice = orderer.renewal_advice(&checked).await;
    let interval_s = advice.retry_after_s.unwrap_or(CHECK_INTERVAL_S);
    let noting = orderer.acme.with(move |state, now| {
        state.queue.handle_end(&checked.host);
        state.inventory.update(&checked.host, |record| {
            if record.certificate == checked.certificate {
                record.progress.next_check =
                    now + interval_s.clamp(CHECK_INTERVAL_MIN_S, CHECK_INTERVAL_MAX_S);
                if let Some([start, end]) = advice.window {
                    record.handle_renewal_window(start, end);
                }
            }
        });
    });
    noting.await;
}

async fn revoke(orderer: &Orderer, record: Record) {
    let host = record.host.clone();
    let mut results = Vec::new();
    let mut retry_after_s = 0;
    for certificate in record.unrevoked() {
        let serial = &certificate.serial;
        let trouble = orderer.revoke(&host, certificate).await.err().map(|error| {
            retry_after_s = retry_after_s.max(error.retry_after_s.unwrap_or(0));
            let Trouble { message, cause } = error.trouble(&certificate.directory);
            let message =
                format!("the previous certificate {serial} is replaced, but not revoked yet: {message}");
            Trouble { message, cause }
        });
        let error = trouble.as_ref().map(|trouble| &trouble.message);
        tracing::info!(host, serial, error, "finished a revocation");
        results.push((certificate.clone(), trouble));
    }
    let noting = orderer.acme.with(move |state, now| {
        state.queue.handle_end(&host);
        state.inventory.update(&host, |record| record.handle_revocations(results, retry_after_s, now));
        state.save();
    });
    noting.await;
}

const CHECK_INTERVAL_S: u64 = 6 * 3_600;
const CHECK_INTERVAL_MIN_S: u64 = 60;
const CHECK_INTERVAL_MAX_S: u64 = 24 * 3_600;
