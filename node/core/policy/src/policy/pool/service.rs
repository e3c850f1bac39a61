//! The names of services in registries, such as `kubernetes:shop/api:http`.

use std::fmt;

/// A system that knows the addresses and ports of services.
/// `into_str` returns the name in documents, settings and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Registry {
    Kubernetes,
    Consul,
    Eureka,
    /// SRV records in DNS.
    Srv,
}

/// A service in a registry. No part of it needs escaping in a URL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Service {
    pub registry: Registry,
    /// For Kubernetes, `NAMESPACE/SERVICE`.
    pub name: Box<str>,
    /// The port for Kubernetes, a tag for Consul, and `secure` for Eureka.
    pub selector: Option<Box<str>>,
}

impl Registry {
    pub const ALL: [Self; 4] = [Self::Kubernetes, Self::Consul, Self::Eureka, Self::Srv];

    /// Returns the registry that a backend names, and the rest. `consul:8500` is a host with a port, and names none.
    pub fn split(backend: &str) -> Option<(Self, &str)> {
        let (label, rest) = backend.split_once(':')?;
        let registry = Self::ALL.into_iter().find(|registry| registry.into_str() == label)?;
        rest.parse::<u32>().is_err().then_some((registry, rest))
    }

    /// Describes its names for errors.
    pub(crate) const fn syntax(self) -> &'static str {
        match self {
            Self::Kubernetes => {
                "`kubernetes:NAMESPACE/SERVICE` or `kubernetes:NAMESPACE/SERVICE:PORT`, in lower case"
            }
            Self::Consul => "`consul:SERVICE` or `consul:SERVICE:TAG`",
            Self::Eureka => "`eureka:APPLICATION` or `eureka:APPLICATION:secure`",
            Self::Srv => "a name without a port, such as `srv:_http._tcp.api.internal.`",
        }
    }

    /// Returns a name in the letter case that the registry reports.
    pub(crate) fn normalized(self, name: &str) -> Box<str> {
        match self {
            Self::Kubernetes | Self::Consul => name.into(),
            Self::Eureka => name.to_ascii_uppercase().into(),
            Self::Srv => name.to_ascii_lowercase().into(),
        }
    }
}

impl Service {
    /// Parses a backend; `None` unless it is a valid name of a service.
    pub fn parse(backend: &str) -> Option<Self> {
        let (registry, rest) = Registry::split(backend)?;
        let (name, selector) =
            rest.split_once(':').map_or((rest, None), |(name, selector)| (name, Some(selector)));
        let is_valid = match registry {
            Registry::Kubernetes => {
                let (namespace, service) = name.split_once('/')?;
                is_label(namespace) && is_label(service) && selector.is_none_or(is_label)
            }
            Registry::Consul => is_name(name) && selector.is_none_or(is_name),
            Registry::Eureka => is_name(name) && matches!(selector, None | Some("secure")),
            Registry::Srv => is_name(name) && selector.is_none(),
        };
        is_valid.then(|| Self {
            registry,
            name: registry.normalized(name),
            selector: selector.map(Box::from),
        })
    }

    /// Returns the namespace of a service in Kubernetes.
    pub fn namespace(&self) -> Option<&str> {
        Some(self.name.split_once('/')?.0)
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.registry.into_str(), self.name)?;
        self.selector.iter().try_for_each(|selector| write!(f, ":{selector}"))
    }
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && !text.starts_with('.')
        && !text.contains("..")
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

const LABEL_BYTES_MAX: usize = 63;
const NAME_BYTES_MAX: usize = 254;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_shown_as_written() {
        for text in [
            "kubernetes:shop/api",
            "kubernetes:shop/api:http",
            "consul:api:v1.2",
            "eureka:API:secure",
            "srv:_a._tcp.b.",
        ] {
            assert_eq!(Service::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Service::parse("eureka:api"), Service::parse("eureka:API"));
    }

    #[test]
    fn name_cannot_change_the_url_of_a_query() {
        for text in [
            "kubernetes:api",
            "kubernetes:../a",
            "kubernetes:a/b/c",
            "consul:..",
            "consul:a?dc=us",
            "consul:a:b&dc=us",
            "consul:",
            "eureka:a/b",
            "eureka:a:80",
            "srv:a:80",
        ] {
            assert_eq!(Service::parse(text), None, "{text}");
        }
    }

    #[test]
    fn host_that_is_named_like_a_registry_is_no_service() {
        assert_eq!(Registry::split("consul:8500"), None);
    }
}
