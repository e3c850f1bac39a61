//! Translates Ingresses, with the meaning that ingress-nginx gives to their annotations.

use crate::model::{HostCertificate, Name, Routing};
use crate::resources::Resources;
use crate::settings::Settings;

mod aliases;
mod annotations;
mod authorities;
mod authorizer;
mod backend;
mod canary;
mod classes;
mod client_certificates;
mod conflicts;
mod cors;
mod differences;
mod expressions;
mod guests;
mod modsecurity;
mod paths;
mod policies;
mod redirect;
mod rules;
mod served;
mod servers;
mod snippet;
mod variables;

pub use annotations::is_loss;
pub(crate) use annotations::{CLOSED, DIFFERENT, NOT_SERVED, foreign_restriction};
pub(crate) use authorities::separate_authorities;
use canary::Canary;
pub use classes::class_of;
pub(crate) use classes::{DEFAULT_CLASS, report_all};
pub(crate) use differences::differences;
pub(crate) use guests::confine_guests;
use served::Cluster;

/// Adds what the Ingresses of the classes of `settings.listener` ask for.
pub(crate) fn translate(resources: &Resources, settings: &Settings, routing: &mut Routing) {
    let cluster = Cluster::new(resources, settings, &routing.refused);
    let (canaries, mains): (Vec<_>, Vec<_>) = cluster.ingresses.iter().partition(|ingress| ingress.is_canary);
    let canaries = Canary::read_all(&cluster, &canaries, routing);
    let first = routing.rules.len();
    let mut guards = Vec::new();
    for ingress in mains {
        guards.extend(rules::translate(&cluster, ingress, &canaries, routing));
        for (host, secret) in ingress.certificates() {
            let Some(secret) = secret else { continue };
            let secret = Name::new(&ingress.source.name.namespace, secret);
            let claimant = Some(ingress.source.name.namespace.clone());
            routing.certificates.push(HostCertificate {
                source: ingress.source.clone(),
                host,
                secret,
                claimant,
            });
        }
    }
    let mut own = routing.rules.split_off(first);
    paths::keep_order_of_prefixes(&mut own);
    let mut own = conflicts::resolve(&cluster, &own, &guards, &routing.passthroughs, &mut routing.notes);
    servers::apply(&cluster, &mut own, &mut routing.notes);
    routing.rules.append(&mut own);
}

#[cfg(test)]
mod tests;
