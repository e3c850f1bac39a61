//! The replaced certificates of a host that are still to be revoked.

use std::time::Duration;

use graticule_node_base::backoff::Backoff;

use crate::cause::Trouble;
use crate::record::{Certificate, Record, Request, Revocations};

impl Record {
    /// Notes an operator's request. One to revoke also repeats the revocations that have failed.
    pub fn handle_request(&mut self, request: Request) {
        self.end_backoff();
        let progress = &mut self.progress;
        progress.request = progress.request.max(Some(request));
        progress.error = None;
        progress.cause = None;
        progress.failures = 0;
        progress.next_attempt = 0;
        if request == Request::RenewAndRevoke {
            progress.attempts.revocations.next_attempt = 0;
        }
    }

    /// Returns the certificates to revoke, the most recently replaced one first.
    pub fn unrevoked(&self) -> impl Iterator<Item = &Certificate> {
        self.progress.revoking.as_deref().into_iter().chain(&self.progress.attempts.revocations.failed)
    }

    /// Ends an attempt to revoke. Certificates with an error are tried again until they expire.
    pub fn handle_revocations(
        &mut self,
        results: Vec<(Certificate, Option<Trouble>)>,
        retry_after_s: u64,
        now: u64,
    ) {
        let progress = &mut self.progress;
        let revocations = &mut progress.attempts.revocations;
        let shown = revocations.trouble.take().map(|trouble| trouble.message);
        for (mut certificate, trouble) in results {
            let is_same = |other: &Certificate| {
                (&other.directory, &other.serial) == (&certificate.directory, &certificate.serial)
            };
            progress.revoking.take_if(|revoking| is_same(revoking));
            revocations.failed.retain(|failed| !is_same(failed));
            let Some(trouble) = trouble else { continue };
            if now < certificate.expires {
                // The CA needs no issuers, and a record has a limited size.
                let leaf_end = certificate.chain.find(END_OF_LEAF).map(|at| at + END_OF_LEAF.len());
                certificate.chain.truncate(leaf_end.unwrap_or(usize::MAX));
                revocations.failed.push(certificate);
                revocations.trouble = Some(trouble);
            }
        }
        revocations.failed.truncate(FAILED_MAX);
        // The region that has ordered the first one makes the next attempt.
        if revocations.failed.is_empty() {
            *revocations = Revocations::default();
        } else {
            revocations.failed.rotate_left(1);
            let backoff = BACKOFF.delay(revocations.failures).as_secs();
            revocations.next_attempt = now + backoff.max(retry_after_s);
            revocations.failures = revocations.failures.saturating_add(1);
        }
        if revocations.trouble.is_some() || progress.error == shown {
            progress.error = revocations.trouble.as_ref().map(|trouble| trouble.message.clone());
            progress.cause = revocations.trouble.as_ref().map(|trouble| trouble.cause);
        }
    }

    pub(crate) fn is_revocation_due(&self, now: u64) -> bool {
        let revocations = &self.progress.attempts.revocations;
        if self.progress.revoking.is_some() {
            let obtained = self.certificate.as_ref().map_or(0, |certificate| certificate.obtained);
            now.abs_diff(obtained) >= SPREAD_S
        } else {
            !revocations.failed.is_empty() && now >= revocations.next_attempt
        }
    }
}

/// The time in which the new certificate reaches all nodes.
const SPREAD_S: u64 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_hours(1));
const FAILED_MAX: usize = 16;
const END_OF_LEAF: &str = "-----END CERTIFICATE-----";
