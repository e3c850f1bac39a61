//! Finds the security policies of other vendors. They attach to a route from outside, and nodes do not apply them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;

use super::listeners::selects;
use crate::gateway_api::{GROUP, Object, Route};
use crate::ingress::foreign_restriction;
use crate::model::{Kind, Name, Source};
use crate::report::Objection;
use crate::resources::Resources;

/// A resource that a policy can attach to.
struct Target<'r> {
    kind: Kind,
    metadata: &'r ObjectMeta,
    /// The only listener that the route uses, if this is a Gateway.
    section: Option<&'r str>,
}

/// Returns why a route must not reach its backends. The policies of all its Gateways count, whatever their class, because
/// a route that is being migrated has both.
pub(super) fn objection(source: &Source, route: &Object<Route>, resources: &Resources) -> Option<Objection> {
    let namespace = source.namespace();
    let mut backends = route.spec.rules.iter().flat_map(|rule| &rule.backend_refs).peekable();
    // A route that only redirects exposes nothing.
    backends.peek()?;
    if let Some(key) = foreign_restriction(&route.metadata) {
        let message =
            format!("the route is closed, because `{key}` may restrict access and is not supported");
        return Some(Objection::new(UNSUPPORTED_POLICY, message));
    }
    let gateways = route.spec.parent_refs.iter().filter(|parent| parent.is(GROUP, "Gateway"));
    let gateways = gateways.filter_map(|parent| {
        let metadata = &resources.gateways.get(&parent.name_from(namespace))?.metadata;
        Some(Target { kind: Kind::Gateway, metadata, section: parent.section_name.as_deref() })
    });
    let services = backends.filter_map(|backend| {
        let metadata = &resources.services.get(&backend.target.name_from(namespace))?.metadata;
        Some(Target { kind: Kind::Service, metadata, section: None })
    });
    let own = Target { kind: source.kind, metadata: &route.metadata, section: None };
    let policy =
        [own].into_iter().chain(gateways).chain(services).find_map(|target| target.policy(resources))?;
    let message = format!(
        "the route is closed, because nodes cannot apply {policy}; protect the route with a plan, and set the policy's annotation {IGNORE_ANNOTATION} to `true`"
    );
    Some(Objection::new(UNSUPPORTED_POLICY, message))
}

impl Target<'_> {
    /// Only policies of its own namespace count, or any team could close the routes of another.
    fn policy(&self, resources: &Resources) -> Option<Source> {
        let namespace = self.metadata.namespace.as_deref()?;
        resources.foreign_policies.iter().find_map(|(&kind, policies)| {
            let near = policies.range(Name::new(namespace, "")..);
            let mut near = near.take_while(|(name, _)| name.namespace == namespace).map(|(_, policy)| policy);
            let found = near.find(|policy| self.is_bound_by(policy) && kind.restricts(&policy.spec))?;
            Some(Source::new(Kind::Foreign(kind), &found.metadata))
        })
    }

    fn is_bound_by(&self, policy: &Object<Value>) -> bool {
        let ignored = policy.metadata.annotations.as_ref().and_then(|all| all.get(IGNORE_ANNOTATION));
        let lists =
            ["targetRefs", "targetSelectors"].into_iter().filter_map(|key| policy.spec[key].as_array());
        let mut references = lists.flatten().chain([&policy.spec["targetRef"]]);
        ignored.is_none_or(|value| value != "true")
            && (self.has_pods_in(&policy.spec["selector"]) || references.any(|one| self.is_named_by(one)))
    }

    /// Istio also attaches a policy to a Gateway by the labels of its pods.
    fn has_pods_in(&self, selector: &Value) -> bool {
        let labels = ["gateway.networking.k8s.io/gateway-name", "istio.io/gateway-name"];
        let mut names = labels.into_iter().filter_map(|label| selector["matchLabels"][label].as_str());
        self.kind == Kind::Gateway && names.any(|name| self.metadata.name.as_deref() == Some(name))
    }

    /// A reference without a name is a selector of labels.
    fn is_named_by(&self, reference: &Value) -> bool {
        let sections = self.section.zip(reference["sectionName"].as_str());
        if reference["kind"] != self.kind.name() || sections.is_some_and(|(used, named)| used != named) {
            return false;
        }
        match reference["name"].as_str() {
            Some(name) => self.metadata.name.as_deref() == Some(name),
            None => selects(
                &LabelSelector::deserialize(reference).unwrap_or_default(),
                self.metadata.labels.as_ref(),
            ),
        }
    }
}

/// The annotation with which the author of a policy says that its targets may be served without it.
const IGNORE_ANNOTATION: &str = "graticule.example/ignore";
const UNSUPPORTED_POLICY: &str = "UnsupportedPolicy";
