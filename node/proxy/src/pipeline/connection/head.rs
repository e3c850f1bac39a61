//! Describes a client's connection for the node that serves it.

use graticule_node_mesh::framing::ConnectionHead;
use graticule_node_policy::policy::{ClientCountry, Tenant};
use graticule_node_routing::decide::Snapshot;

use crate::ingress::OpaqueConnection;

pub(super) fn of(
    connection: &OpaqueConnection,
    snapshot: &Snapshot,
    tenant: &Tenant,
    client: ClientCountry,
) -> ConnectionHead {
    ConnectionHead {
        tenant: tenant.id.clone(),
        mode: tenant.mode,
        tenant_version: tenant.version.0,
        fleet_version: snapshot.policy.fleet.version.0,
        client,
        addresses: connection.addresses,
        server_name: connection.server_name.clone().unwrap_or_default(),
        listener: tenant.listener,
    }
}
