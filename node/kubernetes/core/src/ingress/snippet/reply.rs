//! The responses of `return`, and of a `rewrite` that redirects.

use serde_json::{Value, json};

use super::selector::{Priority, Selector};
use crate::ingress::expressions::SPECIAL;
use crate::ingress::redirect::Redirect;
use crate::model::PathMatch;

pub(super) enum Reply {
    Status(u16),
    Text(u16, String),
    Redirect(u16, String),
}

impl Reply {
    /// Reads a `return` or `rewrite`, with the requests that it answers.
    pub(super) fn read(words: &[&str]) -> Option<(Selector, Self)> {
        let is_url =
            |text: &str| ["http://", "https://", "$scheme"].into_iter().any(|start| text.starts_with(start));
        match *words {
            ["return", url] if is_url(url) => Some((Selector::All, Self::redirect(302, url)?)),
            ["return", status] => Some((Selector::All, Self::of_return(status, "")?)),
            ["return", status, text] => Some((Selector::All, Self::of_return(status, text)?)),
            ["rewrite", regex, url, "permanent"] => Self::of_rewrite(301, regex, url),
            ["rewrite", regex, url, ref flags @ ..] if matches!(flags, ["redirect"]) || is_url(url) => {
                Self::of_rewrite(302, regex, url)
            }
            _ => None,
        }
    }

    /// Returns the table `respond` for a rule.
    pub(super) fn respond(&self, matched: &PathMatch) -> Option<Value> {
        match self {
            Self::Status(status) => Some(json!({ "status": status })),
            Self::Text(status, body) => Some(json!({ "status": status, "body": body })),
            Self::Redirect(status, url) => Redirect::new(*status, url)?.respond(matched),
        }
    }

    fn of_return(status: &str, text: &str) -> Option<Self> {
        match status.parse::<u16>().ok()? {
            status @ (301..=303 | 307 | 308) => Self::redirect(status, text),
            // nginx closes the connection.
            444 => Some(Self::Status(403)),
            status if !matches!(status / 100, 2 | 4 | 5) => None,
            status if text.is_empty() || matches!(status, 204 | 205) => Some(Self::Status(status)),
            status => (!text.contains('$') && text.len() <= BODY_BYTES_MAX)
                .then(|| Self::Text(status, text.to_owned())),
        }
    }

    /// A redirect has no groups, so `$1` must be the whole path, or a literal one.
    fn of_rewrite(status: u16, regex: &str, url: &str) -> Option<(Selector, Self)> {
        let url = url.trim_end_matches('?');
        let some = || Selector::path(regex.to_owned(), Priority::Statement);
        let (selector, url) = match regex.trim_start_matches('^') {
            "" | "/" | ".*" | ".*$" | "(.*)" | "(.*)$" => (Selector::All, url.replace("$1", "$request_uri")),
            "/(.*)" | "/(.*)$" => (Selector::All, url.replace("/$1", "$request_uri")),
            other => match other.strip_prefix('(').and_then(|group| group.strip_suffix(")$")) {
                Some(path) if !path.contains(SPECIAL) => (some()?, url.replace("$1", path)),
                _ => (some()?, url.to_owned()),
            },
        };
        Some((selector, Self::redirect(status, &url)?))
    }

    fn redirect(status: u16, url: &str) -> Option<Self> {
        let url = url.replace("$uri$is_args$args", "$request_uri");
        Redirect::new(status, &url)?;
        Some(Self::Redirect(status, url))
    }
}

const BODY_BYTES_MAX: usize = 4_096;
