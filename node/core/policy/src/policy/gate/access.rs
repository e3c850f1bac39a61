//! Access rules: which consumers may use which methods.

use std::fmt;

use http::Method;
use serde_json::Value;

use super::claim_name::ClaimName;
use super::consumers::{ClaimCondition, Consumer};
use crate::policy::ConsumerName;

/// The access rules of a tenant or route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The rules for certain methods. That for `GET` covers `HEAD`, unless `HEAD` has its own.
    pub by_method: Vec<(Method, AccessRule)>,
    /// The rule for all other methods.
    pub otherwise: AccessRule,
}

/// Who may send a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessRule {
    /// Every client, with or without credentials.
    Anyone,
    /// Authenticated consumers.
    Consumers {
        /// The consumers, of which the client must be one; empty for all.
        names: Vec<ConsumerName>,
        /// The scopes, of which the client must have all.
        scopes: Vec<Box<str>>,
        /// The claims, of which the client's token must have all.
        claims: Vec<ClaimCondition>,
    },
}

/// What a client's credential proves.
#[derive(Debug, Clone, Copy)]
pub struct Grant<'a> {
    /// The consumer.
    pub consumer: &'a Consumer,
    /// The scopes of the token, in addition to those of the consumer.
    pub scopes: &'a [Box<str>],
    /// Those claims of the token that rules depend on.
    pub claims: &'a [(ClaimName, Value)],
}

impl Access {
    /// Returns the rules that a request with this method must pass. There are two for a method such as
    /// `delete`, which some backends read as `DELETE`.
    pub fn rules<'a>(&'a self, method: &Method) -> impl Iterator<Item = &'a AccessRule> + Clone + use<'a> {
        let name = method.as_str();
        let find =
            |name: &str| self.by_method.iter().find(|(known, _)| known.as_str().eq_ignore_ascii_case(name));
        let named = find(name).or_else(|| name.eq_ignore_ascii_case("HEAD").then(|| find("GET"))?);
        let is_settled = named.is_some() && !name.bytes().any(|byte| byte.is_ascii_lowercase());
        named.map(|(_, rule)| rule).into_iter().chain((!is_settled).then_some(&self.otherwise))
    }

    /// Returns the rules for all methods.
    pub fn all_rules(&self) -> impl Iterator<Item = &AccessRule> {
        self.by_method.iter().map(|(_, rule)| rule).chain([&self.otherwise])
    }

    /// Returns whether it permits nothing that `other` does not.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        let named = self.by_method.iter().chain(&other.by_method).map(|(method, _)| method);
        let is_within =
            |method| self.rules(method).zip(other.rules(method)).all(|(own, other)| own.is_within(other));
        self.otherwise.is_within(&other.otherwise) && named.chain([&Method::HEAD]).all(is_within)
    }
}

impl AccessRule {
    /// Returns whether it needs no credentials.
    pub fn is_anyone(&self) -> bool {
        matches!(self, Self::Anyone)
    }

    /// Returns whether it permits an authenticated client.
    pub fn permits(&self, grant: &Grant<'_>) -> bool {
        let Self::Consumers { names, scopes, claims } = self else { return true };
        let has_claim = |wanted: &ClaimCondition| {
            grant.claims.iter().any(|(name, value)| *name == wanted.name && wanted.is_met_by(value))
        };
        (names.is_empty() || names.contains(&grant.consumer.name))
            && scopes
                .iter()
                .all(|scope| grant.consumer.scopes.contains(scope) || grant.scopes.contains(scope))
            && claims.iter().all(has_claim)
    }

    fn is_within(&self, other: &Self) -> bool {
        let Self::Consumers { names: wider, scopes: fewer, claims: required } = other else { return true };
        let Self::Consumers { names, scopes, claims } = self else { return false };
        (wider.is_empty() || !names.is_empty() && names.iter().all(|name| wider.contains(name)))
            && fewer.iter().all(|scope| scopes.contains(scope))
            && required.iter().all(|claim| claims.contains(claim))
    }
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Consumers { names, scopes, claims } = self else { return f.write_str("anyone") };
        match names.iter().map(ConsumerName::as_str).collect::<Vec<_>>().as_slice() {
            [] => f.write_str("any consumer")?,
            names => write!(f, "consumer {}", names.join(" or "))?,
        }
        let scopes = scopes.iter().map(|scope| format!("scope {scope}"));
        let claims = claims.iter().map(|ClaimCondition { name, values }| {
            format!("claim {name} = {}", values.iter().map(Value::to_string).collect::<Vec<_>>().join(" or "))
        });
        let needed: Vec<_> = scopes.chain(claims).collect();
        if needed.is_empty() { Ok(()) } else { write!(f, " with {}", needed.join(" and ")) }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;
    use proptest::sample::subsequence;
    use serde_json::json;

    use super::*;
    use crate::policy::{Credential, Digest};

    fn boxed(words: &[&str]) -> Vec<Box<str>> {
        words.iter().copied().map(Box::from).collect()
    }

    fn consumer(name: &str, scopes: &[&str]) -> Consumer {
        Consumer {
            name: name.parse().unwrap(),
            credential: Credential::Key,
            places: Vec::new(),
            scopes: boxed(scopes),
            verifier: Digest([0; 32]),
        }
    }

    /// Returns a rule that requires one of `plans` as the claim `plan`, if there are any.
    fn rule(names: &[&str], scopes: &[&str], plans: &[&str]) -> AccessRule {
        let claim =
            ClaimCondition { name: "plan".into(), values: plans.iter().map(|plan| json!(plan)).collect() };
        AccessRule::Consumers {
            names: names.iter().map(|name| name.parse().unwrap()).collect(),
            scopes: boxed(scopes),
            claims: if plans.is_empty() { Vec::new() } else { vec![claim] },
        }
    }

    fn any_rule() -> impl Strategy<Value = AccessRule> {
        let some = || subsequence(vec!["a", "b"], 0..=2);
        let consumers =
            (some(), some(), some()).prop_map(|(names, scopes, plans)| rule(&names, &scopes, &plans));
        prop_oneof![Just(AccessRule::Anyone), consumers]
    }

    fn any_access() -> impl Strategy<Value = Access> {
        let methods = subsequence(vec![Method::GET, Method::HEAD, Method::PUT], 0..=2);
        (methods, any_rule(), any_rule(), any_rule()).prop_map(|(methods, first, second, otherwise)| Access {
            by_method: methods.into_iter().zip([first, second]).collect(),
            otherwise,
        })
    }

    /// Returns for each of many clients, the anonymous one first, whether it may use `method`.
    fn admitted(access: &Access, method: &Method) -> Vec<bool> {
        let mut admitted = vec![access.rules(method).all(AccessRule::is_anyone)];
        for name in ["a", "b", "c"] {
            for scopes in [&[][..], &["a"], &["b"], &["a", "b"]] {
                admitted.extend(["a", "b", "c"].map(|plan| {
                    let consumer = &consumer(name, scopes);
                    let claims = &[("plan".into(), json!(plan))];
                    access.rules(method).all(|rule| rule.permits(&Grant { consumer, scopes: &[], claims }))
                }));
            }
        }
        admitted
    }

    #[test]
    fn scopes_of_the_consumer_and_of_its_token_add_up() {
        let consumer = &consumer("app", &["read"]);
        let both = rule(&[], &["read", "write"], &[]);
        assert!(both.permits(&Grant { consumer, scopes: &boxed(&["write"]), claims: &[] }));
        assert!(!both.permits(&Grant { consumer, scopes: &boxed(&["read", "Write"]), claims: &[] }));
    }

    #[test]
    fn value_of_another_claim_does_not_count() {
        let grant =
            Grant { consumer: &consumer("app", &[]), scopes: &[], claims: &[("tier".into(), json!("gold"))] };
        assert!(!rule(&[], &[], &["gold"]).permits(&grant));
    }

    #[test]
    fn own_rule_for_head_replaces_that_for_get_and_does_not_cover_get() {
        let [get, head, other] = ["get", "head", "other"].map(|name| rule(&[name], &[], &[]));
        let mut access = Access { by_method: vec![(Method::HEAD, head.clone())], otherwise: other.clone() };
        assert!(access.rules(&Method::GET).eq([&other]));
        access.by_method.insert(0, (Method::GET, get));
        assert!(access.rules(&Method::HEAD).eq([&head]));
    }

    #[test]
    fn rule_is_described_with_its_alternatives_and_requirements() {
        assert_eq!(rule(&[], &[], &[]).to_string(), "any consumer");
        let described = rule(&["a", "b"], &["read"], &["x", "y"]).to_string();
        assert_eq!(described, r#"consumer a or b with scope read and claim plan = "x" or "y""#);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1_024, ..seeded() })]

        /// `apply --now` relies on this to accept only changes that tighten rules.
        #[test]
        fn access_within_another_admits_no_further_request(new in any_access(), old in any_access()) {
            prop_assert!(new.is_within(&new));
            for method in ["GET", "HEAD", "PUT", "POST", "get", "head"].into_iter().filter(|_| new.is_within(&old)) {
                let [now, before] = [&new, &old].map(|access| admitted(access, &method.parse().unwrap()));
                prop_assert!(now.into_iter().zip(before).all(|(now, before)| before || !now), "{}", method);
            }
        }
    }
}
