//! What the cache has done with a request, as recorded by counters and logs.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheOutcome {
    pub result: CacheResult,
    pub reason: Option<CacheReason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

    pub const fn label(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Stale => "stale",
            Self::Collapsed => "collapsed",
            Self::Revalidated => "revalidated",
            Self::Miss => "miss",
            Self::Bypass => "bypass",
        }
    }

    /// Returns whether the cache has responded in place of a backend.
    pub const fn is_hit(self) -> bool {
        matches!(self, Self::Hit | Self::Stale | Self::Collapsed)
    }
}

/// Why a response is not stored, a request bypasses the cache, or a stale response is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

impl CacheReason {
    pub const fn label(self) -> &'static str {
        match self {
            Self::NoStore => "no-store",
            Self::Private => "private",
            Self::SetCookie => "set-cookie",
            Self::Credentials => "credentials",
            Self::Status => "status",
            Self::NoFreshness => "no-freshness",
            Self::Vary => "vary",
            Self::TooLarge => "too-large",
            Self::Stream => "stream",
            Self::Head => "head",
            Self::Range => "range",
            Self::Memory => "memory",
            Self::Purged => "purged",
            Self::Skew => "skew",
            Self::Method => "method",
            Self::Upgrade => "upgrade",
            Self::Body => "body",
            Self::Precondition => "precondition",
            Self::Cookie => "cookie",
            Self::Primary => "primary",
            Self::StaleWhileRevalidate => "stale-while-revalidate",
            Self::StaleIfError => "stale-if-error",
        }
    }
}
