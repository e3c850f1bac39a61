//! The files of a live fleet's nodes that change during a run: documents, geo databases and data.

use std::fs;
use std::io;
use std::path::Path;

use crate::fleet::geo;
use crate::scenario::GeoFault;

/// Writes the fleet document and the geo database to a node's directory.
pub(super) fn write_documents(home: &Path, fleet: &str) -> io::Result<()> {
    fs::create_dir_all(home.join(DOCUMENTS).join("tenants"))?;
    replace(home, &format!("{DOCUMENTS}/fleet.toml"), fleet.as_bytes())?;
    replace_geo(home, None)
}

/// Replaces a tenant document in a node's directory.
pub(super) fn replace_document(home: &Path, tenant: &str, document: &str) -> io::Result<()> {
    replace(home, &format!("{DOCUMENTS}/tenants/{tenant}.toml"), document.as_bytes())
}

/// Replaces a node's geo database with a faulty one, or restores the valid one if `how` is `None`.
pub(super) fn replace_geo(home: &Path, how: Option<GeoFault>) -> io::Result<()> {
    match geo::found(how) {
        Some(database) => replace(home, GEO, &database),
        None => fs::remove_file(home.join(GEO)),
    }
}

/// Removes a node's data directory.
pub(super) fn lose_data(home: &Path) -> io::Result<()> {
    match fs::remove_dir_all(home.join("data")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Replaces a file atomically, so that no reader sees a partial file.
fn replace(home: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    let new = home.join("new");
    fs::write(&new, contents)?;
    fs::rename(new, home.join(name))
}

/// Returns the tables that the configurations of all nodes have in addition.
pub(super) fn tables(requests_in_flight_max: u32) -> String {
    format!(
        r#"[limits]
requests_in_flight_max = {requests_in_flight_max}

[geo]
databases = ["{GEO}"]
embedded = false

[access_log]
path = "{ACCESS_LOG}"

[log]
format = "json"
"#
    )
}

/// The name of a node's access log.
pub(super) const ACCESS_LOG: &str = "access.log";
/// The name of a node's directory of documents.
pub(super) const DOCUMENTS: &str = "documents";
const GEO: &str = "countries.mmdb";
