//! `server-snippet` and `auth-tls-*`, which nginx applies to all Ingresses of a host.
//!
//! Here they apply to those of one namespace, so that a mistake closes no path of another team.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::annotations::{Annotations, CLOSED, DIFFERENT};
use super::client_certificates::{ClientCertificates, SECRET};
use super::paths::CHALLENGES;
use super::served::{Cluster, Served};
use super::snippet::{CONFIGURATION_SNIPPET, SERVER_SNIPPET, Snippet, SnippetError};
use super::variables::Variables;
use crate::model::{Action, Condition, Host, Note, PathMatch, Rule, Source, Stage, Table};

/// The settings of one Ingress that apply to its whole host: its `server-snippet` and its client certificates.
pub(super) struct Server {
    source: Source,
    snippet: Snippet,
    certificates: Option<ClientCertificates>,
    is_closed: bool,
}

/// A [`Server`] at one of its hosts.
struct Placed<'s> {
    server: &'s Server,
    /// Also those that snippets ask for.
    certificate_headers: Table,
    is_closed: bool,
}

/// Why a rule is closed.
#[derive(Debug, thiserror::Error)]
enum Conflict<'s> {
    #[error("`server-snippet` or `auth-tls-*` of {0} applies to the whole host, and is not understood")]
    NotUnderstood(&'s Source),
    #[error("the older {0} has other `auth-tls-*` annotations for this host")]
    OtherCertificates(&'s Source),
    #[error(
        "the client certificates of {0} cannot protect a path with a password, or the text of a `return`"
    )]
    Unprotected(&'s Source),
}

/// Applies the annotations to the rules of all Ingresses, and adds the rules with which snippets respond.
pub(super) fn apply(cluster: &Cluster<'_>, rules: &mut Vec<Rule>, notes: &mut Vec<Note>) {
    let mains = cluster.ingresses.iter().filter(|ingress| !ingress.is_canary);
    let servers: Vec<_> = mains
        .filter_map(|ingress| Some((ingress, Server::read(cluster, ingress, &mut ingress.annotations())?)))
        .collect();
    let mut found = BTreeSet::new();
    let mut by_host = BTreeMap::<Host, Vec<Placed<'_>>>::new();
    // Charts repeat their annotations on each Ingress.
    let mut seen = BTreeSet::new();
    for (ingress, server) in &servers {
        for host in ingress.hosts() {
            let text = ingress.annotations().text(SERVER_SNIPPET);
            let is_new = seen.insert((host.clone(), &server.source.name.namespace, text));
            let mut is_closed = server.is_closed;
            match server.exits(cluster, &host) {
                Ok(exits) if is_new => rules.extend(exits),
                Ok(_) => {}
                Err(error) => {
                    is_closed = true;
                    found.insert((server.source.clone(), CLOSED, format!("{host} gets 503: {error}")));
                }
            }
            let certificate_headers = server.certificate_headers(cluster, &host);
            by_host.entry(host).or_default().push(Placed { server, certificate_headers, is_closed });
        }
    }
    for rule in rules.iter_mut().filter(|rule| !matches!(rule.action, Action::Close(_))) {
        let Some(all) = by_host.get(&rule.host) else { continue };
        let (own, others): (Vec<&Placed<'_>>, Vec<_>) =
            all.iter().partition(|placed| placed.server.covers(&rule.source));
        if let Some(Placed { server, .. }) = others.into_iter().find(|placed| placed.needs_other_rules()) {
            let message = format!(
                "`server-snippet` or `auth-tls-*` of {} does not protect this Ingress, which is in another namespace",
                server.source
            );
            found.insert((rule.source.clone(), DIFFERENT, message));
        }
        if let Err(conflict) = apply_to(rule, &own) {
            found.insert((
                rule.source.clone(),
                CLOSED,
                format!("paths of {} get 503: {conflict}", rule.host),
            ));
            *rule = rule.closed();
        }
    }
    notes.extend(found.into_iter().map(|(source, reason, message)| Note { source, reason, message }));
}

/// Adds the host-wide settings of `servers`, which begin with the oldest, to a rule. An error means that the rule must be closed.
fn apply_to<'s>(rule: &mut Rule, servers: &[&Placed<'s>]) -> Result<(), Conflict<'s>> {
    if matches!(&rule.condition.path, PathMatch::Exact(path) if path.starts_with(CHALLENGES)) {
        return Ok(());
    }
    for placed in servers {
        let server = placed.server;
        if placed.is_closed {
            return Err(Conflict::NotUnderstood(&server.source));
        }
        server.snippet.add_headers(&Variables::default(), rule);
        if matches!(rule.action, Action::Forward(_)) {
            server.snippet.add_networks(&mut rule.policies);
        }
    }
    let mut asking =
        servers.iter().filter_map(|placed| Some((*placed, placed.server.certificates.as_ref()?)));
    let Some((oldest, certificates)) = asking.next() else { return Ok(()) };
    let source = &oldest.server.source;
    if asking.any(|(placed, own)| {
        placed.server.source == rule.source
            && (own.is_required, &own.trust) != (certificates.is_required, &certificates.trust)
    }) {
        return Err(Conflict::OtherCertificates(source));
    }
    // A request has one consumer, and nodes respond before they identify it.
    let has_text = matches!(&rule.action, Action::Respond(respond) if respond.get("body").is_some());
    if certificates.is_required && (has_text || rule.policies.contains_key("access")) {
        return Err(Conflict::Unprotected(source));
    }
    if matches!(rule.action, Action::Forward(_)) {
        let name = format!("{}-tls", source.label());
        if certificates.is_required {
            rule.policies.insert("access".to_owned(), json!({ "consumers": [&name] }));
        }
        if let Some(Value::Object(changes)) =
            rule.policies.get_mut("headers").and_then(|all| all.get_mut("request"))
        {
            changes.retain(|header, _| !oldest.certificate_headers.contains_key(header));
        }
        let mut consumer = certificates.trust.clone();
        consumer["certificate_headers"] = oldest.certificate_headers.clone().into();
        rule.tenant.entry("consumers").or_insert(Value::Null)[name] = consumer;
    }
    Ok(())
}

impl Server {
    /// Returns `None` if the Ingress has none of the annotations. Nothing else may have closed them yet.
    pub(super) fn read(
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        annotations: &mut Annotations<'_>,
    ) -> Option<Self> {
        if !annotations.has(SERVER_SNIPPET) && !annotations.has("auth-tls-") {
            return None;
        }
        let mut snippet = Snippet::read(annotations, SERVER_SNIPPET).unwrap_or_default();
        let has_secret = annotations.has(SECRET);
        let certificates = ClientCertificates::read(cluster, ingress, annotations);
        if has_secret && certificates.is_none() {
            snippet.clear_certificate_headers();
        }
        Some(Self {
            source: ingress.source.clone(),
            snippet,
            certificates,
            is_closed: annotations.is_closed(),
        })
    }

    /// Returns whether it may keep requests from backends.
    pub(super) fn restricts(&self) -> bool {
        self.is_closed || self.certificates.is_some() || self.snippet.restricts()
    }

    fn covers(&self, other: &Source) -> bool {
        self.source.namespace() == other.namespace()
    }

    fn exits(&self, cluster: &Cluster<'_>, host: &Host) -> Result<Vec<Rule>, SnippetError> {
        let condition = Condition {
            path: PathMatch::Prefix("/".to_owned()),
            host_labels: host.wildcard_labels(),
            stage: Stage::Server,
            ..Condition::default()
        };
        let all = Rule::new(self.source.clone(), host.clone(), condition, Action::Close(503));
        let mut exits = self.snippet.exits(&Variables::default(), &all)?;
        if cluster.with_regex.contains(host) {
            // The length of an expression does not make it an exception from a prefix.
            for exit in exits.iter_mut().filter(|exit| exit.condition.written_path.as_deref() != Some("/")) {
                exit.condition.stage = Stage::Server;
            }
        }
        Ok(exits)
    }

    fn certificate_headers(&self, cluster: &Cluster<'_>, host: &Host) -> Table {
        let Some(certificates) = &self.certificates else { return Table::new() };
        let mut headers = certificates.headers.clone();
        headers.extend(self.snippet.certificate_headers().clone());
        for ingress in cluster.ingresses_of(host).filter(|ingress| self.covers(&ingress.source)) {
            let snippet =
                Snippet::read(&mut ingress.annotations(), CONFIGURATION_SNIPPET).unwrap_or_default();
            headers.extend(snippet.certificate_headers().clone());
        }
        headers
    }
}

impl Placed<'_> {
    /// Returns whether it has a restriction that is no rule of its own.
    fn needs_other_rules(&self) -> bool {
        self.is_closed || self.server.certificates.is_some() || self.server.snippet.restricts_networks()
    }
}
