//! Encodes metrics in the text format of Prometheus, version 0.0.4.

use std::fmt::Write;

/// A snapshot of all metrics: families, each with its samples.
#[derive(Debug, Default)]
pub struct Exposition {
    families: Vec<Family>,
}

/// All samples with the same metric name.
#[derive(Debug)]
pub struct Family {
    /// The metric name.
    pub name: &'static str,
    /// The metric type.
    pub kind: Kind,
    /// The help text.
    pub help: &'static str,
    pub samples: Vec<Sample>,
}

/// One sample of a family.
#[derive(Debug)]
pub struct Sample {
    /// The labels that distinguish the sample from others of the family.
    pub labels: Vec<(&'static str, String)>,
    pub value: Value,
}

/// The value of a sample.
#[derive(Debug, Clone)]
pub enum Value {
    Number(f64),
    /// A distribution of durations.
    Histogram {
        /// The upper bounds of the buckets, in milliseconds.
        bounds_ms: &'static [u64],
        /// The number of durations in each bucket, not cumulative. The last bucket is for those above
        /// all bounds.
        counts: Vec<u64>,
        /// The sum of all durations, in microseconds.
        sum_us: u64,
    },
}

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only rises until the process ends. The name ends in `_total`.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Counts durations by length.
    Histogram,
}

/// A label with its value.
pub type Label<'a> = (&'static str, &'a str);

impl Exposition {
    /// The content type of the text format.
    pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

    /// Starts a family. Samples are added to it until the next family starts.
    pub fn family(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        self.families.push(Family { name, kind, help, samples: Vec::new() });
    }

    /// Starts a family of counters.
    pub fn counters(&mut self, name: &'static str, help: &'static str) {
        self.family(name, Kind::Counter, help);
    }

    /// Starts a family of gauges.
    pub fn gauges(&mut self, name: &'static str, help: &'static str) {
        self.family(name, Kind::Gauge, help);
    }

    /// Adds a sample to the family.
    pub fn sample(&mut self, labels: &[Label<'_>], value: f64) {
        self.push(labels, Value::Number(value));
    }

    /// Adds one sample for each value of a label.
    pub fn samples(&mut self, label: &'static str, counts: impl IntoIterator<Item = (&'static str, u64)>) {
        for (value, count) in counts {
            self.sample(&[(label, value)], count as f64);
        }
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.counters(name, help);
        self.sample(&[], value);
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.gauges(name, help);
        self.sample(&[], value);
    }

    /// Adds a histogram to the family. The counts are those of [`Value::Histogram`], and the sum is in
    /// microseconds.
    pub fn histogram(
        &mut self,
        labels: &[Label<'_>],
        bounds_ms: &'static [u64],
        counts: &[u64],
        sum_us: u64,
    ) {
        self.push(labels, Value::Histogram { bounds_ms, counts: counts.to_vec(), sum_us });
    }

    fn push(&mut self, labels: &[Label<'_>], value: Value) {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        if let Some(family) = self.families.last_mut() {
            family.samples.push(Sample { labels, value });
        }
    }

    /// Returns all families.
    pub fn families(&self) -> &[Family] {
        &self.families
    }

    /// Returns the metrics in the text format.
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.families.iter().for_each(|family| family.write(&mut text));
        text
    }
}

impl Family {
    fn write(&self, out: &mut String) {
        let Self { name, help, .. } = self;
        let kind = match self.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        // Writing to a string never fails, here and below.
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.samples.iter().for_each(|sample| sample.write(name, out));
    }
}

impl Sample {
    /// Writes the lines of a sample of the family `name`.
    fn write(&self, name: &str, out: &mut String) {
        let line = |suffix| Line { name, suffix, labels: &self.labels, bound: None };
        match &self.value {
            Value::Number(value) => line("").write(*value, out),
            Value::Histogram { bounds_ms, counts, sum_us } => {
                let bounds = bounds_ms.iter().map(|bound| (*bound as f64 / 1_000.0).to_string());
                let mut below = 0;
                for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(counts) {
                    below += count;
                    Line { bound: Some(&bound), ..line("_bucket") }.write(below as f64, out);
                }
                line("_sum").write(*sum_us as f64 / 1e6, out);
                line("_count").write(below as f64, out);
            }
        }
    }
}

/// The part of a line that identifies its series.
struct Line<'l> {
    name: &'l str,
    suffix: &'static str,
    labels: &'l [(&'static str, String)],
    /// The upper bound of a bucket.
    bound: Option<&'l String>,
}

impl Line<'_> {
    fn write(&self, value: f64, out: &mut String) {
        let labels = self.labels.iter().map(|(name, value)| (*name, value));
        let _ = write!(out, "{}{}", self.name, self.suffix);
        let mut before = '{';
        for (label, value) in labels.chain(self.bound.map(|bound| ("le", bound))) {
            let _ = write!(out, "{before}{label}=\"");
            escape(value, out);
            out.push('"');
            before = ',';
        }
        if before == ',' {
            out.push('}');
        }
        let _ = writeln!(out, " {value}");
    }
}

fn escape(value: &str, out: &mut String) {
    for character in value.chars() {
        match character {
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            '\n' => out.push_str("\\n"),
            other => out.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_family_is_followed_by_its_samples() {
        let mut page = Exposition::default();
        page.family("requests_total", Kind::Counter, "Requests.");
        page.sample(&[("tenant", "a"), ("class", "2xx")], 3.0);
        page.gauge("ready", "Whether it is.", 0.5);
        let expected = "# HELP requests_total Requests.\n# TYPE requests_total counter\n\
                        requests_total{tenant=\"a\",class=\"2xx\"} 3\n\
                        # HELP ready Whether it is.\n# TYPE ready gauge\nready 0.5\n";
        assert_eq!(page.text(), expected);
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let mut page = Exposition::default();
        page.family("took_seconds", Kind::Histogram, "Time.");
        page.histogram(&[("t", "a")], &[5, 1_000], &[2, 3, 1], 1_500_000);
        let page = page.text();
        let samples: Vec<_> = page.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                "took_seconds_bucket{t=\"a\",le=\"0.005\"} 2",
                "took_seconds_bucket{t=\"a\",le=\"1\"} 5",
                "took_seconds_bucket{t=\"a\",le=\"+Inf\"} 6",
                "took_seconds_sum{t=\"a\"} 1.5",
                "took_seconds_count{t=\"a\"} 6",
            ]
        );
    }

    #[test]
    fn label_values_are_escaped() {
        let mut page = Exposition::default();
        page.family("x", Kind::Gauge, "X.");
        page.sample(&[("l", "a\"b\\c\nd")], 1.0);
        assert!(page.text().ends_with("x{l=\"a\\\"b\\\\c\\nd\"} 1\n"));
    }
}
