//! Runs one job of the queue, and records its result.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_acme_core::{Failure, Job, Record};
use tokio::time::timeout;

use super::dns01;
use super::order::Orderer;

pub(super) async fn run(orderer: Rc<Orderer>, host: String, job: Job) {
    let name = host.clone();
    let record = orderer.acme.with(move |state, _| state.inventory.get(&name).cloned()).await.flatten();
    let record = Record { host, key: None, ..record.unwrap_or_default() };
    match job {
        Job::Resolve => resolve(&orderer, record.host).await,
        Job::Order => Box::pin(order(&orderer, record)).await,
        Job::Check => Box::pin(check(&orderer, record)).await,
        Job::Revoke => Box::pin(revoke(&orderer, record)).await,
    }
    orderer.job_ended.notify_one();
}

async fn resolve(orderer: &Orderer, host: String) {
    let is_delegated = dns01::delegate_of(&orderer.acme, &*orderer.zone, &host).await.is_some();
    let mut addresses = Vec::new();
    if !is_delegated
        && !host.starts_with("*.")
        && let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, orderer.acme.world.names.lookup(&host)).await
    {
        addresses = found.addresses;
    }
    addresses.truncate(ADDRESSES_MAX);
    let noting = orderer.acme.with(move |state, now| {
        if addresses.is_empty()
            && !is_delegated
            && state.inventory.get(&host).is_none_or(|record| !record.progress.is_unresolved)
        {
            tracing::warn!(host, "name does not resolve; its certificate waits for a DNS record");
        }
        state.queue.handle_delegation(&host, is_delegated);
        state.queue.handle_lookup(&mut state.inventory, &host, addresses, now);
    });
    noting.await;
}

async fn order(orderer: &Orderer, record: Record) {
    let counts = &orderer.acme.counts;
    let result = orderer.order(&record).await;
    let host = record.host;
    let count = match &result {
        Ok((certificate, _)) => {
            tracing::info!(host, serial = certificate.serial, "obtained a certificate");
            &counts.issued
        }
        Err(error) => {
            tracing::warn!(host, error = error.message, "cannot obtain a certificate");
            if matches!(error.failure, Failure::RateLimited { .. }) {
                &counts.rate_limited
            } else {
                &counts.failed
            }
        }
    };
    count.fetch_add(1, Ordering::Relaxed);
    let noting = orderer.acme.with(move |state, now| {
        state.queue.handle_order(&host, result.as_ref().map(drop).map_err(|error| error.failure), now);
        state.inventory.update(&host, |record| match result {
            Ok((certificate, key)) => record.handle_issuance(certificate, key),
            Err(error) => record.handle_failure(error.failure, error.message, now),
        });
        state.save();
    });
    noting.await;
}

async fn check(orderer: &Orderer, checked: Record) {
    let advice = orderer.renewal_advice(&checked).await;
    let interval_s = advice.as_ref().and_then(|advice| advice.retry_after_s).unwrap_or(CHECK_INTERVAL_S);
    let noting = orderer.acme.with(move |state, now| {
        state.queue.handle_end(&checked.host);
        state.inventory.update(&checked.host, |record| {
            if record.certificate == checked.certificate {
                record.progress.next_check =
                    now + interval_s.clamp(CHECK_INTERVAL_MIN_S, CHECK_INTERVAL_MAX_S);
                if let Some(advice) = advice {
                    record.handle_renewal_window(advice.start, advice.end);
                }
            }
        });
    });
    noting.await;
}

async fn revoke(orderer: &Orderer, Record { host, progress, .. }: Record) {
    let certificate = progress.revoking.unwrap_or_default();
    let error = orderer.revoke(&host, &certificate).await.err().map(|error| {
        format!(
            "the previous certificate {} is replaced, but not revoked: {}",
            certificate.serial, error.message
        )
    });
    tracing::info!(host, serial = certificate.serial, error, "finished a revocation");
    let noting = orderer.acme.with(move |state, _| {
        state.queue.handle_end(&host);
        state.inventory.update(&host, |record| {
            record.progress.revoking = None;
            record.progress.error = error;
        });
    });
    noting.await;
}

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const ADDRESSES_MAX: usize = 16;
const CHECK_INTERVAL_S: u64 = 6 * 3_600;
const CHECK_INTERVAL_MIN_S: u64 = 60;
const CHECK_INTERVAL_MAX_S: u64 = 24 * 3_600;
