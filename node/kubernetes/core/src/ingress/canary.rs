//! Ingresses with `canary`, which take some requests from the same path of another Ingress.

use std::collections::BTreeMap;
use std::rc::Rc;

use k8s_openapi::api::networking::v1::HTTPIngressPath;

use super::annotations::Annotations;
use super::backend::{Balancing, token};
use super::paths;
use super::served::{Cluster, Served};
use crate::model::{Action, Condition, Host, Name, Pool, Routing, Share};

/// The canaries by the main Ingress, host, path and type of path that they belong to.
pub(super) type Canaries<'r> = BTreeMap<(Name, Host, &'r str, &'r str), Canary>;

/// The canary of one path. It has the policies of the main Ingress.
pub(super) struct Canary {
    pub(super) service: Name,
    pub(super) pool: Pool,
    pub(super) selection: Rc<Selection>,
}

/// Which requests a canary gets.
pub(super) struct Selection {
    /// Conditions with only a header or a cookie, each with whether it selects the canary. The first counts.
    conditions: Vec<(Condition, bool)>,
    weight: u32,
    total: u32,
    pub(super) balancing: Balancing,
}

impl Canary {
    /// Reads the canaries of these Ingresses. Of two canaries for one path, the earlier one counts.
    pub(super) fn read_all<'r>(
        cluster: &Cluster<'r>,
        ingresses: &[&Served<'r>],
        routing: &mut Routing,
    ) -> Canaries<'r> {
        let mut canaries = Canaries::new();
        for ingress in ingresses {
            let mut annotations = ingress.annotations();
            let selection = Rc::new(Selection::read(&mut annotations));
            for (host, path) in ingress.paths() {
                let found = main_of(cluster, ingress, &host, path).and_then(|main| {
                    let key = (
                        main.source.name.clone(),
                        host.clone(),
                        paths::written(path),
                        path.path_type.as_str(),
                    );
                    if canaries.contains_key(&key) {
                        return Err("an older canary has this path".to_owned());
                    }
                    let is_half_sticky = selection.balancing.has_cookie()
                        != Balancing::read(&mut main.annotations()).has_cookie();
                    if is_half_sticky && (1..selection.total).contains(&selection.weight) {
                        annotations.differ(
                            "`canary-weight` is applied to each request, unless both Ingresses have `affinity`"
                                .to_owned(),
                        );
                    }
                    Ok((key, cluster.backend(ingress, &path.backend)?))
                });
                match found {
                    Ok((key, (service, pool))) => {
                        routing.canaries.push((ingress.source.clone(), key.0.clone()));
                        canaries.insert(key, Self { service, pool, selection: Rc::clone(&selection) });
                    }
                    Err(why) => annotations.omit(format!(
                        "the canary gets no requests for {host}{}: {why}",
                        paths::written(path)
                    )),
                }
            }
            if ingress.spec.default_backend.is_some() {
                annotations.omit("the default backend of a canary gets no requests".to_owned());
            }
            routing.notes.extend(annotations.into_notes(&ingress.source));
        }
        canaries
    }
}

impl Selection {
    fn read(annotations: &mut Annotations<'_>) -> Self {
        let mut conditions = Vec::new();
        let header = annotations.parsed("canary-by-header", "the name of a header", token);
        let value = annotations.text("canary-by-header-value");
        let pattern = annotations.text("canary-by-header-pattern");
        let values = match (value, pattern) {
            (Some(value), _) if value.bytes().all(|byte| matches!(byte, b' '..=b'~')) => vec![(value, true)],
            (Some(_), _) => {
                annotations.ignore("canary-by-header-value", "expected visible ASCII characters");
                Vec::new()
            }
            (None, Some(_)) => {
                annotations.ignore("canary-by-header-pattern", "regular expressions are not supported");
                Vec::new()
            }
            (None, None) => SWITCHES.to_vec(),
        };
        if let Some(name) = header {
            let with = |value: &str| Condition {
                headers: vec![(name.to_ascii_lowercase(), value.to_owned())],
                ..Condition::default()
            };
            conditions.extend(values.into_iter().map(|(value, selects)| (with(value), selects)));
        }
        if let Some(name) = annotations.parsed("canary-by-cookie", "the name of a cookie", token) {
            let with = |value: &str| Condition {
                cookie: Some((name.to_owned(), value.to_owned())),
                ..Condition::default()
            };
            conditions.extend(SWITCHES.map(|(value, selects)| (with(value), selects)));
        }
        let total = annotations.number("canary-weight-total").unwrap_or_default().max(100);
        let weight = annotations.number("canary-weight").unwrap_or_default().min(total);
        let scale = total.div_ceil(WEIGHT_MAX);
        Self {
            conditions,
            weight: weight / scale,
            total: total / scale,
            balancing: Balancing::read(annotations),
        }
    }

    /// Returns what happens to the requests of a path, in order. The last condition has neither header nor cookie.
    pub(super) fn actions(&self, main: &Pool, canary: &Pool) -> Vec<(Condition, Action)> {
        let to = |selects: bool| Action::forward(if selects { canary } else { main }.clone());
        let shares = [(self.total - self.weight, main), (self.weight, canary)];
        let shares = shares.into_iter().filter(|(weight, _)| *weight > 0);
        let split = Action::Forward(
            shares.map(|(weight, pool)| Share { weight, pool: Some(pool.clone()) }).collect(),
        );
        let selected = self.conditions.iter().map(|(condition, selects)| (condition.clone(), to(*selects)));
        selected.chain([(Condition::default(), split)]).collect()
    }
}

/// Returns the Ingress whose requests a path of `canary` takes. It must be in the same namespace, because the canary
/// gets its clients' credentials.
fn main_of<'c, 'r>(
    cluster: &'c Cluster<'r>,
    canary: &Served<'r>,
    host: &Host,
    path: &HTTPIngressPath,
) -> Result<&'c Served<'r>, String> {
    let main = cluster.paths_of(host).find(|(main, own)| {
        main.source.name.namespace == canary.source.name.namespace
            && (paths::written(own), &own.path_type) == (paths::written(path), &path.path_type)
    });
    let (main, _) = main.ok_or("no other Ingress of its namespace has this path with the same type")?;
    match canary.annotations().restrictions().difference(&main.annotations().restrictions()).next() {
        Some((name, _)) => {
            Err(format!("its `{name}` may restrict access, and {} does not have the same", main.source))
        }
        None => Ok(main),
    }
}

const SWITCHES: [(&str, bool); 2] = [("always", true), ("never", false)];
const WEIGHT_MAX: u32 = 1_000_000;
