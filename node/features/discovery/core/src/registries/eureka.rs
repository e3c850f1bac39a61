//! Eureka's list of the instances of an application.

use graticule_node_base::resolved::Instance;
use graticule_node_policy::policy::Service;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::ResponseError;

/// Returns the path below Eureka's URL.
pub fn target(service: &Service) -> String {
    format!("/apps/{}", service.name)
}

/// Reads the instances that are `UP`. One whose port is not enabled has the port 0.
pub fn instances(body: &[u8], is_secure: bool) -> Result<Vec<Instance>, ResponseError> {
    let listed = serde_json::from_slice::<Response>(body)?.application.instance;
    // Older servers write a single instance without a list.
    let registrations: Vec<Registration> = if listed.get().starts_with('{') {
        vec![serde_json::from_str(listed.get())?]
    } else {
        serde_json::from_str(listed.get())?
    };
    let instance = |registration: Registration| {
        let port = if is_secure { registration.secure_port } else { registration.port };
        let port = port.filter(|port| unquoted(&port.enabled) == Some(true));
        Instance {
            host: registration.ip_addr,
            port: port.and_then(|port| unquoted(&port.number)).unwrap_or(0),
            weight: registration.metadata.and_then(|metadata| unquoted(&metadata.weight?)).unwrap_or(1),
            priority: 0,
        }
    };
    Ok(registrations.into_iter().filter(|registration| registration.status == "UP").map(instance).collect())
}

/// Reads a number or boolean that may be written as a string, because the JSON is derived from XML.
fn unquoted<T: DeserializeOwned>(value: &RawValue) -> Option<T> {
    serde_json::from_str(value.get().trim_matches('"')).ok()
}

#[derive(Deserialize)]
struct Response {
    application: Application,
}

#[derive(Deserialize)]
struct Application {
    instance: Box<RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    ip_addr: String,
    status: String,
    port: Option<Port>,
    secure_port: Option<Port>,
    metadata: Option<Metadata>,
}

#[derive(Deserialize)]
struct Port {
    #[serde(rename = "$")]
    number: Box<RawValue>,
    #[serde(rename = "@enabled")]
    enabled: Box<RawValue>,
}

#[derive(Deserialize)]
struct Metadata {
    weight: Option<Box<RawValue>>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ports(listed: &Value, is_secure: bool) -> Vec<(u16, u32)> {
        let body = json!({"application": {"instance": listed}}).to_string();
        instances(body.as_bytes(), is_secure)
            .unwrap()
            .iter()
            .map(|instance| (instance.port, instance.weight))
            .collect()
    }

    #[test]
    fn values_may_be_strings_and_only_instances_that_are_up_count() {
        let listed = json!([
            {"ipAddr": "10.0.0.1", "status": "UP", "port": {"$": "80", "@enabled": "true"},
                "securePort": {"$": 443, "@enabled": "false"}, "metadata": {"weight": "5"}},
            {"ipAddr": "10.0.0.2", "status": "UP", "securePort": {"$": 8443, "@enabled": true}},
            {"ipAddr": "10.0.0.3", "status": "STARTING", "port": {"$": 82, "@enabled": "true"}},
        ]);
        assert_eq!(ports(&listed, false), [(80, 5), (0, 1)]);
        assert_eq!(ports(&listed, true), [(0, 5), (8443, 1)]);
        assert_eq!(ports(&listed[0], false), [(80, 5)]);
    }

    #[test]
    fn nonsense_is_not_an_empty_list() {
        for body in ["", "{}", r#"{"application": {}}"#, "<application/>"] {
            assert!(instances(body.as_bytes(), false).is_err(), "{body}");
        }
    }
}
