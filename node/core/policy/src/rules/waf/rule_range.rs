//! The ids of the rules that the firewall can skip, such as `942100` and `"942000-942999"`.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::{self, Form};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, mismatch, values};

/// Consecutive ids of rules, or a single one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleRange {
    first: u32,
    last: u32,
}

impl RuleRange {
    /// Returns `None` unless both are valid ids, in ascending order.
    pub fn new(first: u32, last: u32) -> Option<Self> {
        (IDS.contains(&first) && IDS.contains(&last) && first <= last).then_some(Self { first, last })
    }

    pub fn ids(self) -> RangeInclusive<u32> {
        self.first..=self.last
    }

    pub(super) fn is_single(self) -> bool {
        self.first == self.last
    }

    pub(super) fn intersection(self, other: Self) -> Option<Self> {
        Self::new(self.first.max(other.first), self.last.min(other.last))
    }

    /// Returns whether it has a rule of the Core Rule Set, or ids that operators and plugins use.
    fn may_exist(self) -> bool {
        let next = CORE_RULES.get(CORE_RULES.partition_point(|id| *id < self.first));
        next.is_some_and(|id| *id <= self.last)
            || OTHER_RULES.iter().any(|ids| self.first <= *ids.end() && *ids.start() <= self.last)
    }
}

impl fmt::Display for RuleRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_single() { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

pub(super) fn form() -> impl Form<BTreeSet<RuleRange>> {
    forms::custom(read, || forms::values(ITEMS_MAX, forms::text().also(forms::integer(IDS))))
}

fn read(diagnostics: &Diagnostics, node: &Node) -> Option<BTreeSet<RuleRange>> {
    let rules = BTreeSet::from_iter(values(ITEMS_MAX, item)(diagnostics, node)?);
    if rules.iter().filter(|range| !range.is_single()).count() > RANGES_MAX {
        diagnostics.error(node.location, format!("more than {RANGES_MAX} ranges of rules"));
    }
    Some(rules)
}

fn item(diagnostics: &Diagnostics, node: &Node) -> Option<RuleRange> {
    let range = if let Some((first, last)) = node.as_text().and_then(|text| text.split_once('-')) {
        let ends = first.parse().ok().zip(last.parse().ok());
        let range = ends.and_then(|(first, last)| RuleRange::new(first, last));
        if range.is_none() {
            mismatch(diagnostics, node, "an ascending range of rule ids such as \"942000-942999\"");
        }
        range?
    } else {
        let id = count(IDS)(diagnostics, node)?;
        RuleRange { first: id, last: id }
    };
    if !range.may_exist() {
        diagnostics.warn(
            node.location,
            format!(
                "unknown rule {range}: the Core Rule Set has no such rule with a score, up to version 4.28"
            ),
            "skipping it has no effect; `graticule waf explain` names the rules that have blocked a request",
        );
    }
    Some(range)
}

const IDS: RangeInclusive<u32> = 1..=9_999_999;
const ITEMS_MAX: usize = 256;
/// An engine gets up to about a hundred patterns for each range.
const RANGES_MAX: usize = 32;
/// The ids of operators' own rules and of plugins. Those in the first gap are ids of the Core Rule Set that lack a digit.
const OTHER_RULES: [RangeInclusive<u32>; 3] = [1..=90_999, 95_000..=99_999, 9_500_000..=9_599_999];
/// The rules that add to the score of a request in any release from 3.2 to 4.28, in ascending order.
const CORE_RULES: &[u32] = &[
    911_100, 913_100, 913_101, 913_102, 913_110, 913_120, 920_100, 920_120, 920_121, 920_160, 920_170,
    920_171, 920_180, 920_181, 920_190, 920_200, 920_201, 920_202, 920_210, 920_220, 920_221, 920_230,
    920_240, 920_250, 920_260, 920_270, 920_271, 920_272, 920_273, 920_274, 920_275, 920_280, 920_290,
    920_300, 920_310, 920_311, 920_320, 920_330, 920_340, 920_341, 920_350, 920_360, 920_370, 920_380,
    920_390, 920_400, 920_410, 920_420, 920_430, 920_440, 920_450, 920_451, 920_460, 920_470, 920_480,
    920_490, 920_500, 920_510, 920_520, 920_521, 920_530, 920_540, 920_600, 920_610, 920_620, 920_640,
    920_650, 920_660, 921_110, 921_120, 921_130, 921_140, 921_150, 921_151, 921_160, 921_180, 921_190,
    921_200, 921_210, 921_220, 921_230, 921_240, 921_250, 921_421, 921_422, 922_100, 922_110, 922_120,
    922_130, 930_100, 930_110, 930_120, 930_121, 930_130, 930_140, 931_100, 931_110, 931_120, 931_130,
    931_131, 932_100, 932_105, 932_106, 932_110, 932_115, 932_120, 932_125, 932_130, 932_131, 932_140,
    932_150, 932_160, 932_161, 932_170, 932_171, 932_175, 932_180, 932_190, 932_200, 932_205, 932_206,
    932_207, 932_210, 932_220, 932_230, 932_231, 932_232, 932_235, 932_236, 932_237, 932_238, 932_239,
    932_240, 932_250, 932_260, 932_270, 932_271, 932_280, 932_281, 932_290, 932_300, 932_301, 932_310,
    932_311, 932_320, 932_321, 932_330, 932_331, 932_340, 932_350, 932_370, 932_371, 932_380, 932_390,
    933_100, 933_110, 933_111, 933_120, 933_130, 933_131, 933_135, 933_140, 933_150, 933_151, 933_152,
    933_153, 933_160, 933_161, 933_170, 933_180, 933_190, 933_200, 933_210, 933_211, 933_220, 934_100,
    934_101, 934_110, 934_120, 934_130, 934_140, 934_150, 934_160, 934_170, 934_180, 934_190, 934_200,
    934_210, 934_220, 941_100, 941_101, 941_110, 941_120, 941_130, 941_140, 941_150, 941_160, 941_170,
    941_180, 941_181, 941_190, 941_200, 941_210, 941_220, 941_230, 941_240, 941_250, 941_260, 941_270,
    941_280, 941_290, 941_300, 941_310, 941_320, 941_330, 941_340, 941_350, 941_360, 941_370, 941_380,
    941_390, 941_400, 942_100, 942_101, 942_110, 942_120, 942_130, 942_131, 942_140, 942_150, 942_151,
    942_152, 942_160, 942_170, 942_180, 942_190, 942_200, 942_210, 942_220, 942_230, 942_240, 942_250,
    942_251, 942_260, 942_270, 942_280, 942_290, 942_300, 942_310, 942_320, 942_321, 942_330, 942_340,
    942_350, 942_360, 942_361, 942_362, 942_370, 942_380, 942_390, 942_400, 942_410, 942_420, 942_421,
    942_430, 942_431, 942_432, 942_440, 942_450, 942_460, 942_470, 942_480, 942_490, 942_500, 942_510,
    942_511, 942_520, 942_521, 942_522, 942_530, 942_540, 942_550, 942_560, 943_100, 943_110, 943_120,
    944_100, 944_110, 944_120, 944_130, 944_140, 944_150, 944_151, 944_152, 944_200, 944_210, 944_240,
    944_250, 944_260, 944_300,
];
