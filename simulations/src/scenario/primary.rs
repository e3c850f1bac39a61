//! A tenant's primary, and the keys that the commands for it have in common.

use std::time::Duration;

use graticule_node_policy::policy::PrimaryRequests;
use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::toml_tree::Node;

use super::context::Context;
use super::select;
use super::table::{Table, Written, written};
use super::values::{name_in, one_of, span};

written! {
    /// The region that gets a tenant's writes.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Primary {
        /// Where it is at first.
        pub region: String = name_in("regions", "region").required("\"eu-central\""),
        /// The requests that go there.
        pub requests: PrimaryRequests = one_of(REQUESTS).or("writes"),
    }
}

written! {
    /// How an operator runs a command.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Command {
        /// The command calls the first of these nodes that runs; of all nodes if absent.
        pub through: Vec<String> = select::nodes().optional(),
        /// When the command is killed, unless it has ended.
        pub killed_after: Duration = span().or("30s"),
    }
}

impl Primary {
    /// Returns its line in the tenant's document.
    pub(super) fn document(&self) -> String {
        format!("primary = {{ region = \"{}\", requests = \"{}\" }}\n", self.region, self.requests.into_str())
    }
}

pub(super) fn command_keys(table: &mut Table<'_>) -> Option<Command> {
    if let Some((context, fault)) = table.source
        && context.fleet.history_voters == 0
    {
        let help = "add `history = { voters = 1 }` to `[fleet]`";
        context.diagnostics.error_with(fault.location, "holds and moves need a history", help);
    }
    Command::visit(table)
}

pub(super) fn check_primary(context: &Context<'_>, _fault: &Node, tenant: &Located<String>) {
    if context.rules.get(&tenant.value).is_some_and(|rules| rules.primary.is_none()) {
        let message = format!("`{}` has no primary", tenant.value);
        context.diagnostics.error_with(tenant.location, message, "set its `primary.region`");
    }
}

const REQUESTS: &[(&str, PrimaryRequests)] =
    &[("writes", PrimaryRequests::Writes), ("all", PrimaryRequests::All)];

#[cfg(test)]
mod tests {
    use crate::scenario::Fault;
    use crate::testing::{assert_error, ms, scenario};

    const HISTORY: &str = "fleet.history.voters = 1";
    const PRIMARY: &str = "tenants.shop.primary.region = 'eu'";

    #[test]
    fn hold_needs_a_history_and_a_primary() {
        let hold = "fault = [{ kind = 'hold', at = '1s', tenant = 'shop', max = '30s' }]";
        assert_error(&[PRIMARY, hold], "need a history");
        assert_error(&[HISTORY, hold], "`shop` has no primary");
        assert_eq!(scenario(&[HISTORY, PRIMARY, hold]).placements_settled(), Some(ms(51_000)));
    }

    #[test]
    fn published_document_keeps_the_primary() {
        let publish =
            "fault = [{ kind = 'publish', at = '1s', tenant = 'shop', residency.allow = ['set:EU'] }]";
        let scenario = scenario(&[HISTORY, PRIMARY, publish]);
        let Fault::Publish { rules, .. } = &scenario.faults[0].fault else { panic!() };
        let text = scenario.fleet.tenant_document(&rules.applied_to(&scenario.fleet.tenants[0]), 2);
        assert_eq!(text.parse::<toml::Table>().unwrap()["primary"]["region"].as_str(), Some("eu"));
    }
}
