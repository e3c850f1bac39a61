//! Why evidence cannot be saved, signed or read.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{}: {error}", path.display())]
    Disk { path: PathBuf, error: io::Error },
    #[error("{}: it is damaged or missing", .0.display())]
    Damaged(PathBuf),
    #[error("{}: it has a newer format; install the release that wrote it", .0.display())]
    Newer(PathBuf),
    #[error("the chain is that of the node `{0}`")]
    Foreign(String),
    #[error("{}: there is no evidence; expected the data directory of a node with `[evidence]`", .0.display())]
    Absent(PathBuf),
    #[error("cannot sign a record with the node's key: {0}")]
    Signing(String),
    #[error("the system provides no random numbers")]
    NoRandomness,
    #[error("the thread for evidence has panicked; see the log of the node")]
    Panicked,
}
