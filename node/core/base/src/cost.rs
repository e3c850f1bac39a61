//! Amounts of money, and the prices of models.

use std::fmt;
use std::str::FromStr;

use crate::model::{ServiceTier, Tokens};

/// Billionths of the one currency in which a fleet states its prices. The text form is a decimal number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cost(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a number below 18 billion with at most 9 decimal places, such as \"2.50\"")]
pub struct InvalidCost;

/// What a million tokens of each kind cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Prices {
    pub input: Cost,
    pub cached_input: Cost,
    pub cache_write: Cost,
    pub cache_write_long: Cost,
    pub audio_input: Cost,
    pub image_input: Cost,
    pub output: Cost,
    pub audio_output: Cost,
    pub image_output: Cost,
    /// For a thousand searches.
    pub web_search: Cost,
    /// For a minute of a recording.
    pub audio_minute: Cost,
    pub tiers: TierFactors,
}

/// The factors by which the prices of tokens are multiplied in each [`ServiceTier`], in billionths.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct TierFactors([Option<Cost>; ServiceTier::ALL.len()]);

impl TierFactors {
    pub fn new(factor: impl FnMut(ServiceTier) -> Option<Cost>) -> Self {
        Self(ServiceTier::ALL.map(factor))
    }

    pub fn get(&self, tier: ServiceTier) -> Option<Cost> {
        self.0[tier as usize]
    }
}

impl Prices {
    /// Rounds up, so that no request is free because it is small.
    pub fn cost(&self, tokens: &Tokens) -> Cost {
        let rest = |all: u64, parts: &[u64]| parts.iter().fold(all, |rest, part| rest.saturating_sub(*part));
        let input_parts = [tokens.cached_input, tokens.cache_write, tokens.audio_input, tokens.image_input];
        let items = [
            (rest(tokens.input, &input_parts), self.input),
            (tokens.cached_input, self.cached_input),
            (rest(tokens.cache_write, &[tokens.cache_write_long]), self.cache_write),
            (tokens.cache_write_long, self.cache_write_long),
            (tokens.audio_input, self.audio_input),
            (tokens.image_input, self.image_input),
            (rest(tokens.output, &[tokens.audio_output, tokens.image_output]), self.output),
            (tokens.audio_output, self.audio_output),
            (tokens.image_output, self.image_output),
        ];
        let product = |(count, price): (u64, Cost)| u128::from(count) * u128::from(price.0);
        let mut millionths = items.into_iter().map(product).fold(0, u128::saturating_add);
        if let Some(factor) = tokens.tier.and_then(|tier| self.tiers.get(tier)) {
            millionths = millionths.saturating_mul(factor.0.into()).div_ceil(UNIT.into());
        }
        let searches = product((tokens.web_searches, self.web_search)).saturating_mul(1_000);
        let audio = product((tokens.audio_seconds, self.audio_minute)).saturating_mul(1_000_000) / 60;
        Cost(
            millionths
                .saturating_add(searches)
                .saturating_add(audio)
                .div_ceil(1_000_000)
                .try_into()
                .unwrap_or(u64::MAX),
        )
    }
}

impl FromStr for Cost {
    type Err = InvalidCost;

    fn from_str(text: &str) -> Result<Self, InvalidCost> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number(whole) || !is_number(fraction) || fraction.len() > PLACES {
            return Err(InvalidCost);
        }
        format!("{whole}{fraction:0<PLACES$}").parse().map(Self).map_err(|_| InvalidCost)
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:0PLACES$}", self.0 / UNIT, self.0 % UNIT);
        f.pad(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

const PLACES: usize = 9;
const UNIT: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_text_is_exact() {
        for (text, billionths) in [("0", 0), ("2.5", 2_500_000_000), ("100", 100 * UNIT), ("0.000000001", 1)]
        {
            assert_eq!(text.parse(), Ok(Cost(billionths)));
            assert_eq!(Cost(billionths).to_string(), text);
        }
        for text in ["", "-1", "+1", "1,5", "1.", "1e3", "$2", "0.0000000001", "19000000000"] {
            assert_eq!(text.parse::<Cost>(), Err(InvalidCost), "{text}");
        }
    }

    #[test]
    fn each_token_is_priced_once() {
        let [input, cached_input, cache_write, output] =
            ["2", "0.2", "4", "10"].map(|text| text.parse().unwrap());
        let prices = Prices { input, cached_input, cache_write, output, ..Prices::default() };
        let tokens =
            Tokens { input: 1000, cached_input: 500, cache_write: 100, output: 10, ..Tokens::default() };
        // 400 x 2 + 500 x 0.2 + 100 x 4 + 10 x 10 millionths.
        assert_eq!(prices.cost(&tokens).to_string(), "0.0014");
        assert_eq!(prices.cost(&Tokens { input: u64::MAX, output: u64::MAX, ..tokens }), Cost(u64::MAX));
    }

    #[test]
    fn tier_multiplies_the_prices_of_tokens_but_not_that_of_searches() {
        let [cache_write, cache_write_long, web_search, factor] =
            ["4", "6", "10", "2.5"].map(|text| text.parse().unwrap());
        let tiers = TierFactors::new(|tier| (tier == ServiceTier::Priority).then_some(factor));
        let prices = Prices { cache_write, cache_write_long, web_search, tiers, ..Prices::default() };
        let tokens = Tokens {
            input: 300,
            cache_write: 300,
            cache_write_long: 100,
            web_searches: 2,
            ..Tokens::default()
        };
        let cost = |tier| prices.cost(&Tokens { tier, ..tokens }).to_string();
        // 200 x 4 + 100 x 6 millionths, and 2 x 10 thousandths.
        assert_eq!([cost(None), cost(Some(ServiceTier::Flex))], ["0.0214", "0.0214"]);
        assert_eq!(cost(Some(ServiceTier::Priority)), "0.0235");
    }
}
