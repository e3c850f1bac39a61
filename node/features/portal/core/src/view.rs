//! What each page shows. The caller passes only what the session may see, and calls `render(&frame)`.

use std::collections::BTreeMap;

use graticule_node_api::tenants::{CallPage, Coverage, DailyUsage, Locations, UsageRow};
use graticule_node_api::{Domain, QuotaUsage};
use graticule_node_openapi::Description;

use crate::applications::{Application, Listing};
use crate::form::{Attempt, Done};
use crate::query::{CallsQuery, LocationsQuery, UsageQuery};

/// What surrounds every page.
#[derive(Debug, Clone, Default)]
pub struct Frame {
    /// The name of the portal.
    pub title: String,
    /// Whether `/logo` exists.
    pub has_logo: bool,
    /// Whether the pages about APIs need no session.
    pub has_public_reference: bool,
    /// Red, green and blue.
    pub colour: Option<[u8; 3]>,
    pub user: Option<User>,
    pub done: Option<Done>,
    /// A random text, by which a form that is sent twice differs from the same form of a page that was loaded again.
    pub nonce: String,
    /// The number of requests for access that wait for this user, who is then an admin.
    pub open_requests: usize,
    /// The application's name and the scope of some of them.
    pub named_requests: Vec<(String, String)>,
    /// Seconds since 1970.
    pub now_s: u64,
}

/// Who is signed in.
#[derive(Debug, Clone, Default)]
pub struct User {
    pub name: String,
    pub is_admin: bool,
    pub teams: Vec<String>,
    pub lacks_teams: bool,
    /// The value of the hidden field `token` in all forms.
    pub token: String,
}

/// The names of applications by their ids.
pub type Names = BTreeMap<String, String>;

/// The present and revoked keys of applications by their ids.
pub type KnownKeys = BTreeMap<String, KnownKey>;

/// What the call log says about a key.
#[derive(Debug, Clone, Default)]
pub struct KnownKey {
    /// The id of its application.
    pub application: String,
    /// May be empty.
    pub label: String,
    pub is_revoked: bool,
}

/// An API that the session may see.
#[derive(Debug, Clone)]
pub struct Api<'a> {
    pub name: &'a str,
    pub description: &'a Description,
    pub path_prefix: &'a str,
    /// Such as `https://acme.api.example:8443`; `None` if the route has no exact host.
    pub origin: Option<String>,
    pub scope: Option<&'a str>,
    pub is_draft: bool,
    pub is_deprecated: bool,
    /// When a deprecated API ends, in seconds since 1970.
    pub sunset_s: Option<u64>,
    /// The URL of a page about the deprecation, or its path at `origin`.
    pub deprecation_link: Option<&'a str>,
}

/// `/apis`
#[derive(Debug, Clone, Copy)]
pub struct ApisPage<'a> {
    /// All of them; the page does the search.
    pub apis: &'a [Api<'a>],
    pub search: &'a str,
}

/// `/apis/NAME`
#[derive(Debug, Clone, Copy)]
pub struct ApiPage<'a> {
    pub api: &'a Api<'a>,
    /// Only for admins, and a deprecated API.
    pub callers: Option<Callers<'a>>,
}

/// Who has called an API lately.
#[derive(Debug, Clone, Copy)]
pub struct Callers<'a> {
    /// The length of the period.
    pub days: u32,
    /// By consumer and API. The page skips those of other APIs.
    pub rows: &'a [UsageRow],
    pub coverage: &'a Coverage,
    pub names: &'a Names,
}

/// `/applications`
#[derive(Debug, Clone, Copy)]
pub struct ApplicationsPage<'a> {
    pub listing: &'a Listing,
    pub attempt: Option<&'a Attempt>,
}

/// `/applications/ID`
#[derive(Debug, Clone, Copy)]
pub struct ApplicationPage<'a> {
    pub listing: &'a Listing,
    pub application: &'a Application,
    pub attempt: Option<&'a Attempt>,
}

/// `/access`
#[derive(Debug, Clone, Copy)]
pub struct AccessPage<'a> {
    pub listing: &'a Listing,
    pub attempt: Option<&'a Attempt>,
}

/// `/keys`
#[derive(Debug, Clone, Copy)]
pub struct KeysPage<'a> {
    pub listing: &'a Listing,
    pub attempt: Option<&'a Attempt>,
}

/// The response to the form that issues a key.
#[derive(Clone, Copy)]
pub struct IssuedKeyPage<'a> {
    /// The id of the application.
    pub application: &'a str,
    pub secret: &'a str,
    /// The APIs that the application may call. One of their operations becomes the example.
    pub apis: &'a [Api<'a>],
    /// Whether all nodes have confirmed the key.
    pub is_confirmed: bool,
}

/// `/usage`
#[derive(Debug, Clone, Copy)]
pub struct UsagePage<'a> {
    pub query: &'a UsageQuery,
    pub names: &'a Names,
    pub usage: &'a DailyUsage,
    /// `None` if they could not be read, which the page says.
    pub quotas: Option<&'a [QuotaUsage]>,
}

/// `/calls`
#[derive(Debug, Clone, Copy)]
pub struct CallsPage<'a> {
    pub query: &'a CallsQuery,
    pub names: &'a Names,
    pub keys: &'a KnownKeys,
    pub page: &'a CallPage,
    /// For how many days calls are kept; `None` if the portal has no call log.
    pub retention_days: Option<u64>,
}

/// `/domains`
#[derive(Debug, Clone, Copy)]
pub struct DomainsPage<'a> {
    /// As in the tenant API, with `status`, `errors` and `records`.
    pub domains: &'a [Domain],
}

/// `/locations`
#[derive(Debug, Clone, Copy)]
pub struct LocationsPage<'a> {
    pub query: LocationsQuery,
    pub rules: &'a [Rule],
    pub locations: &'a Locations,
    /// Whether `/evidence.json` works.
    pub has_evidence: bool,
}

/// A residency rule in force.
#[derive(Debug, Clone, Default)]
pub struct Rule {
    /// Such as `All requests`, `Paths below /v2` or `Clients in set:EU`.
    pub applies_to: String,
    /// The regions that may decrypt these requests, such as `eu-west (IE)`.
    pub receiving: Vec<String>,
    /// Whether `receive = "any"` lets regions decrypt them that may not serve them.
    pub is_exception: bool,
    /// The regions that may serve them.
    pub serving: Vec<String>,
}

/// `/sign-in` and `/signed-out`, and the response to a request without a session.
#[derive(Debug, Clone, Copy, Default)]
pub struct SignInPage<'a> {
    /// Where the link "Sign in" leads, with OIDC. Without it, the page refers to the service that makes links.
    pub start: Option<&'a str>,
    /// Why the last attempt has failed, in full sentences.
    pub failure: Option<&'a str>,
    pub is_signed_out: bool,
}

/// The response to anything else that fails.
#[derive(Debug, Clone, Copy)]
pub struct ErrorPage<'a> {
    /// The HTTP status, which selects the heading.
    pub status: u16,
    /// What is wrong and what to do, in full sentences.
    pub message: &'a str,
    pub request_id: Option<&'a str>,
}
