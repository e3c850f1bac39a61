//! Where the archive keeps usage.

use graticule_node_archive::{DataClass, TenantLife};

use graticule_node_control::disks::Folder;

pub(super) fn tenant_of(id: &str, life: Option<&str>) -> Option<TenantLife> {
    Some(TenantLife {
        id: id.parse().ok()?,
        life: life.map(str::parse).transpose().ok()?.unwrap_or_default(),
    })
}

/// Totals by their keys, in a partition for each month.
pub(super) const TOTALS: Folder =
    Folder { name: "usage", class: DataClass::Anywhere, merged_bytes_max: 512 << 20 };
/// Complete records by `SEQUENCE-ID`, and open ones by their ids in the last partition.
pub(super) const RECORDS: Folder = Folder { name: "records", ..TOTALS };
/// The fingerprints of the records that another node has exported, in the partitions of those.
pub(super) const EXPORTED: Folder = Folder { name: "exported", ..TOTALS };
