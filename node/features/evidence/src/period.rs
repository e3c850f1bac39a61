//! The *open period*: the time since the node's last signed record, and the counts and peers that the next record will state.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_evidence_core::{Activity, CLOCK_TOLERANCE_S, Sighting, Subject};
use graticule_node_policy::policy::{Life, Tenant, TenantId};
use graticule_node_state::ErasedLives;
use serde::{Deserialize, Serialize};

use crate::frames::{Reader, put_field};

/// What is kept for a tenant belongs to its id and its life.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TenantLife {
    pub(crate) id: TenantId,
    pub(crate) life: Life,
}

#[derive(Default)]
pub(crate) struct OpenPeriod {
    pub(crate) heading: Heading,
    pub(crate) seen: BTreeSet<Sighting>,
    pub(crate) tenants: BTreeMap<TenantLife, Activity>,
    /// What the journal lacks of `seen` and `tenants`.
    pub(crate) unsaved_seen: BTreeSet<Sighting>,
    pub(crate) unsaved: BTreeMap<TenantLife, Activity>,
    /// When each node of `seen` was last alive.
    pub(crate) last_seen_s: BTreeMap<String, u64>,
    /// Whether it has to be signed, because `seen` would otherwise confirm a time in which the node was cut off.
    pub(crate) is_over: bool,
}

/// The facts of a period that do not concern tenants or peers. Times are seconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heading {
    pub(crate) start_s: u64,
    /// Everything before this time has been collected from all workers.
    pub(crate) complete_s: u64,
    /// The generation of the process that counts.
    pub(crate) run: u64,
    pub(crate) is_lossy: bool,
    pub(crate) release: String,
    /// The digest of the documents.
    pub(crate) documents: String,
    pub(crate) country: String,
    /// That of the certificate with which the process has counted.
    pub(crate) region: String,
    /// The fractions of `start_s` and `complete_s`. Journals of 0.4.0 lack these fields and the following.
    #[serde(default)]
    pub(crate) start_fraction_ms: u16,
    #[serde(default)]
    pub(crate) complete_fraction_ms: u16,
    /// Whether the record has version 2, as every new one has. The journal that an earlier release has left
    /// after a crash may lack what that version states, and is then signed in version 1.
    #[serde(default)]
    pub(crate) is_version_2: bool,
    /// Whether the record sets the time of the chain back to its start.
    #[serde(default)]
    pub(crate) rewinds: bool,
}

impl Heading {
    pub(crate) fn start_ms(&self) -> u64 {
        self.start_s.saturating_mul(1_000).saturating_add(self.start_fraction_ms.into())
    }

    pub(crate) fn complete_ms(&self) -> u64 {
        self.complete_s.saturating_mul(1_000).saturating_add(self.complete_fraction_ms.into())
    }

    /// Moves the period to a time, and leaves it without length.
    pub(crate) fn begin_at(&mut self, time_ms: u64) {
        (self.start_s, self.start_fraction_ms) = split_ms(time_ms);
        (self.complete_s, self.complete_fraction_ms) = split_ms(time_ms);
    }

    pub(crate) fn extend_to(&mut self, time_ms: u64) {
        (self.complete_s, self.complete_fraction_ms) = split_ms(time_ms.max(self.complete_ms()));
    }
}

impl OpenPeriod {
    /// Returns the period that follows this one at `start_ms`.
    pub(crate) fn next(&self, start_ms: u64) -> Self {
        let mut heading = Heading { is_lossy: false, rewinds: false, ..self.heading.clone() };
        heading.begin_at(start_ms);
        heading.extend_to(self.heading.complete_ms());
        Self { heading, ..Self::default() }
    }

    pub(crate) fn add(&mut self, tenant: TenantLife, activity: Activity) {
        if !activity.is_empty() {
            self.unsaved.entry(tenant.clone()).or_default().merge(activity.clone());
            self.tenants.entry(tenant).or_default().merge(activity);
        }
    }

    /// Notes the peers that are alive, unless they end the period: one has been lost for long or at the node's stop, or
    /// one has appeared long after its start.
    pub(crate) fn note_peers(&mut self, alive: &[Sighting], is_stopping: bool) {
        let Heading { start_s, complete_s, .. } = self.heading;
        let is_long_ago = |time_s: u64| complete_s.saturating_sub(time_s) > CLOCK_TOLERANCE_S;
        let has_lost = self.last_seen_s.iter().any(|(node, seen_s)| {
            (is_stopping || is_long_ago(*seen_s)) && alive.iter().all(|peer| peer.node != *node)
        });
        let has_met =
            is_long_ago(start_s) && alive.iter().any(|peer| !self.last_seen_s.contains_key(&peer.node));
        self.is_over |= has_lost || has_met;
        if self.is_over {
            return;
        }
        for peer in alive {
            self.last_seen_s.insert(peer.node.clone(), complete_s);
            if self.seen.insert(peer.clone()) {
                self.unsaved_seen.insert(peer.clone());
            }
        }
    }

    /// Returns the beginning of the hour in which the counts are complete, if the period has begun before it.
    pub(crate) fn passed_hour_s(&self) -> Option<u64> {
        let Heading { start_s, complete_s, .. } = self.heading;
        Some(complete_s - complete_s % HOUR_S).filter(|hour_s| *hour_s > start_s)
    }
}

impl TenantLife {
    pub(crate) fn of(tenant: &Tenant) -> Self {
        Self { id: tenant.id.clone(), life: tenant.life.clone() }
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::new(&self.id, &self.life)
    }

    pub(crate) fn is_among(&self, erased: &ErasedLives) -> bool {
        erased.covers(self.id.as_str(), &self.life)
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_field(out, self.id.as_str().as_bytes());
        put_field(out, self.life.to_string().as_bytes());
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let id = str::from_utf8(reader.field()?).ok()?.parse().ok()?;
        let life = str::from_utf8(reader.field()?).ok()?.parse().ok()?;
        Some(Self { id, life })
    }
}

/// Returns the seconds of a time, and the remaining milliseconds.
pub(crate) fn split_ms(time_ms: u64) -> (u64, u16) {
    (time_ms / 1_000, (time_ms % 1_000) as u16)
}

/// The most tenants whose keys or rules one step adds to a period, which limits the memory, and the time until the next save.
pub(crate) const LISTED_TENANTS_MAX: usize = 20_000;
pub(crate) const HOUR_S: u64 = 3_600;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when a period is over whose node sees one peer at these times, and stops at `stop_s`.
    fn end_s(is_alive: impl Fn(u64) -> bool, stop_s: u64) -> Option<u64> {
        let mut period = OpenPeriod::default();
        let peer = [Sighting { node: "de-1".to_owned(), run: 1 }];
        (0..=stop_s).find(|now_s| {
            period.heading.extend_to(now_s * 1_000);
            period.note_peers(&peer[..usize::from(is_alive(*now_s))], *now_s == stop_s);
            period.is_over
        })
    }

    #[test]
    fn period_ends_when_its_peers_change_for_long_or_just_before_the_stop() {
        assert_eq!(end_s(|_| false, 900), None);
        assert_eq!(end_s(|now_s| now_s >= 10 && !(100..150).contains(&now_s), 900), None);
        assert_eq!(end_s(|now_s| now_s <= 100, 900), Some(161));
        assert_eq!(end_s(|now_s| now_s <= 100, 105), Some(105));
        assert_eq!(end_s(|now_s| now_s >= 100, 900), Some(100));
    }
}
