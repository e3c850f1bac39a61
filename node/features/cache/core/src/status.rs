//! `Cache-Status` (RFC 9211), which tells a client what the cache has done.

use graticule_node_base::cache_outcome::{CacheOutcome, CacheReason, CacheResult};
use graticule_node_http::headers::{Headers, KnownName};
use smallvec::SmallVec;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheStatus {
    Hit {
        ttl_s: i64,
    },
    Stale {
        ttl_s: i64,
        reason: CacheReason,
    },
    Collapsed(Forward),
    Revalidated,
    /// With the reason if the response is not being stored.
    Miss(Forward, Option<CacheReason>),
    Bypass(CacheReason),
}

/// Why a request needs a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forward {
    UriMiss,
    VaryMiss,
    Stale,
    /// Slices of the object are missing.
    Partial,
}

impl CacheStatus {
    pub fn outcome(self) -> CacheOutcome {
        let (result, reason) = match self {
            Self::Hit { .. } => (CacheResult::Hit, None),
            Self::Stale { reason, .. } => (CacheResult::Stale, Some(reason)),
            Self::Collapsed(_) => (CacheResult::Collapsed, None),
            Self::Revalidated => (CacheResult::Revalidated, None),
            Self::Miss(_, reason) => (CacheResult::Miss, reason),
            Self::Bypass(reason) => (CacheResult::Bypass, Some(reason)),
        };
        CacheOutcome { result, reason }
    }

    /// Appends this cache to the header. It has the product's name, because a node's would reveal its region.
    pub fn add_to(self, response: &mut Headers) {
        let mut number = itoa::Buffer::new();
        let parts: &[&str] = match self {
            Self::Hit { ttl_s } => &["hit; ttl=", number.format(ttl_s)],
            Self::Stale { ttl_s, reason } => {
                &["hit; ttl=", number.format(ttl_s), "; detail=", reason.into_str()]
            }
            Self::Collapsed(forward) => &[forward.parameter(), "; collapsed"],
            Self::Revalidated => &["fwd=stale; fwd-status=304"],
            Self::Miss(forward, None) => &[forward.parameter(), "; stored"],
            Self::Miss(forward, Some(reason)) => &[forward.parameter(), "; detail=", reason.into_str()],
            Self::Bypass(CacheReason::Method) => &["fwd=method"],
            Self::Bypass(reason) => &["fwd=bypass; detail=", reason.into_str()],
        };
        let mut value = SmallVec::<[u8; 64]>::from_slice(b"graticule; ");
        for part in parts {
            value.extend_from_slice(part.as_bytes());
        }
        response.append_known(HEADER, &value);
    }
}

/// Returns whether the cache of this or another node has responded without needing a backend.
pub fn is_cache_hit(response: &Headers) -> bool {
    response.get_all("cache-status").next_back().is_some_and(|value| value.starts_with(b"graticule; hit"))
}

impl Forward {
    fn parameter(self) -> &'static str {
        match self {
            Self::UriMiss => "fwd=uri-miss",
            Self::VaryMiss => "fwd=vary-miss",
            Self::Stale => "fwd=stale",
            Self::Partial => "fwd=partial",
        }
    }
}

const HEADER: KnownName = KnownName::new("cache-status: ");
