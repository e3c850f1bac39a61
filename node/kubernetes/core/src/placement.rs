//! Decides at which listener of the nodes the routes of a class or Gateway are served.

use graticule_node_policy::policy::ListenerName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::gateway_api::{Gateway, Object};
use crate::model::Name;
use crate::report::Objection;
use crate::resources::Resources;
use crate::settings::Settings;

/// The listener of the nodes at which routes are served; `None` for the default one. It is unrelated to primaries.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    pub(crate) listener: Option<ListenerName>,
}

impl Placement {
    /// Places a class of Ingresses or Gateways.
    pub(crate) fn of_class(class: &ObjectMeta, settings: &Settings) -> Result<Self, Objection> {
        let name = class.name.as_deref().unwrap_or_default();
        match annotation(class) {
            Some(listener) => Self::at(listener, settings),
            None if sounds_internal(name) => {
                Err(unseparated(&format!("the class {name} seems to be internal")))
            }
            None => Ok(Self::default()),
        }
    }

    /// Places a Gateway. Its `addresses` select a listener, which must be the one that annotations name, if any do.
    pub(crate) fn of_gateway(
        gateway: &Object<Gateway>,
        class: &Self,
        resources: &Resources,
        settings: &Settings,
    ) -> Result<Self, Objection> {
        let named = Self::by_annotations(gateway, class, settings);
        let values = gateway.spec.addresses.iter().map(|address| &address.value);
        let wanted: Vec<_> = values.filter(|value| !value.is_empty()).collect();
        if wanted.is_empty() {
            return named;
        }
        let is_named = class.listener.is_some() || annotation(&gateway.metadata).is_some();
        let required = if is_named { Some(named?) } else { None };
        let listeners = settings.listeners.iter().map(|(name, addresses)| (Some(*name), addresses));
        for (listener, addresses) in listeners.chain([(None, &settings.addresses)]) {
            let assigned = addresses.resolve(resources);
            if required.as_ref().is_none_or(|required| required.listener == listener)
                && wanted.iter().all(|address| assigned.contains(address))
            {
                return Ok(Self { listener });
            }
        }
        let message = "`addresses` are not those of its listener at the nodes; give them to that listener's Service, or remove them";
        Err(Objection::new("UnsupportedAddress", message))
    }

    /// A Gateway cannot leave the named listener of its class.
    fn by_annotations(
        gateway: &Object<Gateway>,
        class: &Self,
        settings: &Settings,
    ) -> Result<Self, Objection> {
        match (annotation(&gateway.metadata), class.listener) {
            (Some(own), Some(listener)) if own != listener.as_str() => Err(Objection::new(
                NOT_SEPARATED,
                format!(
                    "the class has the listener `{listener}`; remove {LISTENER_ANNOTATION} from the Gateway"
                ),
            )),
            (Some(own), _) => Self::at(own, settings),
            (None, Some(_)) => Ok(class.clone()),
            (None, None) => match why_separate(gateway) {
                Some(cause) => Err(unseparated(&cause)),
                None => Ok(class.clone()),
            },
        }
    }

    fn at(name: &str, settings: &Settings) -> Result<Self, Objection> {
        let listener = settings.listeners.keys().copied().find(|listener| listener.as_str() == name);
        if listener.is_none() && name != ListenerName::DEFAULT {
            let message = format!(
                "{LISTENER_ANNOTATION} names the unknown listener `{name:.40}`; add it to the chart's `listeners`, or with --listener"
            );
            return Err(Objection::new(NOT_SEPARATED, message));
        }
        Ok(Self { listener })
    }
}

fn unseparated(cause: &str) -> Objection {
    let message = format!(
        "{cause}, but has no listener of its own; set its annotation {LISTENER_ANNOTATION} to a listener, or to `default` for the shared address"
    );
    Objection::new(NOT_SEPARATED, message)
}

/// Returns whether a name has a word by which people mark what is not for the internet.
pub fn sounds_internal(name: &str) -> bool {
    has_word(name, &["internal", "private", "intranet", "lan", "vpn", "tailscale", "tailnet"])
}

/// Returns why a Gateway without a listener may not be meant for the shared address.
pub(crate) fn why_separate(gateway: &Object<Gateway>) -> Option<String> {
    let name = Name::of(&gateway.metadata);
    let infrastructure = &gateway.spec.infrastructure;
    // Some controllers copy the annotations of the Gateway itself to its Service.
    let own = gateway.metadata.annotations.iter().flatten().filter(|(key, _)| key.contains("load-balancer"));
    let all = infrastructure.annotations.iter().chain(&infrastructure.labels).chain(own);
    let mut for_balancer = all.filter(|(key, _)| !key.starts_with("external-dns."));
    let is_public = has_word(&name.name, &["external", "public"]);
    if sounds_internal(&name.name) || !is_public && sounds_internal(&name.namespace) {
        return Some(format!("the Gateway {name} seems to be internal"));
    }
    let (key, _) = for_balancer.find(|(key, value)| {
        !is_public || sounds_internal(value) || sounds_internal(key) && value.as_str() != "false"
    })?;
    Some(format!("the Gateway {name} configures a load balancer with `{key}`"))
}

fn has_word(text: &str, words: &[&str]) -> bool {
    text.split(|letter: char| !letter.is_ascii_alphabetic())
        .any(|own| words.iter().any(|word| own.eq_ignore_ascii_case(word)))
}

pub(crate) fn annotation(metadata: &ObjectMeta) -> Option<&str> {
    metadata.annotations.as_ref()?.get(LISTENER_ANNOTATION).map(String::as_str)
}

/// The annotation of a class or Gateway that names its listener.
pub const LISTENER_ANNOTATION: &str = "graticule.example/listener";
pub(crate) const NOT_SEPARATED: &str = "NotSeparated";
