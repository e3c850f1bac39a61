//! The options and calls with which the simulator reaches an admin API like the commands of this program.

use graticule_cli_common::Origin;
use graticule_node_api::Call;
use serde::de::DeserializeOwned;

use super::client::{AdminAccess, block_on, call_as};
use super::output::Failure;

/// The admin APIs of a fleet. It is displayed as the address in use.
#[derive(Debug, clap::Args, derive_more::Display)]
#[display("{}", self.access.at())]
pub struct RemoteAccess {
    #[command(flatten)]
    access: AdminAccess,
}

impl RemoteAccess {
    /// Returns whether `--admin` or `--context` selects a fleet.
    pub fn is_named(&self) -> bool {
        self.access.is_named()
    }

    /// Returns whether a flag, a variable or the current context selects a fleet.
    pub fn is_selected(&self) -> Result<bool, Failure> {
        Ok(self.access.target()?.origin != Origin::Default)
    }

    /// Calls the admin API, and blocks until it has responded.
    pub fn call<T: DeserializeOwned>(&self, call: &Call<T>) -> Result<T, Failure> {
        block_on(call_as(self.access.at(), call))?
    }
}
