//! The accounts with which regions order certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET /v1/domains/accounts`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeAccounts {
    /// The accounts, by region and directory.
    pub accounts: Vec<AcmeAccount>,
    /// Names the nodes that list other CAs than the fleet uses.
    pub warnings: Vec<String>,
}

/// The account of one region at one CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeAccount {
    /// The region whose nodes have its key.
    pub region: String,
    /// The URL of the CA's directory.
    pub directory: String,
    /// `valid`, `refused` if the CA gives the region none, or `unused` if the fleet does not use the CA.
    pub state: String,
    /// Its URL, as CAA records name it.
    pub url: Option<String>,
    /// When it was created, in seconds since 1970.
    pub created: Option<u64>,
    /// The id of the external account that it is bound to.
    pub external_account: Option<String>,
    /// Why the CA has refused it.
    pub error: Option<String>,
}

/// The query of `POST /v1/domains/accounts/renew`. Without values, it selects all valid accounts, or else the refused ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeAccountQuery {
    /// Only the accounts of this region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Only the accounts at the CA with this directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
}
