//! Forecasts the demand for one pool from its daily and weekly pattern, and measures its own error.
//!
//! Time is divided into slots of five minutes, and a slot's level is the logarithm of its peak. The change of the level
//! within three slots is a weighted sum of the usual change at this time of day, the usual change at this time of the
//! week, and the distance to the recent mean. Least squares find the weights, so a pattern that does not repeat gets none.
//!
//! `tests/bench/forecast` compiles this file alone, so it uses only the standard library.

/// What one node has learnt about one pool. Its size is fixed, at about 9 kB.
#[derive(Debug, Clone)]
pub struct SeasonalModel {
    daily: Profile,
    weekly: Profile,
    regression: Regression,
    score: Score,
    open: Option<OpenSlot>,
    /// The mean level of the last half hour or so.
    recent: Option<f32>,
    /// For the open slot and those after it.
    predictions: [Option<Prediction>; HORIZON_SLOTS],
}

/// The mean absolute errors of the last days, as shares of the mean demand.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Accuracy {
    pub error: f32,
    /// The error of expecting that the demand stays as it is.
    pub baseline_error: f32,
}

/// The usual level of each slot of a period; negative until the slot has been seen.
#[derive(Debug, Clone)]
struct Profile(Vec<f32>);

/// The normal equations of least squares with fading memory, and their solution.
#[derive(Debug, Clone, Default)]
struct Regression {
    products: [Features; 3],
    targets: Features,
    weights: Features,
}

/// Fading sums over the predictions whose slots have ended.
#[derive(Debug, Clone, Default)]
struct Score {
    slots: f32,
    demand: f32,
    error: f32,
    baseline_error: f32,
}

#[derive(Debug, Clone, Copy)]
struct OpenSlot {
    first_s: u64,
    last_s: u64,
    peak: u32,
}

#[derive(Debug, Clone, Copy)]
struct Prediction {
    /// The peak at the time of the prediction.
    base: f32,
    features: Features,
    peak: f32,
}

type Features = [f32; 3];

impl Default for SeasonalModel {
    fn default() -> Self {
        Self {
            daily: Profile(vec![-1.0; DAY_SLOTS]),
            weekly: Profile(vec![-1.0; 7 * DAY_SLOTS]),
            regression: Regression::default(),
            score: Score::default(),
            open: None,
            recent: None,
            predictions: [None; HORIZON_SLOTS],
        }
    }
}

impl SeasonalModel {
    /// Records the demand at a time in seconds since 1970. Nothing is learnt about times without calls.
    pub fn observe(&mut self, demand: u32, now_s: u64) {
        let slot = now_s / SLOT_S;
        if let Some(ended) = self.open.take_if(|open| open.first_s / SLOT_S != slot) {
            if ended.first_s / SLOT_S + 1 == slot && ended.last_s.abs_diff(ended.first_s) >= OBSERVED_S_MIN {
                self.learn(slot - 1, ended.peak as f32);
            } else {
                self.recent = None;
                self.predictions = [None; HORIZON_SLOTS];
            }
        }
        let open = self.open.get_or_insert(OpenSlot { first_s: now_s, last_s: now_s, peak: 0 });
        open.last_s = now_s;
        open.peak = open.peak.max(demand);
    }

    /// Returns the demand to prepare for in the next 10 to 15 minutes, which is at least the present `demand`.
    #[expect(clippy::cast_sign_loss, reason = "a negative forecast becomes 0")]
    pub fn expected(&self, demand: u32, now_s: u64) -> u32 {
        if !self.accuracy().is_some_and(Accuracy::is_useful) {
            return demand;
        }
        let is_current = self.open.is_some_and(|open| open.last_s.abs_diff(now_s) < SLOT_S);
        let peak = match self.predicted_peaks().reduce(f32::max) {
            Some(peak) if is_current => peak,
            // After a restart, the present demand stands in for the last slot.
            _ => self.predict((now_s / SLOT_S).saturating_sub(1), demand as f32, None).peak,
        };
        // Without a margin, even a good forecast is too low half of the time.
        demand.max((peak * MARGIN).round() as u32)
    }

    /// Returns the predicted peaks of the coming slots, nearest first, however good they have been.
    pub fn predicted_peaks(&self) -> impl DoubleEndedIterator<Item = f32> {
        self.predictions.iter().flatten().map(|prediction| prediction.peak)
    }

    /// Returns `None` until the predictions of about a day have been checked, and without recent demand.
    pub fn accuracy(&self) -> Option<Accuracy> {
        let Score { slots, demand, error, baseline_error } = self.score;
        (slots >= SCORED_SLOTS_MIN && demand >= 1.0)
            .then(|| Accuracy { error: error / demand, baseline_error: baseline_error / demand })
    }

    /// Returns what outlasts a restart, as little-endian floats.
    pub fn encode(mut self) -> Vec<u8> {
        self.numbers().flat_map(|number| number.to_le_bytes()).collect()
    }

    /// Returns `None` if the bytes are not from [`encode`](Self::encode).
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut model = Self::default();
        for number in model.numbers() {
            let (first, rest) = bytes.split_first_chunk()?;
            *number = Some(f32::from_le_bytes(*first)).filter(|number| number.abs() < STORED_NUMBER_MAX)?;
            bytes = rest;
        }
        bytes.is_empty().then_some(model)
    }

    fn numbers(&mut self) -> impl Iterator<Item = &mut f32> {
        let Regression { products, targets, weights } = &mut self.regression;
        let Score { slots, demand, error, baseline_error } = &mut self.score;
        let profiles = self.daily.0.iter_mut().chain(&mut self.weekly.0);
        let regression = products.iter_mut().flatten().chain(targets).chain(weights);
        profiles.chain(regression).chain([slots, demand, error, baseline_error])
    }

    fn learn(&mut self, slot: u64, peak: f32) {
        let level = peak.ln_1p();
        if let Some(due) = self.predictions[0] {
            self.regression.add(due.features, level - due.base.ln_1p());
            self.score.add(due, peak);
        }
        self.recent = Some(self.recent.map_or(level, |recent| recent + (level - recent) * RECENT_RATE));
        self.predictions.rotate_left(1);
        // This comes first, so that both ends of a usual change are from earlier days.
        self.predictions[HORIZON_SLOTS - 1] = Some(self.predict(slot, peak, self.recent));
        self.daily.add(slot, level);
        self.weekly.add(slot, level);
    }

    fn predict(&self, slot: u64, base: f32, recent: Option<f32>) -> Prediction {
        let level = base.ln_1p();
        let recent = recent.unwrap_or(level);
        let ahead = slot + HORIZON_SLOTS as u64;
        let change = |profile: &Profile| Some(profile.at(ahead)? - profile.at(slot)?);
        let daily = change(&self.daily).unwrap_or(0.0);
        let features = [daily, change(&self.weekly).unwrap_or(daily), recent - level];
        // A steep rise that has come early must not be applied once more.
        let usual = [self.daily.at(ahead), self.weekly.at(ahead)].into_iter().flatten();
        let ceiling = usual.fold(level.max(recent), f32::max).exp_m1() * GROWTH_MAX;
        let peak = (level + dot(features, self.regression.weights)).max(0.0).exp_m1().min(ceiling);
        Prediction { base, features, peak }
    }
}

impl Accuracy {
    /// Returns whether forecasts have been better than the present demand.
    pub fn is_useful(self) -> bool {
        self.error < self.baseline_error
    }
}

impl Profile {
    fn at(&self, slot: u64) -> Option<f32> {
        Some(self.0[slot as usize % self.0.len()]).filter(|level| *level >= 0.0)
    }

    fn add(&mut self, slot: u64, level: f32) {
        let position = slot as usize % self.0.len();
        self.0[position] = self.at(slot).map_or(level, |usual| usual + (level - usual) * PROFILE_RATE);
    }
}

impl Regression {
    /// Adds a sample, and moves the weights by one step of Gauss-Seidel. That suffices, because they change slowly.
    fn add(&mut self, features: Features, change: f32) {
        for (at, row) in self.products.iter_mut().enumerate() {
            for (product, other) in row.iter_mut().zip(features) {
                *product = *product * REGRESSION_MEMORY + features[at] * other;
            }
            self.targets[at] = self.targets[at] * REGRESSION_MEMORY + features[at] * change;
            let step = (self.targets[at] - dot(*row, self.weights)) / row[at].max(PRODUCT_MIN);
            self.weights[at] = (self.weights[at] + step).clamp(-1.0, 1.0);
        }
    }
}

impl Score {
    fn add(&mut self, prediction: Prediction, peak: f32) {
        self.slots = self.slots * SCORE_MEMORY + 1.0;
        self.demand = self.demand * SCORE_MEMORY + peak;
        self.error = self.error * SCORE_MEMORY + (prediction.peak - peak).abs();
        self.baseline_error = self.baseline_error * SCORE_MEMORY + (prediction.base - peak).abs();
    }
}

fn dot(one: Features, other: Features) -> f32 {
    one.into_iter().zip(other).map(|(one, other)| one * other).sum()
}

const SLOT_S: u64 = 300;
const DAY_SLOTS: usize = 288;
const HORIZON_SLOTS: usize = 3;
/// The peak of a shorter part of a slot says too little about it.
const OBSERVED_S_MIN: u64 = 120;
const PROFILE_RATE: f32 = 0.3;
const RECENT_RATE: f32 = 0.15;
/// The regression remembers about a week, and the score two days.
const REGRESSION_MEMORY: f32 = 1.0 - 1.0 / 2_016.0;
const SCORE_MEMORY: f32 = 1.0 - 1.0 / 576.0;
/// The fading count after one day.
const SCORED_SLOTS_MIN: f32 = 226.0;
const PRODUCT_MIN: f32 = 0.01;
const GROWTH_MAX: f32 = 2.0;
const MARGIN: f32 = 1.02;
const STORED_NUMBER_MAX: f32 = 1e15;

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 1_440;
    const NINE: u64 = 540;

    /// Returns 100 from nine to five, and otherwise 0.
    fn office(minute: u64) -> u32 {
        if (NINE..1_020).contains(&(minute % DAY)) { 100 } else { 0 }
    }

    fn trained(minute: u64, demand: impl Fn(u64) -> u32) -> SeasonalModel {
        let mut model = SeasonalModel::default();
        for at in 0..=minute {
            model.observe(demand(at), at * 60);
        }
        model
    }

    fn expected(minute: u64, demand: impl Fn(u64) -> u32) -> u32 {
        trained(minute, &demand).expected(demand(minute), minute * 60)
    }

    #[test]
    fn daily_peak_is_expected_ten_minutes_ahead_and_nights_stay_at_zero() {
        assert_eq!(expected(NINE - 10, office), 0);
        assert_eq!(expected(3 * DAY + NINE - 11, office), 0);
        assert!((95..110).contains(&expected(3 * DAY + NINE - 10, office)));
    }

    #[test]
    fn weekend_is_told_from_weekdays() {
        let demand = |minute| if minute / DAY % 7 < 5 { office(minute) } else { 0 };
        assert_eq!(expected(26 * DAY + NINE - 10, demand), 0);
        assert!(expected(28 * DAY + NINE - 10, demand) > 80);
    }

    #[test]
    fn forecast_that_is_no_better_yields_the_present() {
        let model = trained(3 * DAY, |_| 50);
        assert!(!model.accuracy().unwrap().is_useful());
        assert_eq!(model.expected(7, 3 * DAY * 60), 7);
    }

    #[test]
    fn early_rise_is_not_multiplied() {
        let minute = 5 * DAY + NINE - 10;
        assert!(expected(minute, |at| if at > minute - 30 { 100 } else { office(at) }) < 220);
    }

    #[test]
    fn pattern_survives_a_restart_and_jumps_of_the_clock() {
        let bytes = trained(4 * DAY, office).encode();
        let mut model = SeasonalModel::decode(&bytes).unwrap();
        for now_s in [u64::MAX, 0, 301, 7] {
            model.observe(u32::MAX, now_s);
        }
        assert!((95..110).contains(&model.expected(0, (9 * DAY + NINE - 10) * 60)));
        assert_eq!(model.encode(), bytes);
        assert!(SeasonalModel::decode(&bytes[4..]).is_none());
        assert!(SeasonalModel::decode(&vec![0xff; bytes.len()]).is_none());
    }
}
