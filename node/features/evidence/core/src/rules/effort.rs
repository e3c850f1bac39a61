//! Estimates from above how long rules take to evaluate and to describe. Whoever has a node's key can sign any rules.

use graticule_node_base::StepLimit;

use super::{Permission, Rules, RulesText, Table};
use crate::event::{Destination, Event, Rule};

/// In steps, each of which compares about one byte.
pub(crate) struct Effort {
    regions: u64,
    /// To find out whether each table permits one location.
    tables: Vec<u64>,
    /// The same for all tables.
    pub(crate) location: u64,
    pub(crate) description: u64,
    /// To name the requests of any table.
    name: u64,
}

impl Rules {
    /// Spends the steps for a call of [`Rules::judge`] with these arguments, and returns whether it may be made.
    pub(crate) fn afford_comparison(&self, own: &Self, rule: Rule, event: &Event, steps: &StepLimit) -> bool {
        if steps.left() == 0 {
            return false;
        }
        let size =
            |rules: &Self| sum(rules.text().tables.iter().map(|table| table.places().count() as u64 + 1));
        let (effort, own_effort) = (self.effort(), own.effort());
        let of_spelling = |(rule, earlier): (Rule, Option<Rule>)| {
            sum([effort.of_row(rule, event), earlier.map_or(0, |earlier| own_effort.of_row(earlier, event))])
        };
        let of_counterpart = |rule| effort.of_row(rule, event);
        let pairs = size(self).saturating_mul(sum([size(own), self.text().tables.len() as u64]));
        steps.afford(sum([pairs, effort.location, own_effort.location]))
            && steps.afford(sum(self.for_spellings(own, rule).into_iter().map(of_spelling)))
            && steps.afford(sum(self.counterparts(own, rule).into_iter().map(of_counterpart)))
    }

    pub(crate) fn effort(&self) -> Effort {
        let text = self.text();
        let tables = text.table_efforts();
        let regions = text.regions.len() as u64 + 1;
        let location = sum(tables.iter().copied());
        let names = length(text.regions.keys());
        let sentences =
            |table: &Table| (table.clients.len() as u64 + 2).saturating_mul(names + written_length(table));
        let written =
            sum(text.tables.iter().map(sentences).chain(text.sets.values().map(length)).chain([location]));
        let description =
            sum([location.saturating_mul(regions), written.saturating_mul(STEPS_PER_WRITTEN_BYTE)]);
        let name = text.tables.iter().map(written_length).max().unwrap_or(0) * STEPS_PER_WRITTEN_BYTE;
        Effort { regions, tables, location, description, name }
    }
}

impl Effort {
    /// Returns the steps to judge a row, and to say that it breaks its rule.
    pub(crate) fn of_row(&self, rule: Rule, event: &Event) -> u64 {
        let table = self.tables.get(usize::from(rule.table)).copied().unwrap_or(0);
        let judgement = match event {
            Event::Key(_) => self.location.saturating_mul(self.regions),
            Event::Decrypted
            | Event::Received
            | Event::Logged(Destination::Country(_))
            | Event::Traced(Destination::Country(_)) => table.saturating_mul(self.regions),
            Event::Provider(provider) => {
                let locations =
                    (provider.countries.len() as u64 + 1).saturating_mul(provider.labels.len() as u64 + 1);
                table.saturating_mul(locations)
            }
            _ => table,
        };
        sum([judgement, self.name])
    }
}

impl RulesText {
    fn table_efforts(&self) -> Vec<u64> {
        let labels = self.regions.values().map(|region| length(&region.labels)).max().unwrap_or(0);
        let of_place = |place: &String| {
            let members = match place.split_once(':') {
                Some(("set", name)) => self.sets.get(name).map_or(0, |set| set.len() as u64),
                Some(("label", _)) => labels,
                _ => 0,
            };
            members + place.len() as u64 + 1
        };
        let of_table = |table: &Table| {
            let denied = sum(table.permission.deny.iter().map(of_place));
            let of_permission = |permission: &Permission| {
                sum(permission.places().map(of_place).chain([denied, permission.within.len() as u64 + 1]))
            };
            sum(table.permissions().map(of_permission))
        };
        self.tables.iter().map(of_table).collect()
    }
}

/// Returns the length of the words that name the requests of a table.
fn written_length(table: &Table) -> u64 {
    table.clients.iter().map(|rule| length(&rule.when)).max().unwrap_or(0) + table.path.len() as u64
}

fn length<'t>(texts: impl IntoIterator<Item = &'t String>) -> u64 {
    sum(texts.into_iter().map(|text| text.len() as u64 + 2))
}

pub(crate) fn sum(steps: impl IntoIterator<Item = u64>) -> u64 {
    steps.into_iter().fold(0, u64::saturating_add)
}

/// For one verification, whose results are incomplete and must be discarded once no step is left.
///
/// A few seconds. A tenant with 100 routes at 50 nodes in 20 regions needs a few percent of it.
pub(crate) const STEPS_MAX: u64 = 1 << 30;
/// Text stays in memory until it is printed.
const STEPS_PER_WRITTEN_BYTE: u64 = 16;
