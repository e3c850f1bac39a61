//! Compares two versions of a tenant's request policies.

use graticule_node_http::path_prefix::PathPrefix;

use super::Effect;
use super::differences::Difference;
use super::versions::{Versions, paired};
use crate::document::TenantDocument;
use crate::document::tenant::TableName;
use crate::policy::{Access, AccessRule, ApiKeyDigest, Consumer, Credential, Gate, GateRoute, Networks};

/// Returns one difference for each table that was added, removed or changed, in its text or its files.
pub(super) fn differences(before: &TenantDocument, after: &TenantDocument) -> Vec<Difference> {
    let documents = [before, after].map(|document| document.gate.as_ref());
    let [old, new] = documents.map(|document| document.into_iter().flat_map(|document| &document.tables));
    let [before, after] = documents.map(|document| document.map(|document| &*document.gate));
    let gates = Gates { before, after };
    let difference = |(name, versions): (&TableName, _)| {
        let change = match versions {
            Versions::Both(old, new) if old == new => return None,
            Versions::Both(..) => "changed",
            Versions::Added(_) => "added",
            Versions::Removed(_) => "removed",
        };
        let keys =
            if let TableName::Consumer(name) = name { gates.changed_keys(name) } else { String::new() };
        Some(Difference::new(gates.effect(name), format!("{} {change}{keys}", title(name))))
    };
    paired(old, new).filter_map(difference).collect()
}

fn title(name: &TableName) -> String {
    match name {
        TableName::Consumer(name) => format!("consumer {name}"),
        TableName::Tenant(key) => (*key).to_owned(),
        TableName::Route(prefix, key) => format!("path {}: {key}", prefix.as_path()),
    }
}

/// The gates of two versions of a tenant; `None` for a version without request policies.
#[derive(Clone, Copy)]
struct Gates<'g> {
    before: Option<&'g Gate>,
    after: Option<&'g Gate>,
}

impl Gates<'_> {
    /// Returns the effect of a change of one table.
    fn effect(self, name: &TableName) -> Effect {
        match name {
            TableName::Consumer(name) => self.consumer_effect(name),
            TableName::Tenant(key) => self.table_effect(None, key),
            TableName::Route(prefix, key) => self.table_effect(Some(prefix), key),
        }
    }

    fn consumer_effect(self, name: &str) -> Effect {
        let has_keys = |consumer: &Consumer| matches!(consumer.credential, Credential::Key);
        match [self.before, self.after].map(|gate| gate?.consumers.named(name)) {
            [_, None] => Effect::Narrows,
            [Some(old), Some(new)] if has_keys(old) && has_keys(new) => {
                let adds_scope = new.scopes.iter().any(|scope| !old.scopes.contains(scope));
                let adds_place = new.places.iter().any(|place| !old.places.contains(place));
                narrows_if(!self.adds_key(name) && !adds_scope && !adds_place)
            }
            _ => Effect::Widens,
        }
    }

    /// Returns whether the consumer `name` has an API key that it did not have before.
    fn adds_key(self, name: &str) -> bool {
        !keys_only_in(self.after, self.before, name).is_empty()
    }

    /// Names the API keys that the consumer `name` gains and loses, if there are any.
    fn changed_keys(self, name: &str) -> String {
        let added = listed_keys(&keys_only_in(self.after, self.before, name), "added");
        let removed = listed_keys(&keys_only_in(self.before, self.after, name), "removed");
        let lists: Vec<_> = added.into_iter().chain(removed).collect();
        if lists.is_empty() { String::new() } else { format!(" ({})", lists.join("; ")) }
    }

    /// Compares the tables that apply under a prefix, whether they are written there or inherited.
    fn table_effect(self, prefix: Option<&PathPrefix>, key: &str) -> Effect {
        let none = GateRoute::default();
        let [old, new] =
            [self.before, self.after].map(|gate| gate.map_or(&none, |gate| route_at(gate, prefix)));
        match key {
            "access" => narrows_if(access(new).is_within(access(old))),
            "networks" => narrows_if(old.networks.iter().all(|old| keeps_networks(new, &old.table))),
            "ask" => narrows_if(old.ask.is_none()),
            "cors" => narrows_if(new.cors.is_none()),
            // The new paths may be those that another route protects.
            "rewrite" if self.after.is_some_and(Gate::has_restrictions) => Effect::Widens,
            "respond" if responds_with_error(old) => Effect::Widens,
            "respond" if responds_with_error(new) => Effect::Narrows,
            _ => Effect::Neutral,
        }
    }
}

/// Returns the API keys that the consumer `name` has in `gate`, but not in `other`.
fn keys_only_in<'g>(gate: Option<&'g Gate>, other: Option<&'g Gate>, name: &str) -> Vec<&'g ApiKeyDigest> {
    let [own, others] = [gate, other].map(|gate| {
        let all = gate.into_iter().flat_map(|gate| gate.consumers.keys());
        all.filter(|(_, consumer)| consumer.name.as_str() == name).map(|(digest, _)| digest)
    });
    let others: Vec<_> = others.collect();
    own.filter(|key| others.binary_search(key).is_err()).collect()
}

/// Names the first keys by the beginnings of their digests.
fn listed_keys(keys: &[&ApiKeyDigest], change: &str) -> Option<String> {
    let shown: Vec<_> = keys.iter().take(KEYS_SHOWN).map(|key| key.abbreviated()).collect();
    let shown = shown.join(", ");
    match keys.len() {
        0 => None,
        1 => Some(format!("key {shown} {change}")),
        2..=KEYS_SHOWN => Some(format!("keys {shown} {change}")),
        count => Some(format!("keys {shown} and {} more {change}", count - KEYS_SHOWN)),
    }
}

/// Returns the tables that apply under a prefix, or the tenant's own.
fn route_at<'g>(gate: &'g Gate, prefix: Option<&PathPrefix>) -> &'g GateRoute {
    prefix.map_or(&gate.general, |prefix| gate.route(gate.match_routes(prefix.as_str()).exact))
}

fn access(route: &GateRoute) -> &Access {
    static OPEN: Access = Access { by_method: Vec::new(), otherwise: AccessRule::Anyone };
    route.access.as_ref().map_or(&OPEN, |access| &access.table)
}

/// Returns whether a route refuses all clients that `networks` refuse.
fn keeps_networks(route: &GateRoute, networks: &Networks) -> bool {
    route.networks.iter().any(|own| own.table.is_within(networks))
}

fn responds_with_error(route: &GateRoute) -> bool {
    route.respond.as_ref().is_some_and(|respond| respond.table.is_restriction())
}

fn narrows_if(is_within: bool) -> Effect {
    if is_within { Effect::Narrows } else { Effect::Widens }
}

const KEYS_SHOWN: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{AUTHORIZER, CONSUMERS, Example};
    use Effect::{Narrows, Neutral, Widens};

    /// Returns the effects of the only difference between two documents, and of its reversal.
    fn effects(before: &str, after: &str) -> [Effect; 2] {
        let [before, after] =
            [before, after].map(|keys| Example::new(keys).loaded().documents.tenants.remove(0));
        [differences(&before, &after), differences(&after, &before)].map(|found| {
            assert_eq!(found.len(), 1, "{found:?}");
            found[0].effect
        })
    }

    fn app(table: &str) -> String {
        format!("access = 'anyone'\nconsumers.app = {{ {table} }}")
    }

    #[test]
    fn new_consumer_widens_and_its_removal_narrows() {
        assert_eq!(effects("access = 'anyone'", &app("keys = ['$app-key']")), [Widens, Narrows]);
    }

    #[test]
    fn further_scope_of_a_consumer_widens() {
        assert_eq!(
            effects(&app("keys = [], scopes = ['a']"), &app("keys = [], scopes = ['a', 'b']")),
            [Widens, Narrows]
        );
    }

    #[test]
    fn further_header_or_kind_of_token_widens() {
        assert_eq!(effects(&app("keys = []"), &app("keys = [], header = 'apikey'")), [Widens, Narrows]);
        let token = "issuer = 'https://a.example', audience = ['a']";
        assert_eq!(effects(&app(token), &app(&format!("{token}, allow_kinds = ['bound']")))[0], Widens);
    }

    #[test]
    fn replaced_key_widens_in_both_directions() {
        let other = format!("keys = ['{}']", "1".repeat(64));
        assert_eq!(effects(&app("keys = ['$app-key']"), &app(&other)), [Widens, Widens]);
    }

    #[test]
    fn added_and_removed_keys_are_named_by_their_digests() {
        let keys = |digits: &str| {
            let keys: Vec<_> =
                digits.chars().map(|digit| format!("'{}'", digit.to_string().repeat(64))).collect();
            Example::new(&app(&format!("keys = [{}]", keys.join(", ")))).loaded().documents.tenants.remove(0)
        };
        let text = |before, after| differences(&keys(before), &keys(after)).remove(0).text;
        assert_eq!(text("1a", "1b"), "consumer app changed (key bbbbbbbb added; key aaaaaaaa removed)");
        assert!(text("1234567", "").ends_with("44444444, 55555555 and 2 more removed)"));
    }

    #[test]
    fn any_change_of_tokens_is_assumed_to_widen() {
        let token = |audience: &str| app(&format!("issuer = 'https://a.example', audience = {audience}"));
        assert_eq!(effects(&token("['a']"), &token("['a', 'b']")), [Widens, Widens]);
        assert_eq!(effects(&token("['a']"), &app("keys = []")), [Widens, Widens]);
    }

    #[test]
    fn first_authorizer_narrows_and_another_one_may_widen() {
        let ask = |path: &str| format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '{path}' }}");
        assert_eq!(effects(AUTHORIZER, &ask("/a")), [Narrows, Widens]);
        assert_eq!(effects(&ask("/a"), &ask("/b")), [Widens, Widens]);
    }

    #[test]
    fn route_is_compared_with_the_rule_that_it_inherited() {
        let closed = format!("{CONSUMERS}access = 'consumers'");
        let route = |access: &str| format!("{closed}\nroute = [{{ path_prefix = '/a', access = {access} }}]");
        assert_eq!(effects(&closed, &route("'anyone'")), [Widens, Narrows]);
        assert_eq!(effects(&closed, &route("{ consumers = ['app'] }")), [Narrows, Widens]);
    }

    #[test]
    fn rewrite_widens_only_if_a_route_has_restrictions() {
        let effect = |table: &str| {
            let other = format!("{{ path_prefix = '/admin', {table} }}");
            effects(
                &format!("route = [{other}]"),
                &format!("route = [{other}, {{ path_prefix = '/a', rewrite = '/b' }}]"),
            )
        };
        assert_eq!(effect("compression = true"), [Neutral, Neutral]);
        assert_eq!(effect("networks.allow = ['10.0.0.0/8']"), [Widens, Widens]);
    }

    #[test]
    fn exception_from_maintenance_widens() {
        assert_eq!(
            effects("respond.status = 503", "respond = { status = 503, except = ['::1'] }")[0],
            Widens
        );
    }

    #[test]
    fn tables_that_refuse_no_request_are_neutral() {
        for table in ["compression = true", "headers.response.server = false", "respond.status = 200"] {
            assert_eq!(effects("", table), [Neutral, Neutral], "{table}");
        }
    }
}
