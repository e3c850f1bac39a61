//! `auth-url` and its relatives: the service that decides about each request.

use graticule_node_http::path_prefix::PathPrefix;
use serde_json::{Value, json};

use super::annotations::{Annotations, items};
use super::backend::{Connections, token};
use super::paths;
use super::redirect::Url;
use super::served::{Cluster, Served};
use super::servers::Server;
use super::snippet::{self, CONFIGURATION_SNIPPET, Snippet};
use super::variables::Variables;
use crate::model::{Host, Kind, Name, Pool, Table};
use crate::resources::Port;

pub(super) struct Authorizer<'r> {
    url: Url<'r>,
    headers: Vec<String>,
    sign_in: Option<String>,
    /// Whether the address to return to is written without its host.
    returns_to_path: bool,
}

impl<'r> Authorizer<'r> {
    pub(super) fn read(annotations: &mut Annotations<'r>) -> Option<Self> {
        // Without a URL of its own, the other annotations are meant for an authorizer of the whole controller.
        let written = annotations.raw("auth-url")?;
        let mut headers: Vec<_> = items(annotations.text("auth-response-headers").unwrap_or_default())
            .map(str::to_ascii_lowercase)
            .collect();
        headers.sort();
        headers.dedup();
        // Backends trust these headers, so a client's own must not pass in place of the authorizer's.
        if headers.iter().any(|name| token(name).is_none() || name.starts_with("x-forwarded-")) {
            annotations.close(
                "auth-response-headers",
                "expected names of headers that do not begin with `X-Forwarded-`",
            );
        }
        let parameter = annotations.text("auth-signin-redirect-param").unwrap_or("rd");
        let expected = "a URL whose only variables are its host and the address to return to, at its end";
        let mut returns_to_path = false;
        let sign_in = annotations.parsed("auth-signin", expected, |text| {
            returns_to_path = text.ends_with("=$escaped_request_uri") || text.ends_with("=$request_uri");
            sign_in(text, parameter)
        });
        let url =
            Url::parse(written).filter(|url| !written.starts_with('/') && !url.rest.contains(['$', '#']));
        if url.is_none() {
            annotations.close("auth-url", "expected a URL without variables after its host");
        }
        if let Some(Err(error)) = annotations.text("auth-snippet").map(snippet::check_for_authorizer) {
            annotations.close("auth-snippet", &error.to_string());
        }
        // Clients always get the cookies of an approval.
        annotations.flag("auth-always-set-cookie");
        Some(Self { url: url?, headers, sign_in, returns_to_path })
    }

    /// Returns the table `ask` with its pool for one host of `ingress`, or why there is none.
    pub(super) fn ask(
        &self,
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        host: &Host,
    ) -> Result<(Value, Pool), String> {
        let rest = self.url.rest;
        let target = if rest.starts_with('/') { rest.to_owned() } else { format!("/{rest}") };
        let mut pool = match self.url.host {
            None => published(cluster, ingress, host, &target)
                .ok_or("no Ingress of this host serves the path of `auth-url` unchanged and to everybody")?,
            Some(name) => self.named_pool(cluster, ingress, &Host::new(name), &target)?,
        };
        pool.settings.insert("forwarded_headers".to_owned(), true.into());
        if let Some(name) = self.url.host {
            pool.settings.entry("host").or_insert(Host::new(name).as_str().into());
        }
        let mut ask = json!({ "pool": pool.name(), "path": target, "headers": self.headers });
        if let Some(sign_in) = &self.sign_in {
            // After a URL, nodes append a URL, which oauth2-proxy accepts only for the domains on its list.
            ask["sign_in"] = match sign_in.strip_prefix(&format!("https://{host}")) {
                Some(path) if self.returns_to_path && path.starts_with('/') => path.into(),
                _ => sign_in.as_str().into(),
            };
        }
        Ok((ask, pool))
    }

    fn named_pool(
        &self,
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        host: &Host,
        target: &str,
    ) -> Result<Pool, String> {
        let has_tls = self.url.scheme != Some("http");
        let port = self.url.port.unwrap_or(if has_tls { 443 } else { 80 });
        let may_reach_all = cluster.settings.allow_external_names;
        let labels: Vec<_> = host.as_str().split('.').collect();
        let service = match labels[..] {
            [name, namespace, "svc", ..] => Some(Name::new(namespace, name)),
            [name, namespace] => {
                Some(Name::new(namespace, name)).filter(|name| cluster.resources.services.contains_key(name))
            }
            _ => None,
        };
        let (mut pool, tls) = if let Some(service) = service {
            if !may_reach_all
                && !cluster.resources.may_refer(&ingress.source, Kind::Service, &service)
                && !is_public(cluster, ingress, &service, port, target)
            {
                return Err(format!(
                    "`auth-url` names the Service {service} of another namespace, which needs a ReferenceGrant, or an open Ingress for that path"
                ));
            }
            (
                cluster.pool(&service, Port::Number(port.into()))?,
                json!({ "name": host.as_str(), "verify": false }),
            )
        } else if self.url.port.is_none()
            && let Some(pool) =
                cluster.and_public().find_map(|cluster| published(cluster, ingress, host, target))
        {
            return Ok(pool);
        } else if may_reach_all {
            (
                Pool { backend: format!("{host}:{port}"), settings: Table::new() },
                json!({ "name": host.as_str() }),
            )
        } else {
            return Err("`auth-url` names neither a Service nor an open path of an Ingress with the same plan or a ReferenceGrant, which needs --allow-external-names".to_owned());
        };
        if has_tls {
            pool.settings.insert("tls".to_owned(), tls);
        }
        Ok(pool)
    }
}

/// Returns whether an Ingress lets every client reach this port of a Service with this target.
fn is_public(cluster: &Cluster<'_>, asking: &Served<'_>, service: &Name, port: u16, target: &str) -> bool {
    let Ok(wanted) = cluster.pool(service, Port::Number(port.into())) else { return false };
    cluster.and_public().any(|cluster| {
        let owners =
            cluster.ingresses.iter().filter(|ingress| ingress.source.name.namespace == service.namespace);
        owners.flat_map(Served::hosts).any(|host| {
            published(cluster, asking, &host, target).is_some_and(|pool| pool.backend == wanted.backend)
        })
    })
}

/// Returns the pool that every client reaches with this host and target, if they arrive there unchanged.
///
/// Nodes ask the pool directly, past the restrictions of its plan. So one with another plan than `asking` needs a grant.
fn published(cluster: &Cluster<'_>, asking: &Served<'_>, host: &Host, target: &str) -> Option<Pool> {
    let wanted = target.split('?').next()?;
    let decider =
        if asking.hosts().contains(host) { &asking.source } else { &cluster.paths_of(host).next()?.0.source };
    let plan = cluster.plan(decider);
    let served = cluster.paths_of(host).filter(|(ingress, _)| cluster.plan(&ingress.source) == plan);
    let matching = served.filter(|(_, path)| match path.path_type.as_str() {
        "Exact" => paths::written(path) == wanted,
        _ => PathPrefix::new(paths::written(path)).is_some_and(|prefix| prefix.matches(wanted)),
    });
    let (ingress, path) = matching
        .min_by_key(|(_, path)| (path.path_type != "Exact", usize::MAX - paths::written(path).len()))?;
    let mut annotations = ingress.annotations();
    let is_changed = ["rewrite-target", "permanent-redirect", "temporal-redirect"]
        .iter()
        .any(|name| annotations.text(name).is_some());
    let restricts_host = |other: &Served<'_>| {
        other.source.name.namespace != asking.source.name.namespace
            && Server::read(cluster, other, &mut other.annotations()).is_some_and(|server| server.restricts())
    };
    let is_restricted = Server::read(cluster, ingress, &mut annotations)
        .is_some_and(|server| server.restricts())
        || Snippet::read(&mut annotations, CONFIGURATION_SNIPPET)?.restricts()
        || !annotations.restrictions().is_empty()
        || cluster.ingresses_of(host).any(restricts_host);
    let (service, mut pool) = cluster.backend(ingress, &path.backend).ok()?;
    if plan != cluster.plan(&asking.source)
        && !cluster.resources.may_refer(&asking.source, Kind::Service, &service)
    {
        return None;
    }
    Connections::read(cluster, ingress, &mut annotations).apply(
        &Variables::of(&ingress.source, &path.backend),
        &service,
        &mut pool,
    );
    (!is_changed && !is_restricted && !annotations.conclude()).then_some(pool)
}

/// Returns the key `sign_in`, which ends with `=` where nodes append the address to return to.
fn sign_in(written: &str, parameter: &str) -> Option<String> {
    // A browser returns with GET.
    let written = written.replace("=$request_method", "=GET");
    let url = Url::parse(&written)?;
    let origin = match url.host {
        None => "",
        Some(_) => written.strip_suffix(url.rest).filter(|origin| !origin.contains('$'))?,
    };
    let rest = if url.rest.starts_with('/') { url.rest.to_owned() } else { format!("/{}", url.rest) };
    if let Some(variable) = rest.find('$') {
        let (start, address) = rest.split_at(rest[..variable].rfind('=')? + 1);
        return (address.ends_with("request_uri") && !address.contains('&'))
            .then(|| format!("{origin}{start}"));
    }
    let query = rest.split_once('?').map(|(_, query)| query);
    Some(match query {
        Some(query) if query.split('&').any(|pair| pair.split('=').next() == Some(parameter)) => {
            format!("{origin}{rest}")
        }
        Some(_) => format!("{origin}{rest}&{}=", token(parameter)?),
        None => format!("{origin}{rest}?{}=", token(parameter)?),
    })
}
