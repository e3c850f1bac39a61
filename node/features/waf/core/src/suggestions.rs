//! Proposes exclusions from the requests that detection mode has let through and backends have accepted.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::waf_outcome::WafResult;
use graticule_node_http::path;
use graticule_node_policy::policy::TenantId;
use serde::{Deserialize, Serialize};

/// A line of the access log about a request that has reached a firewall.
#[derive(Debug, Deserialize)]
pub struct LogLine {
    pub tenant: TenantId,
    waf: String,
    #[serde(default)]
    waf_rules: Vec<u32>,
    status: Option<u16>,
    path: String,
    client: Option<String>,
    consumer: Option<String>,
}

/// What blocking would have refused, by tenant, first segment of the path, and rule.
#[derive(Debug, Default)]
pub struct Observations {
    groups: BTreeMap<(TenantId, String, Option<u32>), Group>,
    /// The matches for which there was no room.
    pub dropped: u64,
}

#[derive(Debug)]
struct Group {
    /// The segments with which all paths begin.
    prefix: Vec<String>,
    requests: u64,
    clients: BTreeSet<String>,
}

/// The exclusions for one route.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Suggestion {
    pub tenant: TenantId,
    /// Has only `/` and the unreserved characters of URLs.
    pub path_prefix: String,
    pub exclusions: Vec<Exclusion>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Exclusion {
    /// `None` for bodies that cannot be inspected.
    pub rule: Option<u32>,
    #[serde(flatten)]
    pub evidence: Evidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Evidence {
    pub requests: u64,
    /// Distinct pairs of consumer and logged address, up to [`Observations::CLIENTS_MAX`].
    pub clients: usize,
}

impl Observations {
    pub const CLIENTS_MAX: usize = 100;

    pub fn add(&mut self, line: LogLine) {
        let rules = match line.waf.as_str() {
            _ if line.status.is_none_or(|status| status >= 400) => return,
            label if label == WafResult::Detected.into_str() => {
                line.waf_rules.into_iter().map(Some).collect()
            }
            label if UNINSPECTED.map(<&str>::from).contains(&label) => vec![None],
            _ => return,
        };
        let Ok(normalized) = path::read(&line.path) else { return };
        let is_plain = |segment: &&str| {
            (1..=SEGMENT_BYTES_MAX).contains(&segment.len())
                && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        let segments: Vec<_> = normalized
            .path
            .split('/')
            .skip(1)
            .take_while(is_plain)
            .take(SEGMENTS_MAX)
            .map(str::to_owned)
            .collect();
        // An odd path is no reason to open the whole site.
        if segments.is_empty() && normalized.path != "/" {
            return;
        }
        let client = [line.consumer, line.client].map(Option::unwrap_or_default).join(" ");
        for rule in rules {
            let key = (line.tenant.clone(), segments.first().cloned().unwrap_or_default(), rule);
            if self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(&key) {
                self.dropped += 1;
                continue;
            }
            let new = || Group { prefix: segments.clone(), requests: 0, clients: BTreeSet::new() };
            let group = self.groups.entry(key).or_insert_with(new);
            keep_common(&mut group.prefix, &segments);
            group.requests += 1;
            if group.clients.len() < Self::CLIENTS_MAX {
                group.clients.insert(client.clone());
            }
        }
    }

    /// Returns the exclusions with at least the `required` evidence. A route repeats those of the routes above it,
    /// whose tables it replaces.
    pub fn suggestions(&self, required: Evidence) -> Vec<Suggestion> {
        let mut routes = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((tenant, _, rule), group) in &self.groups {
            let evidence = Evidence { requests: group.requests, clients: group.clients.len() };
            if evidence.requests >= required.requests && evidence.clients >= required.clients {
                routes.entry((tenant, group.prefix.as_slice())).or_default().insert(*rule, evidence);
            }
        }
        let suggestions = routes.keys().map(|&(tenant, prefix)| {
            let levels = prefix.len().min(1)..=prefix.len();
            let applying: BTreeMap<_, _> =
                levels.filter_map(|level| routes.get(&(tenant, &prefix[..level]))).flatten().collect();
            Suggestion {
                tenant: tenant.clone(),
                path_prefix: format!("/{}", prefix.join("/")),
                exclusions: applying
                    .into_iter()
                    .map(|(&rule, &evidence)| Exclusion { rule, evidence })
                    .collect(),
            }
        });
        suggestions.collect()
    }
}

fn keep_common(prefix: &mut Vec<String>, other: &[String]) {
    prefix.truncate(prefix.iter().zip(other).take_while(|(a, b)| a == b).count());
}

const UNINSPECTED: [WafResult; 4] =
    [WafResult::TooLarge, WafResult::Encoded, WafResult::Streamed, WafResult::Unreadable];
const GROUPS_MAX: usize = 100_000;
const SEGMENTS_MAX: usize = 4;
const SEGMENT_BYTES_MAX: usize = 60;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_repeated_and_accepted_requests_give_exclusions_for_their_common_prefix() {
        let mut observations = Observations::default();
        for (path, waf, rule, status, times) in [
            ("/api/notes/1", "detected", 1, 200, 1),
            ("/api/notes/2", "detected", 1, 201, 1),
            ("/api/notes/files", "too-large", 0, 200, 2),
            ("/api/once", "detected", 2, 200, 1),
            ("/api/missing", "detected", 1, 404, 9),
            ("/api/low", "passed", 3, 200, 9),
            ("/%22%0a", "detected", 4, 200, 9),
        ] {
            let line =
                json!({"tenant": "a", "waf": waf, "waf_rules": [rule], "status": status, "path": path});
            for _ in 0..times {
                observations.add(serde_json::from_value(line.clone()).unwrap());
            }
        }
        let suggestions = observations.suggestions(Evidence { requests: 2, clients: 1 });
        let rules =
            |route: &Suggestion| route.exclusions.iter().map(|exclusion| exclusion.rule).collect::<Vec<_>>();
        let routes: Vec<_> = suggestions.iter().map(|route| (&*route.path_prefix, rules(route))).collect();
        assert_eq!(routes, [("/api/notes", vec![Some(1)]), ("/api/notes/files", vec![None, Some(1)])]);
        assert!(observations.suggestions(Evidence { requests: 2, clients: 2 }).is_empty());
    }
}
