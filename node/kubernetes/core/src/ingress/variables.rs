//! The variables of nginx, and those of them whose values a path of an Ingress determines.

use k8s_openapi::api::networking::v1::IngressBackend;

use crate::model::Source;

/// The values of [`Variables::NAMES`].
#[derive(Default)]
pub(super) struct Variables([String; 4]);

impl Variables {
    pub(super) const NAMES: [&'static str; 4] = ["namespace", "ingress_name", "service_name", "service_port"];

    pub(super) fn of(ingress: &Source, backend: &IngressBackend) -> Self {
        let service = backend.service.clone().unwrap_or_default();
        let port = service.port.and_then(|port| port.number.map(|number| number.to_string()).or(port.name));
        Self([
            ingress.name.namespace.clone(),
            ingress.name.name.clone(),
            service.name,
            port.unwrap_or_default(),
        ])
    }

    /// Replaces the variables in `text` with their values. Returns `None` if it has one that is not among these.
    pub(super) fn expand(&self, text: &str) -> Option<String> {
        substitute(text, |name| Some(self.0[Self::NAMES.iter().position(|known| *known == name)?].clone()))
    }
}

/// Replaces each `$NAME`, `${NAME}` and `$DIGIT`. Returns `None` if one of them has no value.
pub(super) fn substitute(text: &str, value: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut parts = text.split('$');
    let mut replaced = parts.next()?.to_owned();
    for part in parts {
        let (name, literal) = if let Some(braced) = part.strip_prefix('{') {
            braced.split_once('}')?
        } else if part.starts_with(|letter: char| letter.is_ascii_digit()) {
            part.split_at(1)
        } else {
            let end = part.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
            part.split_at(end.unwrap_or(part.len()))
        };
        replaced.push_str(&value(name)?);
        replaced.push_str(literal);
    }
    Some(replaced)
}

/// Returns the header that a variable such as `$http_user_agent` stands for. `start` is the part before its name.
pub(super) fn header_of(variable: &str, start: &str) -> Option<String> {
    let name = variable.strip_prefix(start)?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name.then(|| name.to_ascii_lowercase().replace('_', "-"))
}
