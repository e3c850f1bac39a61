//! What the cache has done with a request, as recorded by counters and logs.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheOutcome {
    pub result: CacheResult,
    pub reason: Option<CacheReason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum CacheResult {
    Hit,
    Stale,
    /// The request has waited for the fetch of another one.
    Collapsed,
    /// A backend has confirmed the stored response.
    Revalidated,
    Miss,
    /// Requests of its kind are never served from the cache.
    Bypass,
}

impl CacheResult {
    pub const ALL: [Self; 6] =
        [Self::Hit, Self::Stale, Self::Collapsed, Self::Revalidated, Self::Miss, Self::Bypass];

    /// Returns whether the cache has responded in place of a backend.
    pub const fn is_hit(self) -> bool {
        matches!(self, Self::Hit | Self::Stale | Self::Collapsed)
    }
}

/// Why a response is not stored, a request bypasses the cache, or a stale response is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum CacheReason {
    NoStore,
    Private,
    SetCookie,
    Credentials,
    Status,
    NoFreshness,
    Vary,
    TooLarge,
    Stream,
    Head,
    Range,
    Memory,
    Purged,
    Skew,
    Method,
    Upgrade,
    Body,
    Precondition,
    Cookie,
    Primary,
    StaleWhileRevalidate,
    StaleIfError,
}
