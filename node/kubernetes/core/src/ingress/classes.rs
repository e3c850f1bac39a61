//! Finds the class of an Ingress, and with it the listener that serves it.

use graticule_node_policy::policy::ListenerName;
use k8s_openapi::api::networking::v1::Ingress;

use crate::model::{Kind, Source};
use crate::placement::Placement;
use crate::report::{Details, Objection, Reports};
use crate::resources::Resources;
use crate::settings::Settings;

/// Returns the class that an Ingress names in its field, or else in the annotation that preceded it.
pub fn class_of(ingress: &Ingress) -> Option<&str> {
    let field = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
    let annotation = || ingress.metadata.annotations.as_ref()?.get("kubernetes.io/ingress.class");
    field.or_else(annotation).map(String::as_str).filter(|class| !class.is_empty())
}

/// Adds a report for each Ingress of the controller's classes.
pub(crate) fn report_all(resources: &Resources, settings: &Settings, reports: &mut Reports) {
    for ingress in resources.ingresses.values().filter(|ingress| ingress.spec.is_some()) {
        let Some(placed) = placement(ingress, resources, settings) else { continue };
        let source = Source::new(Kind::Ingress, &ingress.metadata);
        reports.add(source.clone(), ingress.metadata.generation, Details::Ingress);
        match placed {
            Ok(Placement { listener }) => reports.place(&source, listener),
            Err(objection) => reports.refuse(&source, objection),
        }
    }
}

/// Returns whether an Ingress is served at a listener.
pub(super) fn is_served(
    ingress: &Ingress,
    listener: Option<ListenerName>,
    resources: &Resources,
    settings: &Settings,
) -> bool {
    matches!(placement(ingress, resources, settings), Some(Ok(placed)) if placed.listener == listener)
}

/// Returns `None` if the class is not the controller's.
fn placement(
    ingress: &Ingress,
    resources: &Resources,
    settings: &Settings,
) -> Option<Result<Placement, Objection>> {
    let wanted = class_of(ingress);
    let classes = resources.ingress_classes.iter().filter(|(name, class)| {
        let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_ref());
        let default = class.metadata.annotations.as_ref().and_then(|all| all.get(DEFAULT_CLASS));
        controller == Some(&settings.controller_name)
            && wanted.map_or(default.is_some_and(|value| value == "true"), |wanted| wanted == name.name)
    });
    // Of several default classes, one that would expose the Ingress comes last.
    classes
        .map(|(_, class)| Placement::of_class(&class.metadata, settings))
        .min_by_key(|placed| matches!(placed, Ok(Placement { listener: None })))
}

pub(crate) const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
