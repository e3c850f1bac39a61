//! Each tenant's response times without a queue, and how much queueing other response times reveal.
//!
//! A tenant is only compared with itself, so the mix of tenants is no signal. A queue delays all tenants alike, which
//! shows best in those with fast and steady responses, so they count most. Times are averaged by their logarithms,
//! which a few slow requests change little.

use std::collections::BTreeMap;

use graticule_node_atomics::Moment;

/// The response times of the busiest tenants without a queue in the backends.
#[derive(Debug)]
pub(super) struct Baseline<K> {
    classes: BTreeMap<Class<K>, (LogMoments, Moment)>,
}

/// The response times of one round.
#[derive(Debug)]
pub(super) struct Profile<K>(BTreeMap<Class<K>, LogMoments>);

/// A measured request.
#[derive(Debug)]
pub(super) struct Sample<K> {
    pub(super) tenant: K,
    /// The requests in flight at its start.
    pub(super) concurrency: u32,
    pub(super) seconds: f64,
}

/// How much longer responses take than their baseline, in seconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Delay {
    pub(super) seconds: f64,
    pub(super) standard_error: f64,
    /// The usual response time of the tenants that show the delay best.
    pub(super) usual: f64,
}

/// A tenant, or `None` for all that send too few requests to have a baseline of their own.
type Class<K> = Option<K>;

/// The distribution of the logarithms of some response times.
#[derive(Debug, Default, Clone, Copy)]
struct LogMoments {
    mean: f64,
    variance: f64,
    count: f64,
}

impl<K: Ord + Clone> Baseline<K> {
    pub(super) fn new() -> Self {
        Self { classes: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    /// Returns the geometric mean of a tenant's response times in seconds, including an allowance for jitter.
    pub(super) fn usual(&self, tenant: &K) -> Option<f64> {
        let (logs, _) = self.classes.get(&Some(tenant.clone())).or_else(|| self.classes.get(&None))?;
        Some(logs.mean.exp())
    }

    /// Gives new tenants with many samples a baseline, from the first that have met at most `concurrency_max` requests.
    pub(super) fn add_tenants(&mut self, samples: &mut [Sample<K>], concurrency_max: f64, now: Moment) {
        for samples in by_tenant(samples).filter(|samples| samples.len() >= 2 * FIRST_SAMPLES) {
            let first = samples.partition_point(|sample| f64::from(sample.concurrency) <= concurrency_max);
            if first > 0 {
                let logs = LogMoments::of(&samples[..first.min(FIRST_SAMPLES)]);
                self.classes.entry(Some(samples[0].tenant.clone())).or_insert((logs, now));
            }
        }
        self.forget_oldest();
    }

    /// Groups the samples of a round.
    pub(super) fn profile(&self, samples: &mut [Sample<K>]) -> Profile<K> {
        let mut profile = BTreeMap::<_, LogMoments>::new();
        for samples in by_tenant(samples) {
            let class = Some(samples[0].tenant.clone());
            let is_own = samples.len() >= OWN_SAMPLES_MIN || self.classes.contains_key(&class);
            profile.entry(class.filter(|_| is_own)).or_default().merge(LogMoments::of(samples));
        }
        Profile(profile)
    }

    /// Returns the delay that the tenants have in common; `None` if none of them has a baseline.
    pub(super) fn delay(&self, profile: &Profile<K>) -> Option<Delay> {
        let mut weights = 0.0;
        let mut sum = Delay::default();
        let mut seconds_max = f64::INFINITY;
        let known = || profile.0.iter().filter_map(|(class, logs)| Some((self.classes.get(class)?.0, logs)));
        let (best_known, _) = known().max_by(|one, other| one.0.count.total_cmp(&other.0.count))?;
        for (mut baseline, logs) in known() {
            if baseline.count < SPARSE_SAMPLES {
                baseline.variance = baseline.variance.max(best_known.variance);
            }
            let usual = baseline.mean.exp();
            let observed = logs.mean.exp();
            // Converts an error of the logarithms into seconds.
            let change = logs.mean - baseline.mean;
            let scale = if change > 0.001 { (observed - usual) / change } else { usual };
            let weight = 1.0 / (scale * scale * baseline.error_variance(*logs));
            weights += weight;
            sum.seconds += weight * (observed - usual);
            sum.usual += weight * usual;
            // One tenant that is not delayed shows that the others have slower requests.
            if logs.count.min(baseline.count) >= WITNESS_SAMPLES_MIN {
                seconds_max = seconds_max.min((observed - usual).max(0.0) + 3.0 / weight.sqrt());
            }
        }
        Some(Delay {
            seconds: seconds_max.min(sum.seconds / weights),
            standard_error: weights.sqrt().recip(),
            usual: sum.usual / weights,
        })
    }

    /// Learns from a round without a queue, as far as the limit can tell. Only a probe, which `is_certain`, moves an
    /// established baseline quickly, or a queue that grows slowly would become part of it.
    pub(super) fn learn(&mut self, profile: &Profile<K>, is_certain: bool, now: Moment) {
        for (class, logs) in &profile.0 {
            let (baseline, at) = self.classes.entry(class.clone()).or_insert((LogMoments::default(), now));
            let change = logs.mean - baseline.mean;
            let is_faster = is_certain
                && logs.count >= WITNESS_SAMPLES_MIN
                && change < -3.0 * baseline.error_variance(*logs).sqrt();
            if is_faster || change > CHANGED_REQUESTS_LOG && baseline.differs_from(*logs) {
                *baseline = *logs;
            } else if is_certain || baseline.count < SAMPLES_MAX / 2.0 {
                baseline.count = baseline.count.min(SAMPLES_MAX / 2.0);
                baseline.merge(*logs);
            } else {
                let count = baseline.count * now.since(*at).as_secs_f64() / DRIFT_SECONDS;
                baseline.merge(LogMoments { count: count.min(logs.count), ..*logs });
            }
            baseline.count = baseline.count.min(SAMPLES_MAX);
            *at = now;
        }
        self.forget_oldest();
    }

    /// Corrects the baselines that were measured with a queue, as a round that is faster reveals. Returns whether
    /// there were any.
    pub(super) fn lower(&mut self, profile: &Profile<K>, now: Moment) -> bool {
        let mut has_changed = false;
        for (class, logs) in &profile.0 {
            if let Some(entry) = self.classes.get_mut(class)
                && logs.mean < entry.0.mean
                && entry.0.differs_from(*logs)
            {
                *entry = (*logs, now);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Forgets all response times but those of `profile`.
    pub(super) fn replace(&mut self, profile: &Profile<K>, now: Moment) {
        self.classes = profile.0.iter().map(|(class, logs)| (class.clone(), (*logs, now))).collect();
    }

    fn forget_oldest(&mut self) {
        if self.classes.len() > CLASSES_MAX {
            let mut classes: Vec<_> = std::mem::take(&mut self.classes).into_iter().collect();
            classes.sort_by_key(|(_, (_, at))| std::cmp::Reverse(*at));
            self.classes = classes.into_iter().take(CLASSES_MAX * 3 / 4).collect();
        }
    }
}

impl<K: Ord> Profile<K> {
    /// Returns the logarithm of the factor by which the same tenants' responses are faster than `before`, and its
    /// standard error; `None` if no tenant is in both.
    pub(super) fn speedup(&self, before: &Self) -> Option<(f64, f64)> {
        let mut weights = 0.0;
        let mut sum = 0.0;
        for (class, logs) in &self.0 {
            let Some(before) = before.0.get(class) else { continue };
            let weight = before.error_variance(*logs).recip();
            weights += weight;
            sum += weight * (before.mean - logs.mean);
        }
        (weights > 0.0).then(|| (sum / weights, weights.sqrt().recip()))
    }
}

impl LogMoments {
    fn of<K>(samples: &[Sample<K>]) -> Self {
        let mut logs = Self::default();
        for sample in samples {
            logs.merge(Self { mean: (sample.seconds + JITTER_SECONDS).ln(), variance: 0.0, count: 1.0 });
        }
        logs
    }

    fn merge(&mut self, other: Self) {
        self.count += other.count;
        let share = other.count / self.count;
        let change = other.mean - self.mean;
        self.mean += share * change;
        self.variance = (1.0 - share) * (self.variance + share * change * change) + share * other.variance;
    }

    /// Returns whether `other` differs beyond doubt. The bar is high, because every round is tested.
    fn differs_from(self, other: Self) -> bool {
        other.count >= WITNESS_SAMPLES_MIN
            && (other.mean - self.mean).powi(2) > 16.0 * self.error_variance(other)
    }

    /// Returns the variance that chance gives the difference between the two means.
    fn error_variance(self, other: Self) -> f64 {
        let squares = self.variance * self.count + other.variance * other.count + VARIANCE_PRIOR;
        let variance = squares / (self.count + other.count - 1.0).max(1.0);
        variance * (self.count.max(1.0).recip() + other.count.recip()) + VARIANCE_MIN
    }
}

/// Returns the samples of each tenant, ordered by their concurrency.
fn by_tenant<K: Ord>(samples: &mut [Sample<K>]) -> impl Iterator<Item = &[Sample<K>]> {
    samples.sort_by(|one, other| (&one.tenant, one.concurrency).cmp(&(&other.tenant, other.concurrency)));
    samples.chunk_by(|one, other| one.tenant == other.tenant)
}

const CLASSES_MAX: usize = 512;
/// A tenant gets a baseline of its own once a round has this many of its requests.
const OWN_SAMPLES_MIN: usize = 3;
/// Fewer samples cannot overrule a baseline or other tenants.
const WITNESS_SAMPLES_MIN: f64 = 4.0;
/// A baseline with fewer samples is taken to vary at least as much as the one with the most.
const SPARSE_SAMPLES: f64 = 16.0;
const FIRST_SAMPLES: usize = 4;
/// How many samples a baseline weighs at most.
const SAMPLES_MAX: f64 = 128.0;
/// How long an established baseline takes to follow small changes.
const DRIFT_SECONDS: f64 = 120.0;
/// A tenant that becomes twice as slow while the pool has no queue sends other requests than before.
const CHANGED_REQUESTS_LOG: f64 = std::f64::consts::LN_2;
/// Few samples that agree may do so by chance, and no mean is taken to be more exact than 1 %.
const VARIANCE_PRIOR: f64 = 0.25;
const VARIANCE_MIN: f64 = 0.000_1;
/// Added to every response time, so that the scheduling of threads does not look like a queue of very fast backends.
pub(super) const JITTER_SECONDS: f64 = 0.001;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the profile of tenants with a number of requests that take the same time each.
    fn profile(baseline: &Baseline<usize>, tenants: &[(usize, f64)]) -> Profile<usize> {
        let mut samples = Vec::new();
        for (tenant, &(count, seconds)) in tenants.iter().enumerate() {
            samples.extend((0..count).map(|_| Sample { tenant, concurrency: 1, seconds }));
        }
        baseline.profile(&mut samples)
    }

    fn delay(before: &[(usize, f64)], after: &[(usize, f64)]) -> f64 {
        let mut baseline = Baseline::new();
        let before = profile(&baseline, before);
        baseline.learn(&before, true, Moment::default());
        let after = profile(&baseline, after);
        baseline.delay(&after).unwrap().seconds
    }

    #[test]
    fn delay_is_what_tenants_have_in_common() {
        assert!((delay(&[(16, 0.02), (16, 1.0)], &[(16, 0.32), (16, 1.3)]) - 0.3).abs() < 0.001);
    }

    #[test]
    fn mix_of_tenants_is_no_delay() {
        assert!(delay(&[(60, 0.002), (4, 0.2)], &[(4, 0.002), (60, 0.2)]).abs() < 0.000_1);
    }

    #[test]
    fn slower_requests_of_one_tenant_are_no_delay() {
        assert!(delay(&[(32, 0.02), (32, 0.02)], &[(8, 0.02), (56, 0.5)]) < 0.005);
    }

    #[test]
    fn many_tenants_take_bounded_memory() {
        let mut baseline = Baseline::new();
        let profile = profile(&baseline, &vec![(OWN_SAMPLES_MIN, 0.02); 4 * CLASSES_MAX]);
        baseline.learn(&profile, true, Moment::default());
        assert!(baseline.classes.len() <= CLASSES_MAX);
    }
}
