//! The spellings of formats that common libraries write and read, beyond those of JSON Schema.

/// Which spellings of a `format` are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Formats {
    /// Also those of common clients, such as a time without an offset.
    Lenient,
    /// Only those of the RFCs that JSON Schema names.
    Strict,
}

type Check = fn(&str) -> bool;

/// Each check accepts all that the strict one does.
pub(crate) const LENIENT_CHECKS: [(&str, Check); 7] = [
    ("date", is_date),
    ("date-time", is_date_time),
    ("duration", is_duration),
    ("email", is_email),
    ("time", is_time),
    ("uri", is_uri),
    ("uuid", is_uuid),
];

/// Languages without a type for dates send midnight.
fn is_date(text: &str) -> bool {
    let is_midnight = |time: &str| time.starts_with("00:00:00") && is_time(time);
    after_date(text)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix(BEFORE_TIME).is_some_and(is_midnight))
}

fn is_date_time(text: &str) -> bool {
    // Java appends the zone, as in `+01:00[Europe/Paris]`.
    let text = match text.strip_suffix(']').and_then(|text| text.split_once('[')) {
        Some((text, zone))
            if zone.chars().all(|one| one.is_ascii_alphanumeric() || "/_+-:".contains(one)) =>
        {
            text
        }
        _ => text,
    };
    after_date(text)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix(BEFORE_TIME).is_some_and(is_time))
}

fn is_time(text: &str) -> bool {
    after_two_digits(text, 23)
        .and_then(after_minutes_and_seconds)
        .is_some_and(|rest| rest.is_empty() || is_offset(rest))
}

fn is_offset(text: &str) -> bool {
    // Ruby writes `10:00:00 +0100` and `10:00:00 UTC`.
    let text = text.strip_prefix(' ').unwrap_or(text);
    match text.strip_prefix(['+', '-']).and_then(|rest| after_two_digits(rest, 23)) {
        Some("") => true,
        Some(rest) => after_two_digits(rest, 59).or_else(|| after_minutes_and_seconds(rest)) == Some(""),
        None => matches!(text, "Z" | "z" | "UTC"),
    }
}

fn is_duration(text: &str) -> bool {
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let Some(period) = text.strip_prefix('P') else {
        // The second is the spelling of Go and Protocol Buffers.
        return is_clock_duration(text) || has_units(text, &["h", "m", "s", "ms", "us", "µs", "ns"]);
    };
    let is_days = |text| has_units(text, &["Y", "M", "W", "D"]);
    match period.split_once('T') {
        Some((days, time)) => (days.is_empty() || is_days(days)) && has_units(time, &["H", "M", "S"]),
        None => is_days(period),
    }
}

/// Accepts `1:30:00`, also after days as Python, Django and .NET write them.
fn is_clock_duration(text: &str) -> bool {
    let Some(rest) = after_digits(text) else { return false };
    let hours = [" days, ", " day, ", " ", "."].into_iter().find_map(|days| rest.strip_prefix(days));
    hours.map_or(Some(rest), after_digits).and_then(after_minutes_and_seconds) == Some("")
}

/// Returns whether `text` is one or more numbers with units, in the order of `units`.
fn has_units(mut text: &str, units: &[&str]) -> bool {
    let mut units = units.iter();
    // Java gives each number its own sign.
    while let Some(rest) = after_digits(text.strip_prefix('-').unwrap_or(text)).map(after_fraction) {
        text = rest.trim_start_matches(char::is_alphabetic);
        let unit = &rest[..rest.len() - text.len()];
        if !units.any(|known| *known == unit) {
            return false;
        }
        if text.is_empty() {
            return true;
        }
    }
    false
}

/// Accepts letters of all scripts.
fn is_email(text: &str) -> bool {
    let Some((local, domain)) = text.rsplit_once('@') else { return false };
    let is_enclosed = |part: &str, open: char, close: char| {
        part.strip_prefix(open)
            .is_some_and(|rest| rest.ends_with(close) && !rest.contains(['\0', '\r', '\n']))
    };
    let is_special = |one: char| one.is_control() || " \"(),:;<>@[\\]".contains(one);
    let is_atoms = |part: &str| part.split('.').all(|atom| !atom.is_empty() && !atom.contains(is_special));
    (is_atoms(local) || is_enclosed(local, '"', '"')) && (is_atoms(domain) || is_enclosed(domain, '[', ']'))
}

/// Accepts characters that are not percent-encoded, as browsers do.
fn is_uri(text: &str) -> bool {
    text.split_once(':').is_some_and(|(scheme, rest)| {
        scheme.starts_with(|one: char| one.is_ascii_alphabetic())
            && scheme.chars().all(|one| one.is_ascii_alphanumeric() || "+-.".contains(one))
            && !rest.contains(char::is_control)
    })
}

fn is_uuid(text: &str) -> bool {
    let braced = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let bytes = braced.or_else(|| text.strip_prefix("urn:uuid:")).unwrap_or(text).as_bytes();
    match bytes.len() {
        32 => bytes.iter().all(u8::is_ascii_hexdigit),
        36 => bytes.iter().enumerate().all(|(at, byte)| {
            if matches!(at, 8 | 13 | 18 | 23) { *byte == b'-' } else { byte.is_ascii_hexdigit() }
        }),
        _ => false,
    }
}

/// Returns what follows a day of the calendar at the start of `text`.
fn after_date(text: &str) -> Option<&str> {
    let (year, rest) = split_number(text, 4)?;
    let (month, rest) = split_number(rest.strip_prefix('-')?, 2)?;
    let (day, rest) = split_number(rest.strip_prefix('-')?, 2)?;
    let days = match month {
        2 => 28 + u32::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 })),
        4 | 6 | 9 | 11 => 30,
        1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
        _ => return None,
    };
    (1..=days).contains(&day).then_some(rest)
}

/// The seconds are optional, and may be a leap second.
fn after_minutes_and_seconds(text: &str) -> Option<&str> {
    let rest = after_two_digits(text.strip_prefix(':')?, 59)?;
    rest.strip_prefix(':').map_or(Some(rest), |seconds| after_two_digits(seconds, 60).map(after_fraction))
}

fn after_fraction(text: &str) -> &str {
    text.strip_prefix(['.', ',']).and_then(after_digits).unwrap_or(text)
}

fn after_digits(text: &str) -> Option<&str> {
    let count = text.bytes().take_while(u8::is_ascii_digit).count();
    (count > 0).then(|| &text[count..])
}

fn after_two_digits(text: &str, max: u32) -> Option<&str> {
    let (number, rest) = split_number(text, 2)?;
    (number <= max).then_some(rest)
}

fn split_number(text: &str, digits: usize) -> Option<(u32, &str)> {
    let (number, rest) = text.split_at_checked(digits)?;
    Some((number.bytes().try_fold(0, |sum, digit| Some(sum * 10 + char::from(digit).to_digit(10)?))?, rest))
}

const BEFORE_TIME: [char; 3] = ['T', 't', ' '];
