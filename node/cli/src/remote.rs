//! The options and calls with which the simulator reaches an admin API like the commands of this program.

use graticule_node_api::{Call, ClientError, Problem};
use serde::de::DeserializeOwned;

use super::AdminAccess;
use super::client::{block_on, call_as, try_call_as};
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

    /// Like [`call`](Self::call), but returns `None` if the node's release does not have the call.
    pub fn call_if_known<T: DeserializeOwned>(
        &self,
        admin: &str,
        call: &Call<T>,
    ) -> Result<Option<T>, Failure> {
        match block_on(try_call_as(self.access.at(admin), call))?? {
            Ok(response) => Ok(Some(response)),
            Err(ClientError::Problem(problem)) if problem.r#type == Problem::UNKNOWN_PATH => Ok(None),
            Err(error) => Err(Failure::Failed(error.to_string())),
        }
    }
}
