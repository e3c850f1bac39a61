//! Reads the environment variables of OpenTelemetry. As its specification asks, an empty one counts as not set, and an
//! invalid keyword or number is ignored with a warning.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_node_http::url::BaseUrl;
use graticule_node_reader::diagnostics::{Diagnostics, Location, listed};
use http::HeaderMap;
use percent_encoding::percent_decode_str;

use super::headers::parse_header_list;

/// The variables that are set, each with its value and its location.
pub(super) struct Variables<'v> {
    diagnostics: &'v Diagnostics,
    by_name: BTreeMap<&'v str, (&'v str, Location)>,
}

/// What `OTEL_TRACES_SAMPLER` says.
#[derive(Clone, Copy)]
pub(super) struct Sampler {
    /// The share of requests without a trace context that are traced.
    pub(super) share: f64,
    /// Whether even requests with one get no span.
    pub(super) is_off: bool,
}

impl<'v> Variables<'v> {
    pub(super) fn new(diagnostics: &'v Diagnostics, overrides: &'v [(String, String)]) -> Self {
        let set = overrides.iter().enumerate().filter(|(_, (_, value))| !value.trim().is_empty());
        let by_name = set.map(|(at, (name, value))| (name.as_str(), (value.trim(), Location::Override(at))));
        Self { diagnostics, by_name: by_name.collect() }
    }

    /// Forgets the variables about exporters if they name a collector other than `endpoint`. Platforms set them for every
    /// process, and the headers for one collector must not reach another.
    pub(super) fn ignore_other_collector(&mut self, endpoint: &BaseUrl) {
        let server = |url: &BaseUrl| (url.is_cleartext, url.host_and_port().to_ascii_lowercase());
        let other = self.by_name.iter().find(|(name, (value, _))| {
            let is_endpoint = name.starts_with(EXPORTER) && name.ends_with("_ENDPOINT");
            is_endpoint && BaseUrl::parse(value).is_none_or(|url| server(&url) != server(endpoint))
        });
        if let Some((_, (_, location))) = other {
            let message =
                "`otlp.endpoint` names another collector, so the variables about exporters are ignored";
            self.diagnostics.warn(*location, message, "remove `endpoint` from `[otlp]` to use them");
            self.by_name.retain(|name, _| !name.contains("_EXPORTER"));
        }
    }

    /// Returns the name of the variable for a setting of one signal if it is set, and otherwise the one for all.
    pub(super) fn name_for(&self, signal: &str, setting: &str) -> String {
        let own = format!("{EXPORTER}{}_{setting}", signal.to_ascii_uppercase());
        if self.text(&own).is_some() { own } else { format!("{EXPORTER}{setting}") }
    }

    pub(super) fn text(&self, name: &str) -> Option<&'v str> {
        self.by_name.get(name).map(|(value, _)| *value)
    }

    pub(super) fn location(&self, name: &str) -> Location {
        self.by_name.get(name).map_or(Location::Document, |(_, location)| *location)
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        self.keyword(name, &[("true", true), ("false", false)]).unwrap_or(false)
    }

    pub(super) fn keyword<T: Copy>(&self, name: &str, keywords: &[(&str, T)]) -> Option<T> {
        let expected = format!("one of {}", listed(keywords.iter().map(|(keyword, _)| *keyword)));
        self.read(name, &expected, |text| {
            keywords.iter().find(|(keyword, _)| keyword.eq_ignore_ascii_case(text)).map(|(_, value)| *value)
        })
    }

    pub(super) fn milliseconds(&self, name: &str, range: &RangeInclusive<Duration>) -> Option<Duration> {
        let expected = format!("{} to {} milliseconds", range.start().as_millis(), range.end().as_millis());
        self.read(name, &expected, |text| {
            text.parse().ok().map(Duration::from_millis).filter(|time| range.contains(time))
        })
    }

    /// Returns whether the list of a signal's exporters has `otlp`; `None` if there is no list.
    pub(super) fn is_exported(&self, signal: &str) -> Option<bool> {
        self.read(&format!("OTEL_{}_EXPORTER", signal.to_ascii_uppercase()), "`otlp` or `none`", |text| {
            let has = |exporter| text.split(',').any(|item| item.trim().eq_ignore_ascii_case(exporter));
            (has("otlp") || has("none")).then(|| has("otlp"))
        })
    }

    pub(super) fn headers(&self, name: &str) -> HeaderMap {
        parse_header_list(self.text(name).unwrap_or_default()).unwrap_or_else(|error| {
            let help = "write `name=value,name=value`, with `%2C` for a comma in a value";
            self.diagnostics.error_with(self.location(name), error.to_string(), help);
            HeaderMap::new()
        })
    }

    pub(super) fn sampler(&self) -> Option<Sampler> {
        let (share, follows_parent) = self.keyword(SAMPLER, SAMPLERS)?;
        let is_off = share == Some(0.0) && !follows_parent;
        if !follows_parent && !is_off {
            let message = "a request with a `traceparent` is traced if that says so, whatever the sampler is";
            self.diagnostics.warn(self.location(SAMPLER), message, "put `parentbased_` before its name");
        }
        let ratio = |text: &str| text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
        let share = share.or_else(|| self.read("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", ratio));
        Some(Sampler { share: share.unwrap_or(1.0), is_off })
    }

    /// Returns the attributes of the resource, with the name of the service last.
    pub(super) fn resource(&self) -> Vec<(String, String)> {
        let decoded = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
        let attributes = self.read("OTEL_RESOURCE_ATTRIBUTES", "`key=value,key=value`", |text| {
            let pairs = text.split_terminator(',').map(|item| item.split_once('='));
            pairs.map(|pair| decoded(pair?.0).zip(decoded(pair?.1))).collect::<Option<Vec<_>>>()
        });
        let service = self.text("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name.to_owned()));
        attributes.into_iter().flatten().chain(service).collect()
    }

    fn read<T>(&self, name: &str, expected: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = parse(self.text(name)?);
        if value.is_none() {
            let message = format!("expected {expected}; the variable is ignored");
            self.diagnostics.warn(self.location(name), message, "correct it, or unset it");
        }
        value
    }
}

/// The endpoint for all signals.
pub(super) const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const EXPORTER: &str = "OTEL_EXPORTER_OTLP_";
const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
/// The share of each sampler, unless it is an argument, and whether the sampler follows the parent span.
const SAMPLERS: &[(&str, (Option<f64>, bool))] = &[
    ("always_on", (Some(1.0), false)),
    ("always_off", (Some(0.0), false)),
    ("traceidratio", (None, false)),
    ("parentbased_always_on", (Some(1.0), true)),
    ("parentbased_always_off", (Some(0.0), true)),
    ("parentbased_traceidratio", (None, true)),
];
