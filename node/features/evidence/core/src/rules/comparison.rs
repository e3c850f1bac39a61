//! Decides whether a tenant's newer residency rules would have permitted an event that a node counted under earlier ones.
//!
//! This shows whether a node kept doing something after a change had forbidden it. The difficulty is that a record does not
//! list requests. Each of its rows counts the events of one [`Rule`]: a table, which is the tenant's own or that of a route, and
//! a group of clients in it. The paths and countries are unknown, and the newer rules may divide them differently. So a row is
//! compared with every newer rule that could apply to one of its requests, and the result may be that nobody can tell.

use std::collections::BTreeSet;

use super::{ClientRule, Receive, Rules, RulesText, Table};
use crate::event::{Clients, Event, Rule};

/// What newer rules say about the events of a row. The variants are ordered from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Judgement {
    /// Every rule that could apply permits the events.
    Permitted,
    /// The answer depends on a path, a country or a provider's label that the row does not contain.
    Undecided,
    /// No rule that could apply permits the events.
    Forbidden,
}

impl Rules {
    /// Judges an event by these rules. A node of the region `here` has counted it under `rule`, which belongs to `earlier`.
    pub(crate) fn judge(&self, earlier: &Self, rule: Rule, event: &Event, here: &str) -> Judgement {
        if matches!(event, Event::Provider(_)) && self.names_other_labels_than(earlier) {
            // A row has only those labels of a provider that the earlier rules name, so it cannot show that the provider is
            // permitted now. It can still show that this region should not have served the request at all.
            return self.judge(earlier, rule, &Event::Served, here).max(Judgement::Undecided);
        }
        // Releases up to 0.5.0 decrypted in every region by default. A node that still ran one is not held to today's default.
        let limiting = if earlier.predate_default() { Receive::Allowed } else { Receive::Encrypted };
        let is_permitted = |rule: Rule| self.permit_from(limiting, rule, event, here);
        // If the earlier rules forbade the event on such a path too, the row contains no request for that path.
        let may_forbid = |(newer, same_path): (Rule, Option<Rule>)| {
            !is_permitted(newer) && same_path.is_none_or(|rule| earlier.permit(rule, event, here))
        };
        let counterparts = self.counterparts(earlier, rule);
        let permitting = counterparts.iter().filter(|rule| is_permitted(**rule)).count();
        if permitting == 0 {
            Judgement::Forbidden
        } else if permitting < counterparts.len()
            || self.for_spellings(earlier, rule).into_iter().any(may_forbid)
        {
            Judgement::Undecided
        } else {
            Judgement::Permitted
        }
    }

    /// Returns those of these rules that can apply to a request to which `rule` of `earlier` has applied.
    ///
    /// They are in the table that now covers the rule's path, and in the tables that were added below that path.
    pub(crate) fn counterparts(&self, earlier: &Self, rule: Rule) -> Vec<Rule> {
        if rule == Rule::CONNECTION {
            return vec![rule];
        }
        let (newer, earlier) = (self.text(), earlier.text());
        let Some(earlier_table) = earlier.tables.get(usize::from(rule.table)) else { return Vec::new() };
        let enclosing = newer.route_of(&earlier_table.path);
        let mut counterparts = Vec::new();
        for (index, table) in (0..=u16::MAX).zip(&newer.tables) {
            let is_nested = index > 0 && earlier.route_of(&table.path) == earlier_table.path;
            if table.path != enclosing && !is_nested {
                continue;
            }
            // If the table groups clients by other countries than before, the row's clients can be in any of its groups.
            let clients =
                if rule.clients == Clients::Any || newer.groups(table).eq(earlier.groups(earlier_table)) {
                    vec![rule.clients]
                } else {
                    table.all_clients().collect()
                };
            counterparts.extend(clients.into_iter().map(|clients| Rule { table: index, clients }));
        }
        counterparts
    }

    /// Returns the rules besides the [counterparts](Self::counterparts) that can apply to a request because of how it spells
    /// its path. A backend may treat `/Payroll` or `/payroll.json` as `/payroll`, so the table of `/payroll` restricts them too.
    ///
    /// Each rule is paired with the table that `earlier` has for the same path, if there is one.
    pub(super) fn for_spellings(&self, earlier: &Self, rule: Rule) -> Vec<(Rule, Option<Rule>)> {
        let (newer, earlier_tables) = (self.text(), &earlier.text().tables);
        let Some(earlier_table) = earlier_tables.get(usize::from(rule.table)) else { return Vec::new() };
        if rule == Rule::CONNECTION || earlier.predate_default() {
            return Vec::new();
        }
        let counterparts: BTreeSet<u16> =
            self.counterparts(earlier, rule).iter().map(|known| known.table).collect();
        let mut found = Vec::new();
        for (index, table) in (0..=u16::MAX).zip(&newer.tables) {
            // One of the two paths begins with the other, if their spelling is ignored.
            let is_related = stems(&table.path)
                .zip(stems(&earlier_table.path))
                .all(|(one, other)| one.eq_ignore_ascii_case(other));
            if is_related && !counterparts.contains(&index) && newer.route_of(&table.path) == table.path {
                let same_path =
                    (0..=u16::MAX).zip(earlier_tables).find(|(_, other)| other.path == table.path);
                let same_path = same_path.map(|(at, _)| Rule { table: at, clients: Clients::Any });
                found.extend(table.all_clients().map(|clients| (Rule { table: index, clients }, same_path)));
            }
        }
        found
    }

    /// Returns whether these rules name a label that `other` does not.
    fn names_other_labels_than(&self, other: &Self) -> bool {
        let places = self.text().tables.iter().flat_map(Table::places);
        places.filter_map(|place| place.strip_prefix("label:")).any(|label| !other.names_label(label))
    }
}

impl Table {
    /// Returns every group of clients that the table distinguishes.
    fn all_clients(&self) -> impl Iterator<Item = Clients> {
        let listed = (0..=u8::MAX).take(self.clients.len()).map(Clients::Rule);
        listed.chain([Clients::Other, Clients::Unknown])
    }
}

impl RulesText {
    /// Returns the path of the table that applies to `path`, which is the longest prefix of whole segments. The tenant's own
    /// table has an empty path, and so covers all others.
    fn route_of(&self, path: &str) -> &str {
        let covers = |prefix: &&str| {
            let rest = path.strip_prefix(prefix.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let prefixes = self.tables.iter().map(|table| table.path.as_str());
        prefixes.filter(covers).max_by_key(|prefix| prefix.len()).unwrap_or_default()
    }

    /// Describes how a table groups clients, for comparing two tables. Each item has the index of a group and one of its
    /// places. If the place is a set, the item also has its countries, because a set can change and keep its name.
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

/// Returns the segments of a path, each up to its first `.` or `%`, because backends may ignore the rest.
fn stems(path: &str) -> impl Iterator<Item = &str> {
    path.trim_end_matches('/').split('/').map(|segment| segment.split(['.', '%']).next().unwrap_or(segment))
}
