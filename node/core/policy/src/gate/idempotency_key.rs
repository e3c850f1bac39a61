//! Whether backends receive the `Idempotency-Key` of a client unchanged.

use crate::policy::{Gate, Tenant};
use crate::rules::shared::{IDEMPOTENCY_KEY, has_name};

/// Returns whether every backend that a request for the normalized `path` can reach gets the client's key.
pub fn passes_on_idempotency_key(tenant: &Tenant, path: &str) -> bool {
    !tenant.pools.iter().any(|(_, pool)| pool.replaces_idempotency_key())
        && tenant.named.summary().is_none_or(|named| !named.replaces_idempotency_key)
        && tenant.gate.as_deref().is_none_or(|gate| gate_passes_on_key(gate, path))
}

fn gate_passes_on_key(gate: &Gate, path: &str) -> bool {
    let route = gate.route(gate.match_routes(path).exact);
    let reserved = gate.reserved_headers.iter().map(AsRef::as_ref);
    let api_keys = gate.consumers.key_headers().map(|place| &*place.name);
    // The rule of a request can depend on more than its path, so all that cover the path count.
    let is_replaced_by_rule = gate.rules.summary().is_some_and(|rules| rules.replaces_idempotency_key)
        && gate.rules.iter().any(|rule| rule.replaces_idempotency_key() && rule.condition.covers_path(path));
    let changed = route.controlled_request_headers().chain(reserved).chain(api_keys);
    // The providers of models are not the tenant's backends, and get no key.
    route.model.is_none() && !is_replaced_by_rule && !has_name(changed, IDEMPOTENCY_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{AUTHORIZER, Example};

    fn passes_on(keys: &str, path: &str) -> bool {
        passes_on_idempotency_key(&Example::new(keys).loaded().policy.tenants[0], path)
    }

    #[test]
    fn key_is_lost_to_every_rule_that_removes_or_sets_it() {
        for keys in [
            "headers.request.Idempotency-Key = false".to_owned(),
            "headers.request.idempotency_key = 'fixed'".to_owned(),
            "headers.request.idempotency-key = 'fixed'\nroute = [{ path_prefix = '/', headers = false }]"
                .to_owned(),
            format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', headers = ['idempotency-key'] }}"),
            "access = 'anyone'\nconsumers.app = { keys = ['$app-key'], header = 'idempotency-key' }"
                .to_owned(),
            "named_pools.a.ch = { backends = ['10.0.0.2:80'], secret_headers.idempotency-key = 'a' }"
                .to_owned(),
        ] {
            assert!(!passes_on(&keys, "/pay"), "{keys}");
        }
    }

    #[test]
    fn rules_for_other_headers_and_routes_leave_the_key() {
        let keys = "headers.request.x-a = '1'\nheaders.response.idempotency-key = false\n\
                    route = [{ path_prefix = '/old', headers.request.idempotency-key = false }]";
        assert_eq!(["/pay", "/old/pay"].map(|path| passes_on(keys, path)), [true, false]);
        assert!(passes_on("", "/pay"));
    }
}
