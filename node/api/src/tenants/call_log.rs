//! The call log of a tenant with a portal, and its daily totals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::confirmation::UnconfirmedNode;
use crate::gap::Gap;

/// What a response lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Coverage {
    /// Whether the data of all nodes is included, and there are no gaps.
    pub complete: bool,
    /// The nodes whose data is not included.
    pub missing_nodes: Vec<UnconfirmedNode>,
    /// The periods for which data may be missing for other reasons; missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// The number of the tenant's calls in this period that nodes could not record, for example on a full disk.
    pub lost_calls: u64,
}

/// A page of the call log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallPage {
    /// The calls, newest first.
    pub calls: Vec<LoggedCall>,
    /// The `cursor` for older calls; missing on the last page. A long search can return a short or empty page that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// What the page lacks.
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// One request of a client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoggedCall {
    /// When it has ended, as RFC 3339 in UTC.
    pub time: String,
    /// The same in microseconds since 1970.
    pub time_us: u64,
    /// The consumer's name; missing for anonymous requests and unknown keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// The portal's id of the API key that the client has sent, also of a revoked one; missing unless it begins with `gk_`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The name of the API; missing on routes without a description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// The name of the operation; missing if the description has none for the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The method.
    pub method: String,
    /// The status of the response; missing if the client has left before there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why a node has refused or ended the request, such as `consumer-unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// More about a refusal, for people: what is wrong with the credentials or the request, or which budget it exceeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The time until the end of the response, at the node that has recorded the call.
    pub duration_us: u64,
    /// Whether a cache has responded.
    pub cached: bool,
    /// The value of `x-request-id`.
    pub request_id: String,
    /// Where the client's connection has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiving: Option<CallPlace>,
    /// Where the request was served; missing if it was not sent anywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<CallPlace>,
}

/// A region at the time of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallPlace {
    /// The region's name.
    pub region: String,
    /// Its country, such as `DE`.
    pub country: String,
}

/// The totals of some calls. Latency is the time until the head of the response; its percentiles are estimates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    /// All calls, including refused ones.
    pub requests: u64,
    /// Those with a status from 400 to 499.
    pub client_errors: u64,
    /// Those with a status from 500.
    pub server_errors: u64,
    /// The mean latency.
    pub latency_mean_us: u64,
    /// The median latency.
    pub latency_p50_us: u64,
    /// The latency that 95 % of the calls do not exceed.
    pub latency_p95_us: u64,
    /// The latency that 99 % of the calls do not exceed.
    pub latency_p99_us: u64,
}

/// The totals of the calls that have the same values in the fields by which a list is grouped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageRow {
    /// The day in UTC, such as `2026-12-30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub day: Option<String>,
    /// The consumer's name; missing for anonymous requests and unknown keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// The name of the API; missing on routes without a description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// The name of the operation; missing if the description has none for the requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The last day that the row includes.
    pub last_day: String,
    /// The totals.
    #[serde(flatten)]
    pub figures: Figures,
}

/// The totals of the calls of some days.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DailyUsage {
    /// Those of all calls.
    pub total: Figures,
    /// One row for each day, oldest first.
    pub days: Vec<UsageRow>,
    /// One row for each API and operation, the busiest first.
    pub operations: Vec<UsageRow>,
    /// One row for each consumer, the busiest first.
    pub consumers: Vec<UsageRow>,
    /// Whether there were too many rows, so that some of `operations` and `consumers` are missing or lack their names.
    pub truncated: bool,
    /// What the totals lack.
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// One list of totals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageRows {
    /// The rows.
    pub rows: Vec<UsageRow>,
    /// Whether there were too many rows, so that some are missing or lack their names.
    pub truncated: bool,
    /// What the totals lack.
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// Where a tenant's calls were received and served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Locations {
    /// One row for each day and pair of countries, oldest first.
    pub rows: Vec<LocationRow>,
    /// What the rows lack.
    #[serde(flatten)]
    pub coverage: Coverage,
}

/// The calls of one day that have taken the same way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LocationRow {
    /// The day in UTC, such as `2026-12-30`.
    pub day: String,
    /// The country of the node that has had the client's connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiving_country: Option<String>,
    /// The country in which the calls were served; missing if they were not sent anywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_country: Option<String>,
    /// The number of calls.
    pub requests: u64,
}
