//! Judges an event by other rules than those under which it was counted.
//!
//! A row names a table and a rule for clients, but no path or country. Other rules can divide its requests differently.

use super::{ClientRule, Rules, RulesText, Table};
use crate::event::{Clients, Event, Rule};

/// Ordered from the best to the gravest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Judgement {
    Permitted,
    /// The answer depends on something that the records do not say.
    Undecided,
    Forbidden,
}

impl Rules {
    /// Judges by these rules an event that the region `here` has counted under a rule of `own`.
    pub(crate) fn judge(&self, own: &Self, rule: Rule, event: &Event, here: &str) -> Judgement {
        let counterparts = self.counterparts(own, rule);
        let permitting = counterparts.iter().filter(|rule| self.permit(**rule, event, here)).count();
        if matches!(event, Event::Provider(_)) && self.names_other_labels_than(own) {
            // The row has only the provider's labels that its own rules name.
            self.judge(own, rule, &Event::Served, here).max(Judgement::Undecided)
        } else if permitting == 0 {
            Judgement::Forbidden
        } else if permitting < counterparts.len() {
            Judgement::Undecided
        } else {
            Judgement::Permitted
        }
    }

    /// Returns the rules that can apply to the requests of a rule of `own`.
    pub(crate) fn counterparts(&self, own: &Self, rule: Rule) -> Vec<Rule> {
        if rule == Rule::CONNECTION {
            return vec![rule];
        }
        let (text, own) = (self.text(), own.text());
        let Some(own_table) = own.tables.get(usize::from(rule.table)) else { return Vec::new() };
        let enclosing = text.route_of(&own_table.path);
        let mut counterparts = Vec::new();
        for (index, table) in (0..=u16::MAX).zip(&text.tables) {
            let is_nested = index > 0 && own.route_of(&table.path) == own_table.path;
            if table.path != enclosing && !is_nested {
                continue;
            }
            let clients = if rule.clients == Clients::Any || text.groups(table).eq(own.groups(own_table)) {
                vec![rule.clients]
            } else {
                let listed = (0..=u8::MAX).take(table.clients.len()).map(Clients::Rule);
                listed.chain([Clients::Other, Clients::Unknown]).collect()
            };
            counterparts.extend(clients.into_iter().map(|clients| Rule { table: index, clients }));
        }
        counterparts
    }

    fn names_other_labels_than(&self, other: &Self) -> bool {
        let places = self.text().tables.iter().flat_map(Table::places);
        places.filter_map(|place| place.strip_prefix("label:")).any(|label| !other.names_label(label))
    }
}

impl RulesText {
    /// Returns the longest `path` of a table that covers a path.
    fn route_of(&self, path: &str) -> &str {
        let covers = |prefix: &&str| {
            let rest = path.strip_prefix(prefix.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let prefixes = self.tables.iter().map(|table| table.path.as_str());
        prefixes.filter(covers).max_by_key(|prefix| prefix.len()).unwrap_or_default()
    }

    /// Returns how a table divides clients: the places of each rule by its index, with the countries of those that are sets.
    fn groups<'t>(
        &'t self,
        table: &'t Table,
    ) -> impl Iterator<Item = (usize, &'t String, Option<&'t Vec<String>>)> {
        table.clients.iter().enumerate().flat_map(move |(index, ClientRule { when, .. })| {
            when.iter().map(move |place| {
                (index, place, place.strip_prefix("set:").and_then(|name| self.sets.get(name)))
            })
        })
    }
}
