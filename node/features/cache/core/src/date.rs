//! Reads the dates in headers, as the time since 1970.

use std::time::{Duration, UNIX_EPOCH};

/// Reads any of the three formats, in any letter case (RFC 9111, section 4.2) and with any day of the week.
pub(crate) fn parse(value: &[u8]) -> Option<Duration> {
    let text = str::from_utf8(value).ok().filter(|text| text.len() <= DATE_BYTES_MAX)?;
    let time = httpdate::parse_http_date(text).ok().or_else(|| {
        let (day, rest) = text.split_at(text.find([',', ' '])?);
        let mut rest = rest.to_ascii_lowercase().replace("gmt", "GMT");
        let month = rest.find(|letter: char| letter.is_ascii_alphabetic())?;
        rest[month..=month].make_ascii_uppercase();
        DAYS.iter().find_map(|name| {
            let name = if day.len() == 3 { &name[..3] } else { name };
            httpdate::parse_http_date(&format!("{name}{rest}")).ok()
        })
    })?;
    time.duration_since(UNIX_EPOCH).ok()
}

const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const DATE_BYTES_MAX: usize = 40;
