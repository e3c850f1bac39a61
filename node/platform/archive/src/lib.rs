//! A region's archive in object storage.
