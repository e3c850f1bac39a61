//! The kinds of security policies of other vendors.

use serde_json::Value;

/// A kind of policy that can keep clients out.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ForeignKind {
    pub group: &'static str,
    pub name: &'static str,
    pub plural: &'static str,
}

impl ForeignKind {
    /// The chart's `graticule.foreignPolicyRules` lets the controller read the same kinds.
    pub const ALL: &[Self] = &[
        Self { group: "consul.hashicorp.com", name: "GatewayPolicy", plural: "gatewaypolicies" },
        Self { group: "gateway.envoyproxy.io", name: "ClientTrafficPolicy", plural: "clienttrafficpolicies" },
        Self { group: "gateway.envoyproxy.io", name: "SecurityPolicy", plural: "securitypolicies" },
        Self { group: "gateway.kgateway.dev", name: "TrafficPolicy", plural: "trafficpolicies" },
        Self { group: "kuadrant.io", name: "AuthPolicy", plural: "authpolicies" },
        Self { group: "networking.gke.io", name: "GCPBackendPolicy", plural: "gcpbackendpolicies" },
        Self { group: "security.istio.io", name: "AuthorizationPolicy", plural: "authorizationpolicies" },
    ];

    /// Returns whether a policy is about access. Some kinds also have settings such as timeouts.
    pub fn restricts(&self, spec: &Value) -> bool {
        let entries = spec.as_object().into_iter().flatten();
        let inner = entries.clone().filter_map(|(_, value)| value.as_object()).flatten();
        let mut names = entries.chain(inner).map(|(key, _)| key.as_str()).chain([self.name]);
        names.any(|name| RESTRICTING.iter().any(|word| name.to_ascii_lowercase().contains(word)))
    }
}

/// Parts of the names of kinds and settings that decide about access.
const RESTRICTING: [&str; 7] = ["acl", "auth", "clientvalidation", "iap", "jwt", "rbac", "security"];
