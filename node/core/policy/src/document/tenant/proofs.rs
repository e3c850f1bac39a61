//! `[proofs]`: which of a tenant's own hosts DNS has proven. The claims of the others are not in force.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::text;

use super::TenantDocument;
use crate::digest::Canonical;
use crate::document::placeholder::ID_PLACEHOLDER;
use crate::policy::{HostPattern, HostProof, ProofState, TenantMatch};

/// A host that a tenant claims, whether that claim is in force or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedHost {
    pub host: HostPattern,
    /// Whether the tenant's plan has it.
    pub is_inherited: bool,
    pub proof: Option<HostProof>,
}

impl TenantDocument {
    /// Returns all its hosts, in order.
    pub fn hosts(&self) -> Vec<ClaimedHost> {
        let mut hosts = BTreeMap::new();
        for claim in self.all_claims() {
            if let Some(host) = &claim.value.host {
                *hosts.entry(host).or_default() |= claim.location.is_inherited();
            }
        }
        let claimed = |(host, is_inherited): (&HostPattern, bool)| ClaimedHost {
            host: host.clone(),
            is_inherited,
            proof: if is_inherited { None } else { self.proof(host).cloned() },
        };
        hosts.into_iter().map(claimed).collect()
    }

    /// Returns the host of its portal, whether that claim is in force or not.
    pub fn portal_host(&self) -> Option<&HostPattern> {
        self.all_claims().find(|claim| claim.value.is_portal)?.value.host.as_ref()
    }

    pub fn proof(&self, host: &HostPattern) -> Option<&HostProof> {
        HostProof::find(&self.proofs, host)
    }

    /// Returns the hosts that its plan makes from its id, which no other tenant has.
    pub fn hosts_of_id(&self) -> Vec<HostPattern> {
        let of_plan = self.body.plan.iter().flat_map(|plan| &plan.entries);
        let matches = of_plan.filter(|entry| entry.key == "match").flat_map(|entry| items(&entry.node));
        let written = matches.flat_map(|claim| {
            claim.get("host").into_iter().chain(claim.get("hosts").into_iter().flat_map(items))
        });
        let with_id = written.filter_map(Node::as_text).filter(|host| host.contains(ID_PLACEHOLDER));
        with_id.filter_map(|host| host.replace(ID_PLACEHOLDER, self.id().as_str()).parse().ok()).collect()
    }

    /// Returns the claims in force, and those that wait for a proof.
    pub(in crate::document) fn all_claims(&self) -> impl Iterator<Item = &Located<TenantMatch>> {
        self.claims.iter().chain(self.unproven.iter())
    }

    /// Returns whether both have the same claims, apart from the hosts for which either has an entry of `[proofs]`.
    pub(in crate::document) fn claims_differ_only_by_proofs(&self, other: &Self) -> bool {
        let has_proof = |host: &HostPattern| self.proof(host).or(other.proof(host)).is_some();
        let [own, others] = [self, other].map(|document| {
            let claims = document.claims.iter().map(|claim| &claim.value);
            claims.filter(|claim| !claim.host.as_ref().is_some_and(has_proof)).map(super::claim::canonical)
        });
        own.eq(others)
    }

    /// Appends the proofs and the claims that wait for them, if there are any.
    pub(super) fn append_proofs(&self, canonical: Canonical) -> Canonical {
        if self.proofs.is_empty() {
            return canonical;
        }
        let proof = |proof: &HostProof| {
            Canonical::default().text(&proof.host.to_string()).text(proof.state.name()).text(&proof.token)
        };
        let unproven = self.unproven.iter().map(|claim| super::claim::canonical(&claim.value));
        canonical.text("proofs").list(self.proofs.iter().map(proof)).set(unproven)
    }
}

/// Reads the table, ordered by host.
pub(super) fn read(table: &Table<'_>, is_demanded: bool) -> Arc<[HostProof]> {
    let Some(written) = table.optional("proofs", entries) else { return Arc::default() };
    let diagnostics = table.diagnostics();
    let mut proofs = BTreeMap::new();
    for entry in at_most(diagnostics, written.value, TenantDocument::CLAIMS_MAX, "proofs") {
        if let Some(proof) = read_proof(diagnostics, entry, is_demanded)
            && let Some(first) = proofs.insert(proof.host.clone(), proof)
        {
            diagnostics.error(entry.location, format!("a second proof of `{}`", first.host));
        }
    }
    proofs.into_values().collect()
}

/// Removes the tenant's own claims of unproven hosts from `claims`, and returns them.
pub(super) fn take_unproven(
    claims: &mut Vec<Located<TenantMatch>>,
    proofs: &[HostProof],
) -> Arc<[Located<TenantMatch>]> {
    if proofs.is_empty() {
        return Arc::default();
    }
    let is_unproven = |claim: &mut Located<TenantMatch>| {
        let proof = claim.value.host.as_ref().and_then(|host| HostProof::find(proofs, host));
        !claim.location.is_inherited() && proof.is_some_and(|proof| !proof.state.is_proven())
    };
    claims.extract_if(.., is_unproven).collect()
}

fn items(list: &Node) -> &[Node] {
    if let Value::List(items) = &list.value { items } else { &[] }
}

fn read_proof(diagnostics: &Diagnostics, entry: &Entry, is_demanded: bool) -> Option<HostProof> {
    let host = name(diagnostics, entry);
    let table = Table::open(diagnostics, &entry.node, ProofKeys::KEYS)?;
    let state = ProofKeys::state(&table);
    let token = ProofKeys::token(&table);
    Some(HostProof { host: host?, state: state?, token: token?.into(), is_demanded })
}

fn token(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let is_legal = written.len() == HostProof::TOKEN_DIGITS
        && written.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if !is_legal {
        diagnostics.error(node.location, format!("expected {} of 0-9 and a-f", HostProof::TOKEN_DIGITS));
    }
    is_legal.then_some(written)
}

keys! {
    /// The keys of a proof.
    pub(super) struct ProofKeys;

    /// Whether and how ownership is proven.
    fn state: Option<ProofState> = one_of(ProofState::NAMES).required("\"pending\"");
    /// The proof's 32 hexadecimal digits.
    fn token: Option<String> = string(token).required("\"00112233445566778899aabbccddeeff\"");
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use crate::document::LoadedDocuments;
    use crate::document::changes::is_routine;
    use crate::document::testing::{errors, loaded};

    const PLAN: &str =
        "match = [{ host = '{id}.app.example' }, { host = 'api.example', path_prefix = '/{id}' }]
        residency.allow = ['country:DE']\npools.de.backends = ['10.0.0.1:80']";

    fn tenant(id: &str, keys: &str) -> Source {
        Source::new(format!("tenants/{id}.toml"), format!("version = 1\nid = '{id}'\nplan = 'pro'\n{keys}"))
    }

    fn claiming(id: &str, state: &str) -> Source {
        let proof = format!("{{ state = '{state}', token = '{}' }}", "a".repeat(32));
        tenant(id, &format!("domains = ['Shop.example']\nproofs.'shop.example' = {proof}"))
    }

    fn with_plan(tenants: &[Source]) -> Vec<Source> {
        [&[Source::new("plans/pro.toml", PLAN)], tenants].concat()
    }

    fn owner(loaded: &LoadedDocuments) -> Option<&str> {
        Some(loaded.policy.tenant(loaded.policy.claims.owner_of_host("shop.example")?)?.id.as_str())
    }

    #[test]
    fn unproven_claims_serve_nothing_and_block_nobody() {
        let unproven = [claiming("a", "pending"), claiming("b", "lost")];
        assert_eq!(owner(&loaded(&with_plan(&unproven))), None);
        for state in ["cname", "txt"] {
            let all = [&unproven[..], &[claiming("c", state)]].concat();
            assert_eq!(owner(&loaded(&with_plan(&all))), Some("c"));
        }
        assert!(
            errors(&with_plan(&[claiming("a", "txt"), claiming("b", "cname")])).contains("claims already")
        );
    }

    #[test]
    fn host_without_an_entry_stays_when_its_plan_demands_proof() {
        let both = "domains = ['shop.example']\nmatch = [{ host = 'shop.example' }]";
        assert_eq!(owner(&loaded(&with_plan(&[tenant("a", both)]))), Some("a"));
    }

    #[test]
    fn proof_is_demanded_unless_the_plan_declines() {
        let [usual, declining] = ["", "prove_domains = false"].map(|key| {
            loaded(&[Source::new("plans/pro.toml", format!("{key}\n{PLAN}")), claiming("a", "pending")])
        });
        let [demanded, waived] = [&usual, &declining].map(|loaded| &loaded.documents.tenants[0]);
        assert!(demanded.proofs[0].is_demanded && !waived.proofs[0].is_demanded);
    }

    #[test]
    fn takeover_is_routine_and_changes_the_digest() {
        let before = loaded(&with_plan(&[claiming("a", "txt"), claiming("b", "pending")]));
        let after = loaded(&with_plan(&[claiming("a", "lost"), claiming("b", "cname")]));
        assert!(is_routine(&before, &after));
        assert_ne!(before.policy.digest, after.policy.digest);
    }

    #[test]
    fn shared_host_of_a_plan_is_no_name_of_a_tenant() {
        let loaded = loaded(&with_plan(&[tenant("api", "")]));
        assert_eq!(loaded.documents.tenants[0].hosts_of_id(), ["api.app.example".parse().unwrap()]);
    }
}
