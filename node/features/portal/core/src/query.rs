//! The parameters of pages. They only narrow what the session may see, and invalid ones count as absent.

use crate::form::Fields;
use crate::route::{Route, encode};

/// The parameters of `/usage` and `/usage.csv`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageQuery {
    /// The length of the period, which ends today.
    pub days: u32,
    /// The name of a consumer. The caller checks that the session may see it.
    pub consumer: Option<String>,
}

/// The parameters of `/calls`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallsQuery {
    /// The name of a consumer. The caller checks that the session may see it.
    pub consumer: Option<String>,
    pub api: Option<String>,
    pub operation: Option<String>,
    /// From 1 to 5.
    pub status_class: Option<u8>,
    pub request_id: Option<String>,
    /// The `next` of the previous page.
    pub cursor: Option<String>,
}

/// The parameters of `/locations`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocationsQuery {
    /// The length of the period, which ends today.
    pub days: u32,
}

impl UsageQuery {
    pub fn read(query: &Fields) -> Self {
        Self { days: days(query), consumer: text(query, "consumer") }
    }

    pub(crate) fn link(&self, route: &Route) -> String {
        link(route, &[("days", Some(&self.days.to_string())), ("consumer", self.consumer.as_deref())])
    }
}

impl CallsQuery {
    /// The number of calls on a page.
    pub const LIMIT: usize = 50;

    pub fn read(query: &Fields) -> Self {
        let class = query.get("status").strip_suffix("xx").and_then(|digit| digit.parse().ok());
        Self {
            consumer: text(query, "consumer"),
            api: text(query, "api"),
            operation: text(query, "operation"),
            status_class: class.filter(|class| (1..=5).contains(class)),
            request_id: text(query, "request_id"),
            cursor: text(query, "cursor"),
        }
    }

    pub(crate) fn link(&self) -> String {
        let status = self.status_class.map(|class| format!("{class}xx"));
        let parameters = [
            ("consumer", self.consumer.as_deref()),
            ("api", self.api.as_deref()),
            ("operation", self.operation.as_deref()),
            ("status", status.as_deref()),
            ("request_id", self.request_id.as_deref()),
            ("cursor", self.cursor.as_deref()),
        ];
        link(&Route::Calls, &parameters)
    }
}

impl LocationsQuery {
    pub fn read(query: &Fields) -> Self {
        Self { days: days(query) }
    }
}

/// Returns the words that `/apis` searches for.
pub fn search(query: &Fields) -> String {
    query.get("q").trim().chars().take(SEARCH_CHARS_MAX).collect()
}

/// Returns the month of `/evidence.json`, if it has the form `2027-01`.
pub fn month(query: &Fields) -> Option<&str> {
    let text = query.get("month").trim();
    let (year, month) = text.split_once('-')?;
    let has_digits =
        |part: &str, count| part.len() == count && part.bytes().all(|byte| byte.is_ascii_digit());
    (has_digits(year, 4) && has_digits(month, 2) && ("01"..="12").contains(&month)).then_some(text)
}

fn days(query: &Fields) -> u32 {
    query.get("days").parse().ok().filter(|days| PERIODS_DAYS.contains(days)).unwrap_or(30)
}

fn text(query: &Fields, name: &str) -> Option<String> {
    let text = query.get(name).trim();
    (!text.is_empty()).then(|| text.chars().take(VALUE_CHARS_MAX).collect())
}

fn link(route: &Route, parameters: &[(&str, Option<&str>)]) -> String {
    let pairs = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encode((*value)?))));
    let query = pairs.collect::<Vec<_>>().join("&");
    if query.is_empty() { route.path() } else { format!("{}?{query}", route.path()) }
}

/// The periods that pages offer.
pub(crate) const PERIODS_DAYS: [u32; 4] = [7, 30, 90, 365];
const SEARCH_CHARS_MAX: usize = 100;
const VALUE_CHARS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_keep_all_filters() {
        let query = CallsQuery {
            consumer: Some("app-1".to_owned()),
            api: Some("orders".to_owned()),
            operation: Some("GET /a&b={id}#".to_owned()),
            status_class: Some(4),
            request_id: Some("r+1".to_owned()),
            cursor: Some("1.2".to_owned()),
        };
        let link = query.link();
        assert_eq!(CallsQuery::read(&Fields::parse(link.strip_prefix("/calls?").unwrap().as_bytes())), query);
        assert_eq!(CallsQuery::default().link(), "/calls");
    }

    #[test]
    fn invalid_parameters_count_as_absent() {
        let fields = Fields::parse(b"days=4000000000&status=9xx&consumer=+");
        assert_eq!(UsageQuery::read(&fields), UsageQuery { days: 30, consumer: None });
        assert_eq!(CallsQuery::read(&fields), CallsQuery::default());
    }

    #[test]
    fn a_month_has_four_and_two_digits() {
        assert_eq!(month(&Fields::parse(b"month=2027-01")), Some("2027-01"));
        for text in ["", "2027", "2027-1", "2027-00", "2027-13", "2027-01-01", "%2B027-01", "2027-0%22"] {
            assert_eq!(month(&Fields::parse(format!("month={text}").as_bytes())), None, "{text}");
        }
    }
}
