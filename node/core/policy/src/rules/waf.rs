//! `waf`: how the web application firewall inspects requests, and which of them it refuses.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use graticule_node_reader::shape::Key;
use graticule_node_reader::value_readers::mismatch;
use graticule_node_reader::{key, keys};

use super::explanation::{APPLIES, Explanation, Phase};
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use super::{Gate, GateRoute, Inherited, MatchedRoutes};
use crate::digest::{Canonical, Digest};
use crate::effect::Effect;

mod field;
mod rule_range;

pub use field::{FieldKind, WafField};
pub use rule_range::RuleRange;

keys! {
    /// The firewall of a route.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Waf {
        /// `detect` records results, but refuses nothing.
        // `false` in detection mode, which refuses nothing.
        pub blocks as "mode": bool = one_of(&[("block", true), ("detect", false)]).or(Self::DEFAULT.blocks);
        /// Higher levels add rules, and cause more false positives.
        pub paranoia: u8 = integer(1..=4).or(Self::DEFAULT.paranoia);
        /// The lowest score that is blocked.
        pub threshold: u32 = integer(1..=10_000).or(Self::DEFAULT.threshold);
        /// Rule ids to ignore, or ranges such as `942000-942999`.
        pub skip_rules: BTreeSet<RuleRange> = rule_range::form().or_default();
        /// The fields whose values are not inspected.
        pub skip_fields: BTreeSet<WafField> = values(64, parsed::<WafField>())
            .then(|_, _, fields| Some(BTreeSet::from_iter(fields)))
            .or_default();
        /// Inspects the body too.
        pub inspects_body as "body": bool = boolean().or(Self::DEFAULT.inspects_body);
        /// The largest body or gRPC message.
        // Limits whole bodies. Without it, only what is inspected has a limit, and files have none.
        pub body_bytes_max: Option<u32> = size(1..=1 << 20).otherwise("128 KiB, plus files of any size");
        /// The wait in the queue, and again at the engine.
        pub timeout: Duration = duration(millis(10)..=Self::TIMEOUT_MAX).or(Self::DEFAULT.timeout);
        /// What happens to requests while all engines are down.
        // `true` lets them pass.
        pub fails_open as "on_failure": bool =
            one_of(&[("refuse", false), ("allow", true)]).or(Self::DEFAULT.fails_open);
    }
}

impl RoutePolicy for Waf {
    const DECLARED: Key =
        key!("waf", "The web application firewall.", table(Self::KEYS).also(words([true, false])));
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.waf, Self::KEY, |node| {
            if node.as_boolean() == Some(true) {
                Some(Self::DEFAULT)
            } else if node.as_table().is_some() {
                Self::read(section.diagnostics(), node)
            } else {
                mismatch(section.diagnostics(), node, "true, false or a table");
                None
            }
        });
        section.update_depth(Self::KEY, &mut route.depths.waf);
    }

    fn effect(change: Comparison<'_>) -> Effect {
        match [change.old, change.new].map(blocking) {
            [None, None] => Effect::Neutral,
            [None, Some(_)] => Effect::Narrows,
            [Some(_), None] => Effect::Widens,
            [Some(old), Some(new)]
                if old.digest() == new.digest() && old.limits_files() == new.limits_files() =>
            {
                Effect::Neutral
            }
            [Some(old), Some(new)] => Effect::narrows_if(new.strictest(old) == *new),
        }
    }

    fn protection() -> Protection {
        Protection::Similar(losses, |depths| depths.waf)
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Explanation { gate, routes, .. } = *explanation;
        if let Some((waf, written)) = gate.waf(routes).zip(gate.firewalls(routes).next()) {
            explanation.add(Phase::Firewall, Self::KEY, written.route(), APPLIES, waf.describe());
        }
    }
}

fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let Some(required) = blocking(protected) else { return Vec::new() };
    let Some(actual) = blocking(other) else { return vec![Loss::with_detail("waf.mode", "block")] };
    let is_skipped =
        |own: &RuleRange| required.skip_rules.iter().any(|range| own.intersection(*range) == Some(*own));
    let admits_larger = required.limits_files()
        && actual.inspects_body
        && actual.body_bytes_max.is_none_or(|bytes| bytes > required.inspected_bytes_max());
    let keys = [
        ("waf.paranoia", actual.paranoia < required.paranoia),
        ("waf.threshold", actual.threshold > required.threshold),
        ("waf.skip_rules", !actual.skip_rules.difference(&required.skip_rules).all(is_skipped)),
        ("waf.skip_fields", !actual.skip_fields.is_subset(&required.skip_fields)),
        ("waf.body", required.inspects_body && !actual.inspects_body),
        ("waf.body_bytes_max", admits_larger),
        ("waf.on_failure", actual.fails_open && !required.fails_open),
    ];
    keys.into_iter().filter(|(_, is_weaker)| *is_weaker).map(|(key, _)| Loss::of(key)).collect()
}

impl Waf {
    /// What `waf = true` means.
    pub const DEFAULT: Self = Self {
        blocks: true,
        paranoia: 1,
        threshold: 5,
        skip_rules: BTreeSet::new(),
        skip_fields: BTreeSet::new(),
        inspects_body: true,
        body_bytes_max: None,
        timeout: Duration::from_secs(2),
        fails_open: false,
    };
    pub const TIMEOUT_MAX: Duration = Duration::from_secs(30);
    const INSPECTED_BYTES_DEFAULT: u32 = 128 << 10;

    /// Returns the limit for a body without its files.
    pub fn inspected_bytes_max(&self) -> u32 {
        self.body_bytes_max.unwrap_or(Self::INSPECTED_BYTES_DEFAULT)
    }

    /// Returns the skipped rules that are not among those of an engine.
    pub fn unknown_rules(&self, known: &BTreeSet<u32>) -> Vec<RuleRange> {
        self.skip_rules.iter().copied().filter(|range| known.range(range.ids()).next().is_none()).collect()
    }

    /// Returns the digest of the settings that decide which requests are blocked. Earlier releases compute the same.
    pub(crate) fn digest(&self) -> Digest {
        let rules = self.skip_rules.iter().map(|range| {
            let first = Canonical::default().number((*range.ids().start()).into());
            if range.is_single() { first } else { first.number((*range.ids().end()).into()) }
        });
        Canonical::of("waf 1")
            .number(self.paranoia.into())
            .number(self.threshold.into())
            .list(rules)
            .set(self.skip_fields.iter().map(|field| Canonical::of(field.kind.into_str()).text(&field.name)))
            .number(if self.inspects_body { self.inspected_bytes_max().into() } else { 0 })
            .number(self.fails_open.into())
            .digest()
    }

    fn limits_files(&self) -> bool {
        self.inspects_body && self.body_bytes_max.is_some()
    }

    /// Returns a firewall that refuses whatever one of the two does.
    fn strictest(&self, other: &Self) -> Self {
        if self.blocks != other.blocks {
            return if self.blocks { self } else { other }.clone();
        }
        let body_bytes_max = match (self.inspects_body, other.inspects_body) {
            (true, true) => (self.limits_files() || other.limits_files())
                .then(|| self.inspected_bytes_max().min(other.inspected_bytes_max())),
            (false, true) => other.body_bytes_max,
            (_, false) => self.body_bytes_max,
        };
        let skipped_by_both =
            |own: RuleRange| other.skip_rules.iter().filter_map(move |others| own.intersection(*others));
        Self {
            blocks: self.blocks,
            paranoia: self.paranoia.max(other.paranoia),
            threshold: self.threshold.min(other.threshold),
            skip_rules: self.skip_rules.iter().copied().flat_map(skipped_by_both).collect(),
            skip_fields: &self.skip_fields & &other.skip_fields,
            inspects_body: self.inspects_body || other.inspects_body,
            body_bytes_max,
            timeout: self.timeout,
            fails_open: self.fails_open && other.fails_open,
        }
    }

    fn describe(&self) -> String {
        let action = if self.blocks { "blocks" } else { "only detects" };
        let mut parts =
            vec![format!("{action} from a score of {} at paranoia level {}", self.threshold, self.paranoia)];
        parts.push(match self.body_bytes_max {
            _ if !self.inspects_body => "without bodies".to_owned(),
            Some(bytes) => format!("bodies up to {bytes} bytes"),
            None => format!("bodies up to {} bytes and files of any size", self.inspected_bytes_max()),
        });
        let rules = self.skip_rules.iter().map(RuleRange::to_string);
        let skipped: Vec<_> = rules.chain(self.skip_fields.iter().map(WafField::to_string)).collect();
        if !skipped.is_empty() {
            parts.push(format!("skips {}", skipped.join(" ")));
        }
        if self.blocks && self.fails_open {
            parts.push("allows all while the engine is down".to_owned());
        }
        parts.join(", ")
    }
}

impl Gate {
    /// Returns the firewall of a request. Those of its routes, its rule and the similar ones add up to the strictest.
    #[inline]
    pub fn waf<'g>(&'g self, routes: &'g MatchedRoutes) -> Option<Cow<'g, Waf>> {
        if routes.similar.is_empty() && self.rules.is_empty() {
            return self.route(routes.exact).waf.as_ref().map(|written| Cow::Borrowed(&written.table));
        }
        let all = self.firewalls(routes).chain(self.rule_firewalls(routes));
        let tables = all.map(|written| Cow::Borrowed(&written.table));
        tables.reduce(|all, next| Cow::Owned(all.strictest(&next)))
    }

    /// Returns whether an authorizer, a firewall or validation on the serving node has to see a request, so that no edge may cache it.
    #[inline]
    pub fn is_guarded(&self, routes: &MatchedRoutes) -> bool {
        let exact = self.route(routes.exact);
        exact.ask.is_some()
            || exact.waf.is_some()
            || !routes.similar.is_empty()
                && (self.ask(routes).is_some() || self.firewalls(routes).next().is_some())
            || self.rule_ask(routes).is_some()
            || !self.rules.is_empty() && self.rule_firewalls(routes).next().is_some()
            || self.validates(routes)
    }

    /// Returns whether any route or rule has a firewall.
    pub fn has_waf(&self) -> bool {
        self.all_tables().any(|route| route.waf.is_some())
    }

    /// Returns whether no request of the tenant is served without an engine.
    pub fn always_needs_waf_engine(&self) -> bool {
        self.all_routes().all(|route| blocking(route).is_some_and(|waf| !waf.fails_open))
    }

    fn firewalls<'g>(&'g self, routes: &'g MatchedRoutes) -> impl Iterator<Item = &'g Inherited<Waf>> {
        self.applying(routes, |depths| depths.waf).filter_map(|(_, route)| route.waf.as_ref())
    }

    fn rule_firewalls<'g>(&'g self, routes: &'g MatchedRoutes) -> impl Iterator<Item = &'g Inherited<Waf>> {
        self.restricting_rules(routes).filter_map(|rule| rule.tables.waf.as_ref())
    }
}

fn blocking(route: &GateRoute) -> Option<&Waf> {
    route.waf.as_ref().map(|written| &written.table).filter(|waf| waf.blocks)
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use graticule_node_http::headers::Headers;

    use super::*;
    use crate::document::testing::{AUTHORIZER, assert_rejected, gate};
    use crate::gate::{Attestation, must_authorize_again};

    fn at(gate: &Gate, path: &str) -> Option<Waf> {
        gate.waf(&gate.match_routes(path)).map(Cow::into_owned)
    }

    #[test]
    fn route_opens_only_its_exact_paths() {
        for open in ["false", "{ mode = 'detect' }", "{ body = false, threshold = 9, skip_rules = [1] }"] {
            let gate = gate(&format!("waf = true\nroute = [{{ path_prefix = '/hooks', waf = {open} }}]"));
            assert_ne!(at(&gate, "/hooks/a"), Some(Waf::DEFAULT));
            for path in ["/Hooks", "/hooks.json", "/"] {
                assert_eq!(at(&gate, path), Some(Waf::DEFAULT), "{open} {path}");
            }
        }
    }

    #[test]
    fn similar_path_gets_the_restrictions_of_a_route_without_its_exclusions() {
        let route = "route = [{ path_prefix = '/admin', waf = { paranoia = 3, skip_rules = [1] } }]";
        assert_eq!(
            at(&gate(&format!("waf = true\n{route}")), "/Admin"),
            Some(Waf { paranoia: 3, ..Waf::DEFAULT })
        );
        let alone = gate(route);
        assert_eq!(["/Admin", "/a"].map(|path| alone.is_guarded(&alone.match_routes(path))), [true, false]);
        assert!(!alone.always_needs_waf_engine());
    }

    #[test]
    fn whatever_lets_more_requests_pass_widens() {
        let effect = |old: &str, new: &str| {
            let [old, new] = [old, new].map(|waf| gate(&format!("compression = true\nwaf = {waf}")));
            Waf::effect(Comparison { old: &old.general, new: &new.general, new_gate: Some(&new) })
        };
        for looser in [
            "false",
            "{ mode = 'detect', paranoia = 4 }",
            "{ threshold = 6 }",
            "{ skip_rules = [942100] }",
            "{ skip_fields = ['query:q'] }",
            "{ body = false }",
            "{ skip_rules = ['942000-942999'] }",
            "{ skip_fields = ['file:scan'] }",
            "{ on_failure = 'allow' }",
        ] {
            assert_eq!(
                [effect("true", looser), effect(looser, "true")],
                [Effect::Widens, Effect::Narrows],
                "{looser}"
            );
        }
        assert_eq!(effect("{ paranoia = 2 }", "true"), Effect::Widens);
        // A limit for whole bodies admits longer fields, and no long files.
        assert_eq!(effect("true", "{ body_bytes_max = 200000 }"), Effect::Widens);
        assert_eq!(effect("{ body_bytes_max = 200000 }", "true"), Effect::Widens);
        assert_eq!(effect("true", "{ body_bytes_max = 131072 }"), Effect::Narrows);
        assert_eq!(effect("{ body_bytes_max = 131072 }", "true"), Effect::Widens);
        assert_eq!(
            effect("{ skip_rules = ['942000-942999'] }", "{ skip_rules = [942100] }"),
            Effect::Narrows
        );
        assert_eq!(effect("true", "{ timeout = '5s' }"), Effect::Neutral);
    }

    #[test]
    fn serving_node_refuses_unless_it_blocks_like_the_newer_edge() {
        for other in
            ["compression = true".to_owned(), format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/' }}")]
        {
            for (edge, own, is_served) in [
                ("true", "true", true),
                ("true", "false", false),
                ("true", "{ mode = 'detect' }", false),
                ("true", "{ threshold = 6 }", false),
                ("{ mode = 'detect' }", "false", true),
                ("false", "true", true),
            ] {
                let [edge_gate, own_gate] = [edge, own].map(|waf| gate(&format!("waf = {waf}\n{other}")));
                let routes = edge_gate.match_routes("/");
                let attestation = Attestation::of(&edge_gate, &routes, None, &Headers::new());
                let result =
                    must_authorize_again(Some(attestation), Ordering::Less, Some((&own_gate, &routes)));
                assert_eq!(result.is_ok(), is_served, "{edge} {own} {other}");
            }
        }
    }

    #[test]
    fn invalid_settings_are_errors() {
        assert_rejected("waf = 'on'", "true, false or a table");
        assert_rejected("waf.paranoia = 5", "1 to 4");
        assert_rejected("waf.skip_rules = ['942999-942000']", "ascending range");
        assert_rejected("waf.skip_fields = ['text']", "`query:NAME`");
        assert_rejected("waf.skip_fields = ['json:text']", "JSON pointer");
        assert_rejected("waf.skip_fields = ['header:Content-Type']", "needs this header");
    }
}
