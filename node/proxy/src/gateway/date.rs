//! The `date` header of responses, which is formatted once a second.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

use graticule_node_http::headers::KnownName;

use crate::message::Response;

/// The last date that was formatted, with its time in seconds.
#[derive(Debug, Default)]
pub(super) struct DateCache(RefCell<(u64, String)>);

impl DateCache {
    /// Adds the current time to a response that has no `date` header.
    pub(super) fn add_to<B>(&self, response: &mut Response<B>, now: impl FnOnce() -> SystemTime) {
        if response.headers().contains(DATE.name()) {
            return;
        }
        let now = now();
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut last = self.0.borrow_mut();
        if last.0 != second || last.1.is_empty() {
            *last = (second, httpdate::fmt_http_date(now));
        }
        response.headers_mut().insert_known(DATE, &last.1);
    }
}

const DATE: KnownName = KnownName::new("date: ");

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn date_follows_the_clock_and_does_not_replace_another() {
        let cache = DateCache::default();
        let dated = |seconds| {
            let mut response = Response::new(());
            cache.add_to(&mut response, || UNIX_EPOCH + Duration::from_secs(seconds));
            cache.add_to(&mut response, || panic!("the response has a date"));
            String::from_utf8(response.headers().get("date").unwrap().to_vec()).unwrap()
        };
        assert_eq!(dated(0), "Thu, 01 Jan 1970 00:00:00 GMT");
        assert_eq!(dated(0), "Thu, 01 Jan 1970 00:00:00 GMT");
        assert_eq!(dated(86_401), "Fri, 02 Jan 1970 00:00:01 GMT");
    }
}
