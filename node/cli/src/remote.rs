//! The options and calls with which the simulator reaches an admin API like the commands of this program.

use graticule_node_api::Call;
use serde::de::DeserializeOwned;

use super::AdminAccess;
use super::client::{block_on, call_as};
use super::output::Failure;

/// The token for an admin API, and the authorities of its certificate.
#[derive(Debug, clap::Args)]
pub struct RemoteAccess {
    #[command(flatten)]
    access: AdminAccess,
}

impl RemoteAccess {
    /// Calls the admin API at `admin`, and blocks until it has responded.
    pub fn call<T: DeserializeOwned>(&self, admin: &str, call: &Call<T>) -> Result<T, Failure> {
        block_on(call_as(self.access.at(admin), call))?
    }
}
