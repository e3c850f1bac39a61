//! Reads whole files of evidence.

use std::io::ErrorKind;
use std::path::Path;

use graticule_node_runtime::world::Disk;

use crate::StoreError;

pub(crate) fn read_if_present(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    match disk.read(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(StoreError::at(path)),
    }
}

pub(crate) const FILE_BYTES_MAX: usize = 2 << 30;
