//! Reads the key with which a node signs for callers of the tenant API.

use graticule_node_config::config::NodeConfig;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_tenant_api::TenantPublisher;

use crate::node::StartError;

/// Returns the publisher of a node with `admin.signing_key`.
pub(in crate::node) fn tenant_publisher(config: &NodeConfig) -> Result<Option<TenantPublisher>, StartError> {
    let Some(path) = &config.admin.signing_key else { return Ok(None) };
    let Some(history) = &config.history else {
        let problem = "the tenant API publishes to a history; add `[history]`, or remove `admin.signing_key`";
        return Err(StartError::SigningKey(problem.to_owned()));
    };
    let key = SigningKey::read(path).map_err(|error| StartError::SigningKey(error.to_string()))?;
    Ok(Some(TenantPublisher::new(key, history.root.clone())))
}
