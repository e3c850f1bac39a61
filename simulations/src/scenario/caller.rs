//! The credentials that the clients of a load present.

use super::context::Context;
use super::gate::{PLAIN_HELP, is_plain, texts};
use super::table::written;
use super::values::{one_of, text};
use super::{Consumer, Fault, Gate, Load, Scenario, TimedFault};

written! {
    /// Who the clients of a load are.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Caller {
        /// The consumer whose credentials they present; none if absent.
        pub consumer: Option<String> = text().optional(),
        /// The state of these credentials.
        pub shows: Shows = one_of(SHOWS).or("valid"),
        /// The name of their API key; the consumer's first one if absent.
        pub key: Option<String> = text().optional(),
        /// The scopes in their tokens.
        pub scopes: Vec<String> = texts().optional(),
    }
}

/// The state of a client's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shows {
    /// A genuine key or token.
    Valid,
    /// A genuine token that has expired.
    Expired,
    /// A key that no document lists, or a token that the issuer has not signed.
    Forged,
    /// No credentials.
    Nothing,
}

impl Scenario {
    /// Returns the request policies of a tenant in its first document, and in those of faults.
    pub(crate) fn gates<'s>(&'s self, tenant: &'s str) -> impl Iterator<Item = &'s Gate> {
        let changed = self.faults.iter().filter_map(move |TimedFault { fault, .. }| match fault {
            Fault::Document { tenant: of, rules, .. } | Fault::Publish { tenant: of, rules, .. } => {
                (of == tenant).then_some(rules)
            }
            _ => None,
        });
        self.rules.get(tenant).into_iter().chain(changed).map(|rules| &rules.gate)
    }

    /// Returns whether any document of a tenant has request policies.
    pub(crate) fn has_gate(&self, tenant: &str) -> bool {
        self.gates(tenant).any(|gate| !gate.is_empty())
    }

    /// Returns the consumer of a load, from the first document that has it.
    pub(crate) fn consumer_of<'s>(&'s self, load: &'s Load) -> Option<&'s Consumer> {
        let name = load.caller.consumer.as_ref()?;
        self.gates(&load.tenant).find_map(|gate| gate.consumers.as_ref()?.get(name))
    }
}

/// Reports keys of a load that do not fit the documents of its tenant.
pub(super) fn check(context: &Context<'_>, scenario: &Scenario, load: &Load) {
    let check = LoadCheck { context, scenario, load };
    check.path();
    match &load.caller.consumer {
        Some(name) => check.consumer(name),
        None => check.anonymous(),
    }
}

/// A load that is compared with the documents of its tenant.
struct LoadCheck<'c> {
    context: &'c Context<'c>,
    scenario: &'c Scenario,
    load: &'c Load,
}

impl LoadCheck<'_> {
    fn path(&self) {
        let path = self.load.path.split('?').next().unwrap_or_default();
        if self.scenario.has_gate(&self.load.tenant) && !is_plain(path) {
            self.error(
                "path",
                "a tenant with request policies needs a plain path such as `/orders/7`",
                PLAIN_HELP,
            );
        }
    }

    fn anonymous(&self) {
        let Caller { shows, key, scopes, .. } = &self.load.caller;
        if key.is_some() || !scopes.is_empty() || matches!(shows, Shows::Expired | Shows::Forged) {
            self.error("consumer", "these credentials belong to no consumer", "add `consumer`");
        }
    }

    fn consumer(&self, name: &str) {
        let Load { tenant, caller: Caller { shows, key, scopes, .. }, .. } = self.load;
        match self.scenario.consumer_of(self.load).map(|consumer| consumer.issuer.is_some()) {
            // The errors of the tenant have been reported.
            None if !self.scenario.rules.contains_key(tenant) => {}
            None => {
                let message = format!("no document of `{tenant}` has the consumer `{name}`");
                self.error("consumer", &message, &format!("add `[tenants.{tenant}.consumers.{name}]`"));
            }
            Some(true) if key.is_some() => {
                self.error("key", "this consumer has tokens, not API keys", "remove `key`");
            }
            Some(false) if !scopes.is_empty() => {
                self.error(
                    "scopes",
                    "API keys have the scopes of their consumer",
                    "move `scopes` to the consumer",
                );
            }
            Some(false) if *shows == Shows::Expired => {
                self.error(
                    "shows",
                    "API keys do not expire",
                    "remove the key with a fault of the kind `document`",
                );
            }
            Some(_) => {}
        }
    }

    fn error(&self, key: &str, message: &str, help: &str) {
        let location = self.context.location(&["load", &self.load.name, key]);
        self.context.diagnostics.error_with(location, message, help);
    }
}

const SHOWS: &[(&str, Shows)] = &[
    ("valid", Shows::Valid),
    ("expired", Shows::Expired),
    ("forged", Shows::Forged),
    ("nothing", Shows::Nothing),
];

#[cfg(test)]
mod tests {
    use crate::testing::{assert_error, is_valid, scenario};

    const LATER: &str = "fault = [{ kind = 'document', at = '1s', nodes = ['any'], tenant = 'shop', \
                         access = 'consumers', consumers.app = { keys = ['one'] } }]";

    #[test]
    fn consumer_may_exist_only_in_the_document_of_a_fault() {
        let scenario = scenario(&[LATER, "load.web.consumer = 'app'"]);
        assert_eq!(scenario.consumer_of(&scenario.loads[0]).unwrap().keys, ["one"]);
    }

    #[test]
    fn consumer_of_another_tenant_is_unknown() {
        let other = "tenants.other = { pools = ['any'], residency = { allow = ['any'] } }";
        let changes = [other, &LATER.replace("shop", "other"), "load.web.consumer = 'app'"];
        assert_error(&changes, "no document of `shop` has the consumer `app`");
    }

    #[test]
    fn path_must_be_plain_if_any_document_has_request_policies() {
        let path = "load.web.path = '/Index.html'";
        assert!(is_valid(&[path]));
        assert_error(&[LATER, path], "needs a plain path");
        assert!(
            is_valid(&[LATER, "load.web.path = '/index?Format=a.b'"]),
            "the query is no part of the path"
        );
    }
}
