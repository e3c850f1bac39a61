//! Puts the rules of one Ingress together.

use k8s_openapi::api::networking::v1::{HTTPIngressPath, IngressBackend};
use serde_json::{Value, json};

use super::aliases::Alias;
use super::annotations::Annotations;
use super::authorizer::Authorizer;
use super::backend::{Balancing, Connections};
use super::canary::{Canaries, Canary};
use super::conflicts::Guard;
use super::paths::{self, CHALLENGES, PathRoute, is_challenge};
use super::policies::Policies;
use super::redirect::{self, Redirect};
use super::served::{Cluster, Served};
use super::servers::Server;
use super::snippet::{CONFIGURATION_SNIPPET, Snippet};
use super::variables::Variables;
use crate::auxiliary::SOLVERS;
use crate::model::{Action, Condition, Host, Passthrough, PathMatch, Routing, Rule, Scheme, Share, Stage};
use crate::nginx::NginxConfig;

/// An Ingress whose annotations have been read.
struct Translation<'t, 'r> {
    cluster: &'t Cluster<'r>,
    ingress: &'t Served<'r>,
    annotations: Annotations<'r>,
    policies: Policies,
    snippet: Snippet,
    connections: Connections,
    balancing: Balancing,
    authorizer: Option<Authorizer<'r>>,
    redirect: Option<Redirect<'r>>,
    rewrite_target: Option<&'r str>,
    forwarded_prefix: Option<&'r str>,
    /// `None` if cleartext is redirected only for hosts with `tls`.
    redirects_cleartext: Option<bool>,
    is_closed: bool,
    rules: Vec<Rule>,
}

/// Adds the rules and notes of an Ingress that is no canary.
pub(super) fn translate<'r>(
    cluster: &Cluster<'r>,
    ingress: &Served<'r>,
    canaries: &Canaries<'r>,
    routing: &mut Routing,
) -> Vec<Guard> {
    let mut annotations = ingress.annotations();
    if cluster.settings.nginx_defaults.as_ref().is_some_and(NginxConfig::has_data)
        && !annotations.has("auth-url")
    {
        annotations.skip_authorizer();
    }
    let restrictions = annotations.restrictions();
    let app_root = redirect::app_root(&mut annotations);
    let is_passthrough = annotations.flag("ssl-passthrough") == Some(true);
    if is_passthrough
        && let Some((name, _)) = restrictions.iter().find(|(name, _)| NEEDS_CLEARTEXT.contains(name))
    {
        annotations.close(name, "nodes cannot read the requests of `ssl-passthrough`");
    }
    let server = Server::read(cluster, ingress, &mut annotations);
    let snippet = Snippet::read(&mut annotations, CONFIGURATION_SNIPPET).unwrap_or_default();
    if is_passthrough && (snippet.restricts() || server.is_some_and(|server| server.restricts())) {
        annotations.close("ssl-passthrough", "nodes cannot apply snippets or `auth-tls-*` to its requests");
    }
    let mut translation = Translation::read(cluster, ingress, annotations, snippet);
    translation.add_aliases();

    let mut untranslatable = Vec::new();
    if !translation.is_closed
        && !is_passthrough
        && let Some(respond) = app_root
    {
        for host in ingress.hosts() {
            translation.push(&host, PathMatch::Exact("/".to_owned()), Action::Respond(respond.clone()));
        }
    }
    for (host, path) in ingress.paths() {
        if is_challenge(path) && translation.add_challenge(&host, path) {
            continue;
        }
        if is_passthrough && !translation.is_closed {
            routing.passthroughs.extend(translation.passthrough(&host, paths::written(path), &path.backend));
            continue;
        }
        let key = (ingress.source.name.clone(), host.clone(), paths::written(path), path.path_type.as_str());
        let covers = translation.add_path(&host, path, canaries.get(&key));
        let is_pattern = cluster.with_regex.contains(&host) && path.path_type != "Exact";
        let pattern = is_pattern.then(|| paths::written(path).to_owned());
        untranslatable.extend(covers.into_iter().map(|path| Guard {
            source: ingress.source.clone(),
            host: host.clone(),
            path,
            pattern: pattern.clone(),
        }));
    }
    if let Some(backend) = &ingress.spec.default_backend {
        for host in ingress.hosts() {
            if is_passthrough && !translation.is_closed {
                routing.passthroughs.extend(translation.passthrough(&host, "/", backend));
            } else {
                translation.add(
                    &host,
                    PathRoute { path: PathMatch::Rest, ..PathRoute::default() },
                    backend,
                    None,
                );
            }
        }
    }
    // These match more than their paths did, so they come after every other rule for the same path.
    for Guard { host, path, .. } in &untranslatable {
        translation.push(host, path.clone(), Action::Close(UNAVAILABLE)).yields = true;
    }
    routing.rules.append(&mut translation.rules);
    routing.notes.extend(translation.annotations.into_notes(&ingress.source));
    if restrictions.is_empty() { Vec::new() } else { untranslatable }
}

impl<'t, 'r> Translation<'t, 'r> {
    fn read(
        cluster: &'t Cluster<'r>,
        ingress: &'t Served<'r>,
        mut annotations: Annotations<'r>,
        snippet: Snippet,
    ) -> Self {
        annotations.skip("canary");
        annotations.flag("use-regex");
        let is_forced = annotations.flag("force-ssl-redirect") == Some(true);
        let is_off = annotations.flag("ssl-redirect") == Some(false);
        if annotations.text("satisfy") == Some("any") {
            annotations
                .differ("`satisfy: any` is not supported: a request must pass every restriction".to_owned());
        }
        // The cluster has them already, but has not reported their mistakes.
        Alias::read_all(&mut annotations, &ingress.written_hosts());
        let mut policies = Policies::read(cluster, ingress, &mut annotations);
        snippet.add_networks(&mut policies.rule);
        Self {
            cluster,
            ingress,
            policies,
            snippet,
            connections: Connections::read(cluster, ingress, &mut annotations),
            balancing: Balancing::read(&mut annotations),
            authorizer: Authorizer::read(&mut annotations),
            redirect: Redirect::read(&mut annotations),
            rewrite_target: annotations.text("rewrite-target"),
            forwarded_prefix: annotations.text("x-forwarded-prefix"),
            redirects_cleartext: (is_forced || is_off).then_some(is_forced),
            is_closed: annotations.conclude(),
            annotations,
            rules: Vec::new(),
        }
    }

    /// Adds the rules of a path. If it cannot be translated, returns the matches that cover it.
    fn add_path(&mut self, host: &Host, path: &HTTPIngressPath, canary: Option<&Canary>) -> Vec<PathMatch> {
        let written = paths::written(path);
        let target = if self.redirect.is_some() { None } else { self.rewrite_target };
        match paths::translate(path, self.cluster.with_regex.contains(host), target) {
            Ok(mut translated) => {
                translated.is_narrower &= path.path_type != "Prefix" || self.cluster.caseless.contains(host);
                if self.cluster.settings.nginx_defaults.is_some() {
                    self.match_like_nginx(host, path, target, &mut translated);
                }
                if translated.is_narrower {
                    let is_open = self.ingress.annotations().restrictions().is_empty();
                    let warning =
                        if is_open { "" } else { "; paths that only begin like it lose its restrictions" };
                    self.annotations.differ(format!(
                        "`{written}` matches whole segments only, as with `pathType: Prefix`{warning}"
                    ));
                }
                for route in translated.routes {
                    self.add(host, route, &path.backend, canary);
                }
                self.add_slash_redirect(host, written);
                Vec::new()
            }
            Err(untranslatable) => {
                self.annotations.close_part(
                    &format!("{host}{written}"),
                    &format!("{}; paths that other rules match go to those", untranslatable.why),
                );
                untranslatable.covers
            }
        }
    }

    /// Redirects `/a` to the path `/a/` that was just added, as nginx does unless the host has both.
    fn add_slash_redirect(&mut self, host: &Host, written: &str) {
        if self.cluster.settings.nginx_defaults.is_some()
            && let Some(bare) = written.strip_suffix('/').filter(|bare| paths::is_plain(bare))
            && !self.cluster.caseless.contains(host)
            && self.rules.last().is_some_and(|rule| !rule.is_closed())
            && self.cluster.paths_of(host).all(|(_, other)| paths::written(other) != bare)
        {
            let respond = json!({ "status": 301, "redirect": { "path": written } });
            self.push(host, PathMatch::Exact(bare.to_owned()), Action::Respond(respond));
        }
    }

    /// Replaces prefixes by the regular expression that nginx would match, if that differs and the host has room for it.
    fn match_like_nginx(
        &mut self,
        host: &Host,
        path: &HTTPIngressPath,
        target: Option<&str>,
        translated: &mut paths::Translated,
    ) {
        let is_caseless = self.cluster.caseless.contains(host);
        if is_caseless && path.path_type == "Exact" {
            return self.annotations.differ(format!(
                "`{}` matches only itself; nginx also routes and restricts the paths that begin like it, in any letter case",
                paths::written(path)
            ));
        }
        // Unlike a prefix, `.+` needs a further letter, and a group has its slashes decoded and merged.
        let has_rest =
            paths::written(path).contains('+') || target.is_some_and(|target| target.contains('$'));
        let is_inexact = is_caseless
            && (has_rest || paths::has_case(path))
            && translated.routes.iter().all(|route| route.regex.is_none());
        if !is_inexact && !translated.is_narrower {
            return;
        }
        // Paths that others add to the host must not make a restriction narrower.
        let has_room = self.cluster.paths_of(host).nth(PATHS_AS_EXPRESSIONS_MAX).is_none()
            || translated.is_narrower && !self.ingress.annotations().restrictions().is_empty();
        let needs_prefix = self.forwarded_prefix.is_some() || self.snippet.responds();
        let route = if !has_room || needs_prefix {
            None
        } else if is_caseless {
            paths::expression(path, target)
        } else {
            paths::beginning(path)
        };
        if let Some(route) = route {
            *translated = paths::Translated { routes: vec![route], is_narrower: false };
        } else if is_inexact {
            let written = paths::written(path);
            self.annotations.differ(format!(
                "`{written}` is not matched as a regular expression, so letter case counts and slashes stay as they are"
            ));
        }
    }

    fn add(&mut self, host: &Host, route: PathRoute, backend: &IngressBackend, canary: Option<&Canary>) {
        let PathRoute { path, rewrite, regex, written } = route;
        let mut closed = self.rule(host, path, Action::Close(UNAVAILABLE));
        closed.condition.path_regex = regex;
        closed.condition.written_path = written;
        let is_full = self.snippet.restricts() && self.rules.len() > RULES_WITH_SNIPPET_MAX;
        if is_full {
            self.annotations
                .close_part("the rest", "the Ingress has too many paths for its `configuration-snippet`");
        }
        if self.is_closed || is_full {
            return self.rules.push(closed);
        }
        let variables = Variables::of(&self.ingress.source, backend);
        let mut first = closed.clone();
        first.condition.stage = Stage::Location;
        let rules = match self.snippet.exits(&variables, &first) {
            Ok(exits) if exits.iter().any(|exit| exit.condition == first.condition) => Ok(exits),
            Ok(exits) => {
                self.serving(&closed, rewrite.as_ref(), backend, canary).map(|rules| [exits, rules].concat())
            }
            Err(error) => Err(error.to_string()),
        };
        match rules {
            Ok(rules) => {
                for mut rule in rules {
                    self.snippet.add_headers(&variables, &mut rule);
                    self.rules.push(rule);
                }
            }
            Err(why) => {
                let part = match (&closed.condition.written_path, &closed.condition.path) {
                    (Some(path), _) | (None, PathMatch::Exact(path) | PathMatch::Prefix(path)) => {
                        format!("{host}{path}")
                    }
                    (None, PathMatch::Rest) => format!("the default backend of {host}"),
                };
                self.annotations.close_part(&part, &why);
                self.rules.push(closed);
            }
        }
    }

    /// Returns the rules that serve the requests of `closed`, or why there are none.
    fn serving(
        &mut self,
        closed: &Rule,
        rewrite: Option<&Value>,
        backend: &IngressBackend,
        canary: Option<&Canary>,
    ) -> Result<Vec<Rule>, String> {
        let Rule { host, condition, .. } = closed;
        let path = &condition.path;
        let rule_with = |scheme: Option<Scheme>, action: Action| Rule {
            condition: Condition { scheme, ..condition.clone() },
            action,
            ..closed.clone()
        };
        if let Some(respond) =
            self.redirect.as_ref().and_then(|redirect| redirect.respond(&condition.replaceable_path()))
        {
            let mut rule = rule_with(None, Action::Respond(respond));
            rule.policies.extend(self.policies.networks());
            return Ok(vec![rule]);
        }
        let ask = self
            .authorizer
            .as_ref()
            .map(|authorizer| authorizer.ask(self.cluster, self.ingress, host))
            .transpose()?;
        let (service, mut main) = self.cluster.backend(self.ingress, backend)?;
        let variables = Variables::of(&self.ingress.source, backend);
        self.connections.apply(&variables, &service, &mut main);
        self.balancing.apply(path, &mut main);
        let actions = match canary {
            None => vec![(Condition::default(), Action::forward(main))],
            Some(Canary { service, pool, selection }) => {
                let mut pool = pool.clone();
                self.connections.apply(&variables, service, &mut pool);
                selection.balancing.apply(path, &mut pool);
                selection.actions(&main, &pool)
            }
        };
        self.check_forwarded_prefix(path, rewrite);

        let mut rules = Vec::new();
        let is_redirected = self.is_redirected(host);
        if is_redirected {
            let respond = redirect::to_https(self.cluster.settings.https_port);
            rules.push(rule_with(Some(Scheme::Http), Action::Respond(respond)));
        }
        for (Condition { headers, cookie, .. }, action) in actions {
            // A header or cookie takes precedence over the redirect.
            let needs_scheme = is_redirected && (cookie.is_some() || !headers.is_empty());
            let mut rule = rule_with(needs_scheme.then_some(Scheme::Https), action);
            rule.condition.headers = headers;
            rule.condition.cookie = cookie;
            rule.policies.extend(self.policies.rule.clone());
            rule.policies.extend(rewrite.map(|rewrite| ("rewrite".to_owned(), rewrite.clone())));
            rule.policies.extend(ask.iter().map(|(ask, _)| ("ask".to_owned(), ask.clone())));
            rule.pools.extend(ask.iter().map(|(_, pool)| pool.clone()));
            rule.tenant.clone_from(&self.policies.tenant);
            rules.push(rule);
        }
        Ok(rules)
    }

    /// Adds a path for challenges of ACME without redirects and authentication. Returns `false` if it is an ordinary one.
    fn add_challenge(&mut self, host: &Host, path: &HTTPIngressPath) -> bool {
        let Ok((service, mut pool)) = self.cluster.backend(self.ingress, &path.backend) else { return false };
        let Ok(translated) = paths::translate(path, false, None) else { return false };
        // cert-manager can add its path to an Ingress whose annotations are meant for another backend.
        let is_solver = service.name.starts_with(SOLVERS);
        if !is_solver {
            if self.is_closed
                || self.snippet.restricts()
                || self.cluster.with_regex.contains(host) && paths::written(path).contains(['(', '*'])
            {
                return false;
            }
            self.connections.apply(&Variables::of(&self.ingress.source, &path.backend), &service, &mut pool);
        }
        let networks = self.policies.networks();
        for route in translated.routes {
            let path = match route.path {
                PathMatch::Prefix(path) if is_solver && path != CHALLENGES => PathMatch::Exact(path),
                path => path,
            };
            self.push(host, path, Action::forward(pool.clone())).policies.extend(networks.clone());
        }
        true
    }

    /// Connections go to the backend of the path `/`.
    fn passthrough(&mut self, host: &Host, path: &str, backend: &IngressBackend) -> Option<Passthrough> {
        let pool = if path == "/" && !host.is_any() {
            self.cluster.backend(self.ingress, backend)
        } else {
            Err("`ssl-passthrough` needs a host, and serves only the path `/`".to_owned())
        };
        let (_, mut pool) =
            pool.map_err(|why| self.annotations.omit(format!("{host}{path} is not served: {why}"))).ok()?;
        pool.settings.clear();
        if self.policies.tenant.contains_key("budgets") {
            self.annotations.differ("rate limits do not apply to `ssl-passthrough`".to_owned());
        }
        if self.redirects_cleartext == Some(false) {
            self.annotations
                .differ("with `ssl-passthrough`, cleartext requests are always redirected".to_owned());
        }
        let mut tenant = self.policies.networks();
        tenant.insert("redirect_http".to_owned(), true.into());
        let challenges = self.cluster.paths_of(host).find_map(|(other, path)| {
            let is_own =
                other.source.name.namespace == self.ingress.source.name.namespace && is_challenge(path);
            if is_own { self.cluster.backend(other, &path.backend).ok().map(|(_, pool)| pool) } else { None }
        });
        let shares = vec![Share { weight: 1, pool: Some(pool) }];
        Some(Passthrough {
            source: self.ingress.source.clone(),
            host: host.clone(),
            shares,
            challenges,
            tenant,
        })
    }

    fn is_redirected(&self, host: &Host) -> bool {
        self.redirects_cleartext.unwrap_or_else(|| self.cluster.secured.contains(host))
    }

    /// Nodes send the prefix that they have removed, and no other.
    fn check_forwarded_prefix(&mut self, path: &PathMatch, rewrite: Option<&Value>) {
        if let (Some(wanted), PathMatch::Prefix(prefix), Some(rewrite)) =
            (self.forwarded_prefix, path, rewrite)
            && (rewrite.get("prefix").is_none()
                || wanted.trim_end_matches('/') != prefix.trim_end_matches('/'))
        {
            self.annotations
                .ignore("x-forwarded-prefix", "backends get the prefix that a rewrite has replaced");
        }
    }

    /// Adds the redirects to its hosts. The paths of other aliases are among those of the Ingress.
    fn add_aliases(&mut self) {
        let Served { source, aliases, .. } = self.ingress;
        let is_foreign = |other: &Served<'_>| other.source.name.namespace != source.name.namespace;
        for Alias { host, main, is_redirect } in aliases {
            if *is_redirect {
                let respond = json!({ "status": 308, "redirect": { "host": main.as_str() } });
                self.push(host, PathMatch::Prefix("/".to_owned()), Action::Respond(respond));
            } else if self.cluster.ingresses_of(main).any(is_foreign) {
                self.annotations.differ(format!(
                    "`server-alias`: {host} lacks the paths that other namespaces have at {main}"
                ));
            }
        }
    }

    fn push(&mut self, host: &Host, path: PathMatch, action: Action) -> &mut Rule {
        let at = self.rules.len();
        self.rules.push(self.rule(host, path, action));
        &mut self.rules[at]
    }

    fn rule(&self, host: &Host, path: PathMatch, action: Action) -> Rule {
        let condition = Condition { path, host_labels: host.wildcard_labels(), ..Condition::default() };
        Rule::new(self.ingress.source.clone(), host.clone(), condition, action)
    }
}

/// Each path has a rule for each response of the snippet.
const RULES_WITH_SNIPPET_MAX: usize = 4_096;
/// A host has room for 64 expressions, and a path takes up to three.
const PATHS_AS_EXPRESSIONS_MAX: usize = 20;
const UNAVAILABLE: u16 = 503;
/// The restrictions that nodes can apply only to requests that they can read.
const NEEDS_CLEARTEXT: [&str; 4] =
    ["auth-type", "auth-url", "enable-owasp-core-rules", "modsecurity-snippet"];
