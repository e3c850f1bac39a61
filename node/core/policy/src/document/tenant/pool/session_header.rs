//! `session_header`: the header of responses by which a pool keeps sessions on their backends.

use std::sync::Arc;

use graticule_node_reader::table_reader::Table;

use super::PoolKeys;
use crate::policy::SessionHeader;

pub(super) fn read(pool: &Table<'_>, pool_tag: &dyn Fn() -> u32) -> Option<Arc<SessionHeader>> {
    let header = PoolKeys::session_header(pool)?;
    if ["cookie", "set-cookie", "authorization"].contains(&&*header.value) {
        let message = format!("clients do not return `{}` of a response as it is", header.value);
        let help = "name a header such as `mcp-session-id`, or use `affinity_cookie`";
        pool.diagnostics().error_with(header.location, message, help);
    }
    Some(Arc::new(SessionHeader { name: header.value, pool_tag: pool_tag() }))
}
