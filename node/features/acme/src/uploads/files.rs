//! The directory `acme/uploads` in a node's data, with one file for each tenant.

use std::io;

use graticule_node_acme_core::Upload;
use graticule_node_data::{Change, Invalid, Store};
use serde::{Deserialize, Serialize};

#[derive(Clone)]
pub(super) struct Files(pub(super) Store);

#[derive(Serialize, Deserialize)]
struct UploadFile {
    format: u32,
    upload: Upload,
}

impl Files {
    pub(super) fn names(&self) -> Vec<String> {
        self.0.list("").inspect_err(|error| self.0.report_failure(error)).unwrap_or_default()
    }

    /// Reads the usable uploads among some files. The others are copied from peers.
    pub(super) fn uploads(&self, names: &[String]) -> Vec<Upload> {
        let load = |name: &String| {
            self.0.load_usable(name, FILE_BYTES_MAX, |contents| {
                let upload = decode(&contents)?;
                if file_name(&upload.tenant) == *name { Ok(upload) } else { Err(Invalid::Damaged) }
            })
        };
        names.iter().filter_map(load).collect()
    }

    /// Blocks until the upload is durable.
    pub(super) fn write(&self, upload: &Upload) -> io::Result<()> {
        self.0.replace(&file_name(&upload.tenant), &encode(upload))
    }

    /// Has the file of a tenant written or removed in the background.
    pub(super) fn queue(&self, tenant: &str, upload: Option<&Upload>) {
        let change = match upload {
            Some(upload) if upload.key.is_some() => Change::Replace(encode(upload)),
            Some(upload) => Change::Redact(encode(upload)),
            None => Change::Remove,
        };
        self.0.queue(&file_name(tenant), change);
    }

    /// Returns when the queued changes of these tenants are durable, whatever becomes of those of others.
    pub(super) async fn flush(&self, tenants: impl IntoIterator<Item = &String>) -> io::Result<()> {
        let flushed = self.0.flush().await;
        flushed.or_else(|error| {
            if tenants.into_iter().all(|tenant| self.0.is_saved(&file_name(tenant))) {
                Ok(())
            } else {
                Err(error)
            }
        })
    }
}

pub(super) fn decode(contents: &[u8]) -> Result<Upload, Invalid> {
    Invalid::check_format(contents)?;
    Ok(serde_json::from_slice::<UploadFile>(contents)?.upload)
}

pub(super) fn encode(upload: &Upload) -> Vec<u8> {
    // It has only texts, numbers and lists, which JSON can represent.
    serde_json::to_vec(&UploadFile { format: FORMAT, upload: upload.clone() }).unwrap_or_default()
}

fn file_name(tenant: &str) -> String {
    format!("{tenant}.json")
}

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 256 * 1024;
