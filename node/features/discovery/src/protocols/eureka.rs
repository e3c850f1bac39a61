//! Eureka's list of the instances of an application.

use graticule_node_base::resolved::Instance;
use graticule_node_policy::policy::Service;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::protocols::ResponseError;

mod memory;

pub(crate) use memory::{Listing, Memory};

/// Returns the path below Eureka's URL.
pub(crate) fn target(service: &Service) -> String {
    format!("/apps/{}", service.name)
}

/// The path of the changes of the last minutes, below Eureka's URL.
pub(crate) const CHANGES_TARGET: &str = "/apps/delta";

/// Reads the instances of an application. One whose port is not enabled has the port 0.
pub(crate) fn listing(body: &[u8], is_secure: bool) -> Result<Listing, ResponseError> {
    let mut listing = Listing::default();
    for registration in
        one_or_many::<Registration>(&serde_json::from_slice::<Response>(body)?.application.instance)?
    {
        let list = if registration.status == "UP" { &mut listing.up } else { &mut listing.others };
        list.push(registration.instance(is_secure));
    }
    Ok(listing)
}

/// Reads which instances of `service` the server has recently removed.
pub(crate) fn removals(body: &[u8], service: &Service) -> Result<Vec<Instance>, ResponseError> {
    let listed = serde_json::from_slice::<Changes>(body)?.applications.application;
    let applications = listed.map(|listed| one_or_many::<Application>(&listed)).transpose()?;
    let mut removed = Vec::new();
    for application in applications.into_iter().flatten() {
        if application.name.eq_ignore_ascii_case(&service.name) {
            let changed = one_or_many::<Registration>(&application.instance)?.into_iter();
            let deleted = changed.filter(|changed| changed.action_type.as_deref() == Some("DELETED"));
            removed.extend(deleted.map(|deleted| deleted.instance(service.selector.is_some())));
        }
    }
    Ok(removed)
}

impl Registration {
    fn instance(self, is_secure: bool) -> Instance {
        let port = if is_secure { self.secure_port } else { self.port };
        let port = port.filter(|port| unquoted(&port.enabled) == Some(true));
        Instance {
            host: self.ip_addr,
            port: port.and_then(|port| unquoted(&port.number)).unwrap_or(0),
            weight: self.metadata.and_then(|metadata| unquoted(&metadata.weight?)).unwrap_or(1),
            priority: 0,
        }
    }
}

/// Older servers write a single item without a list.
fn one_or_many<T: DeserializeOwned>(listed: &RawValue) -> Result<Vec<T>, serde_json::Error> {
    if listed.get().starts_with('{') {
        Ok(vec![serde_json::from_str(listed.get())?])
    } else {
        serde_json::from_str(listed.get())
    }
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
struct Changes {
    applications: Applications,
}

#[derive(Deserialize)]
struct Applications {
    application: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Application {
    #[serde(default)]
    name: String,
    instance: Box<RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    ip_addr: String,
    status: String,
    action_type: Option<String>,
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
        listing(body.as_bytes(), is_secure)
            .unwrap()
            .up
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
    fn removals_are_the_deleted_instances_of_the_application() {
        let changed = |host, action| json!({"ipAddr": host, "status": "UP", "actionType": action});
        let body = json!({"applications": {"application": [
            {"name": "API", "instance": [changed("10.0.0.1", "ADDED"), changed("10.0.0.2", "DELETED")]},
            {"name": "OTHER", "instance": changed("10.0.0.3", "DELETED")},
        ]}});
        let removed = removals(body.to_string().as_bytes(), &Service::parse("eureka:api").unwrap()).unwrap();
        assert_eq!(removed.iter().map(|instance| &*instance.host).collect::<Vec<_>>(), ["10.0.0.2"]);
    }

    #[test]
    fn nonsense_is_not_an_empty_list() {
        for body in ["", "{}", r#"{"application": {}}"#, "<application/>"] {
            assert!(listing(body.as_bytes(), false).is_err(), "{body}");
        }
    }
}
