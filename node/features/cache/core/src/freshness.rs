//! Decides whether a response may be stored, for whom, and for how long (RFC 9111, sections 3 and 4.2).

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{Cache, Consumers, StatusLifetimes};
use http::{Method, StatusCode};

use crate::directives::{Directives, seconds};
use crate::request::{Audience, Profile, Request};
use crate::{cookies, date, vary};

/// A request that a backend has responded to.
#[derive(Debug, Clone, Copy)]
pub struct Exchange<'a> {
    pub request: Request<'a>,
    pub profile: &'a Profile,
    /// All consumers of the tenant.
    pub consumers: &'a Consumers,
    /// The region of the backend.
    pub region: RegionIndex,
    pub sent: Moment,
    pub received: Moment,
    /// The time since 1970, which stands in for a missing `Date`. No age depends on it.
    pub wall: Duration,
}

/// When and by whom a response may be used. The default permits no use.
#[derive(Debug, Clone, Copy, Default)]
pub struct Freshness {
    received: Moment,
    initial_age: Duration,
    fresh_until: Moment,
    while_revalidating_until: Moment,
    if_error_until: Moment,
    /// When it can no longer be revalidated either.
    pub(crate) kept_until: Moment,
    /// Requests of this audience and of lower ones may get it.
    pub(crate) audience: Audience,
}

impl Freshness {
    /// Fails if the response must not be stored, or would be of no use.
    pub fn of(exchange: &Exchange<'_>, status: StatusCode, response: &Headers) -> Result<Self, CacheReason> {
        let Exchange { request: Request { settings, .. }, profile, sent, received, .. } = *exchange;
        let directives = Directives::of(response);
        check_storable(exchange, status, response, &directives)?;

        let explicit = directives.s_maxage.or(directives.max_age).or_else(|| {
            let expires = response.get("expires").filter(|_| !directives.is_targeted)?;
            let date = response.get("date").and_then(date::parse).unwrap_or(exchange.wall);
            let expires = date::parse(expires).filter(|_| response.get_only("expires").is_some());
            Some(expires.and_then(|expires| expires.checked_sub(date)).unwrap_or_default())
        });
        let is_no_cache = directives.no_cache || response.has_element("pragma", "no-cache");
        let lifetime = explicit.or_else(|| implicit_lifetime(settings, status, is_no_cache));
        let lifetime = lifetime.ok_or(CacheReason::NoFreshness)?;
        let lifetime = if directives.no_cache { Duration::ZERO } else { lifetime };
        // RFC 9111 also shares on `must-revalidate`, and on any lifetime despite a cookie. But backends send these for
        // personal pages, with only the browser's cache in mind.
        let is_for_shared_caches = directives.public || directives.s_maxage.is_some();
        let is_stated = explicit.is_some() || directives.no_cache;
        let audience =
            if is_for_shared_caches && is_stated { Audience::Identified } else { Audience::Anonymous };
        if profile.audience > audience {
            return Err(CacheReason::Credentials);
        }

        let age =
            response.elements("age").next().and_then(|age| seconds(age.split(|byte| *byte == b';').next()?));
        let initial_age = age.unwrap_or_default() + received.since(sent);
        let until =
            |stale: Duration| received + (lifetime + stale).saturating_sub(initial_age).min(settings.ttl_max);
        let stale_until = |stated: Option<Duration>, default: Duration| {
            let is_forbidden =
                directives.no_cache || directives.must_revalidate || directives.proxy_revalidate;
            // `s-maxage` implies `proxy-revalidate`, to which only the backend can make an exception.
            // An error must not outlast its lifetime either.
            let has_default = directives.s_maxage.is_none() && !status.is_server_error();
            let stale = stated.or(has_default.then_some(default));
            until(stale.filter(|_| !is_forbidden).unwrap_or_default())
        };
        let while_revalidating_until =
            stale_until(directives.stale_while_revalidate, settings.stale_while_revalidate);
        let if_error_until = stale_until(directives.stale_if_error, settings.stale_if_error);
        let has_validator = response.contains("etag") || response.contains("last-modified");
        let kept_until = if has_validator {
            received + settings.ttl_max
        } else {
            while_revalidating_until.max(if_error_until)
        };
        if kept_until <= received {
            return Err(CacheReason::NoFreshness);
        }
        let fresh_until = until(Duration::ZERO);
        Ok(Self {
            received,
            initial_age,
            fresh_until,
            while_revalidating_until,
            if_error_until,
            kept_until,
            audience,
        })
    }

    /// Returns the freshness of a response that only the client gets for which it was received.
    pub fn single_use(received: Moment) -> Self {
        Self { received, ..Self::default() }
    }

    /// Returns whether other clients may get the response.
    pub(crate) fn is_stored(&self) -> bool {
        self.kept_until > self.received
    }

    /// Another worker can have received the response after `now` was read, which must not make it younger.
    pub fn is_fresh(&self, now: Moment) -> bool {
        now.max(self.received) < self.fresh_until
    }

    /// Returns whether the response may be served without waiting for a backend.
    pub fn is_usable(&self, now: Moment) -> bool {
        now.max(self.received) < self.while_revalidating_until
    }

    pub fn is_usable_on_error(&self, now: Moment) -> bool {
        now.max(self.received) < self.if_error_until
    }

    pub(crate) fn age(&self, now: Moment) -> Duration {
        self.initial_age + now.since(self.received)
    }

    /// Returns the seconds until the response is stale, which are negative if it is.
    pub fn ttl_s(&self, now: Moment) -> i64 {
        (self.fresh_until.as_micros().cast_signed() - now.as_micros().cast_signed()).div_euclid(1_000_000)
    }
}

/// Returns whether `stale-if-error` applies to a status (RFC 5861, section 4).
pub fn is_error(status: u16) -> bool {
    matches!(status, 500 | 502..=504)
}

/// Returns the lifetime of a response that states none.
fn implicit_lifetime(settings: &Cache, status: StatusCode, is_no_cache: bool) -> Option<Duration> {
    match settings.status_ttl.get(status.as_u16()) {
        Some(Duration::ZERO) => None,
        None if !CACHEABLE_BY_DEFAULT.contains(&status.as_u16()) => None,
        _ if is_no_cache => Some(Duration::ZERO),
        by_status => by_status.or(settings.default_ttl),
    }
}

fn check_storable(
    exchange: &Exchange<'_>,
    status: StatusCode,
    response: &Headers,
    directives: &Directives,
) -> Result<(), CacheReason> {
    let is_event_stream = |kind: &[u8]| kind.to_ascii_lowercase().starts_with(b"text/event-stream");
    Err(if exchange.request.method == Method::HEAD {
        CacheReason::Head
    } else if status == StatusCode::PARTIAL_CONTENT {
        CacheReason::Range
    } else if status.is_informational()
        || StatusLifetimes::NEVER_STORED.contains(&status.as_u16())
        || directives.must_understand && status.canonical_reason().is_none()
    {
        CacheReason::Status
    } else if directives.no_store && !directives.must_understand || exchange.request.forbids_storing() {
        CacheReason::NoStore
    } else if directives.private && !exchange.profile.is_personal {
        CacheReason::Private
    } else if cookies::sets_lasting_cookie(exchange.request.settings, exchange.consumers, response) {
        CacheReason::SetCookie
    } else if !vary::can_match(response) {
        CacheReason::Vary
    } else if response.get("content-type").is_some_and(is_event_stream) || response.contains("trailer") {
        CacheReason::Stream
    } else {
        return Ok(());
    })
}

/// RFC 9110, section 15.1.
const CACHEABLE_BY_DEFAULT: [u16; 11] = [200, 203, 204, 300, 301, 308, 404, 405, 410, 414, 501];
