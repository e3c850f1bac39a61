//! Converts the node's metrics to those of OTLP, whatever their families are.

use std::time::Duration;

use graticule_node_base::text::sip_hash;
use graticule_node_config::config::Temporality;
use graticule_node_policy::policy::TenantId;
use graticule_node_telemetry_core::metrics::{Exposition, Family, Kind, Sample, Value};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum,
    number_data_point,
};

/// The value of one series.
pub(super) struct Point<'p> {
    family: &'p Family,
    sample: &'p Sample,
    pub(super) baseline: Baseline,
}

/// The start of the period that a point covers.
#[derive(Clone)]
pub(super) struct Baseline {
    /// The time since 1970.
    pub(super) time: Duration,
    /// `None` if the series has begun since.
    value: Option<Value>,
}

impl<'p> Point<'p> {
    /// Returns the totals of all series, as if they had begun at `time`.
    pub(super) fn all(page: &'p Exposition, time: Duration) -> impl Iterator<Item = Self> {
        page.families().iter().flat_map(move |family| {
            family.samples.iter().map(move |sample| Self {
                family,
                sample,
                baseline: Baseline { time, value: None },
            })
        })
    }

    /// Returns a hash of the name and the labels.
    pub(super) fn series(&self) -> u64 {
        sip_hash((self.family.name, &self.sample.labels))
    }

    pub(super) fn name(&self) -> &'static str {
        self.family.name
    }

    pub(super) fn is_gauge(&self) -> bool {
        self.family.kind == Kind::Gauge
    }

    pub(super) fn as_baseline(&self, time: Duration) -> Baseline {
        Baseline { time, value: Some(self.sample.value.clone()) }
    }

    /// Returns whether any part of the value has fallen since `baseline`.
    pub(super) fn is_below(&self, baseline: &Baseline) -> bool {
        baseline.value.as_ref().is_some_and(|before| increase(before, &self.sample.value).is_none())
    }

    pub(super) fn has_grown(&self) -> bool {
        match self.value() {
            Value::Number(increase) => increase > 0.0,
            Value::Histogram { counts, sum_us, .. } => sum_us > 0 || counts.iter().any(|count| *count > 0),
        }
    }

    /// Returns the tenant if the series names one of its consumers.
    pub(super) fn tenant_of_consumer(&self) -> Option<TenantId> {
        let label = |name| self.sample.labels.iter().find(|(known, _)| *known == name);
        label("consumer")?;
        label("tenant")?.1.parse().ok()
    }

    /// Returns the value above the baseline.
    fn value(&self) -> Value {
        let total = &self.sample.value;
        self.baseline
            .value
            .as_ref()
            .and_then(|before| increase(before, total))
            .unwrap_or_else(|| total.clone())
    }

    fn number(&self, now: Duration) -> Option<NumberDataPoint> {
        let Value::Number(value) = self.value() else { return None };
        Some(NumberDataPoint {
            attributes: self.attributes(),
            start_time_unix_nano: self.baseline.time.min(now).as_nanos() as u64,
            time_unix_nano: now.as_nanos() as u64,
            value: Some(number_data_point::Value::AsDouble(value)),
            ..NumberDataPoint::default()
        })
    }

    fn histogram(&self, now: Duration) -> Option<HistogramDataPoint> {
        let Value::Histogram { bounds_ms, counts, sum_us } = self.value() else { return None };
        Some(HistogramDataPoint {
            attributes: self.attributes(),
            start_time_unix_nano: self.baseline.time.min(now).as_nanos() as u64,
            time_unix_nano: now.as_nanos() as u64,
            count: counts.iter().sum(),
            sum: Some(sum_us as f64 / 1e6),
            bucket_counts: counts,
            explicit_bounds: bounds_ms.iter().map(|bound| *bound as f64 / 1_000.0).collect(),
            ..HistogramDataPoint::default()
        })
    }

    fn attributes(&self) -> Vec<KeyValue> {
        let attribute = |(name, value): &(&str, String)| KeyValue {
            key: (*name).to_owned(),
            value: Some(AnyValue { value: Some(any_value::Value::StringValue(value.clone())) }),
            ..KeyValue::default()
        };
        self.sample.labels.iter().map(attribute).collect()
    }
}

/// Returns `None` if any part has fallen.
fn increase(before: &Value, total: &Value) -> Option<Value> {
    match (before, total) {
        (Value::Number(before), Value::Number(total)) => {
            (total >= before).then(|| Value::Number(total - before))
        }
        (
            Value::Histogram { counts: before, sum_us: before_us, .. },
            Value::Histogram { bounds_ms, counts, sum_us },
        ) => {
            let counts = counts.iter().zip(before).map(|(count, before)| count.checked_sub(*before));
            let counts = counts.collect::<Option<_>>()?;
            Some(Value::Histogram { bounds_ms, counts, sum_us: sum_us.checked_sub(*before_us)? })
        }
        _ => None,
    }
}

/// Returns gauges at `now`, the time since 1970, and the other series from their baselines until then.
pub(super) fn metrics(points: &[&Point<'_>], now: Duration, temporality: Temporality) -> Vec<Metric> {
    let aggregation_temporality = i32::from(match temporality {
        Temporality::Cumulative => AggregationTemporality::Cumulative,
        Temporality::Delta => AggregationTemporality::Delta,
    });
    let metric = |points: &[&Point<'_>]| {
        let Family { name, kind, help, .. } = *points.first()?.family;
        let numbers = || points.iter().filter_map(|point| point.number(now)).collect();
        let data = match kind {
            Kind::Gauge => Data::Gauge(Gauge { data_points: numbers() }),
            Kind::Counter => {
                Data::Sum(Sum { data_points: numbers(), aggregation_temporality, is_monotonic: true })
            }
            Kind::Histogram => {
                let data_points = points.iter().filter_map(|point| point.histogram(now)).collect();
                Data::Histogram(Histogram { data_points, aggregation_temporality })
            }
        };
        Some(Metric {
            name: name.to_owned(),
            description: help.to_owned(),
            unit: if kind == Kind::Histogram { "s" } else { "" }.to_owned(),
            data: Some(data),
            ..Metric::default()
        })
    };
    points.chunk_by(|one, next| one.family.name == next.family.name).filter_map(metric).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn exported(page: &Exposition) -> serde_json::Value {
        let points: Vec<_> = Point::all(page, Duration::from_secs(1)).collect();
        let points: Vec<_> = points.iter().collect();
        json!(metrics(&points, Duration::from_secs(2), Temporality::Cumulative)[0])
    }

    #[test]
    fn counter_is_a_cumulative_monotonic_sum() {
        let mut page = Exposition::default();
        page.family("a_total", Kind::Counter, "Help.");
        page.sample(&[("tenant", "acme")], 3.0);
        let point = json!({
            "asDouble": 3.0,
            "attributes": [{ "key": "tenant", "value": { "stringValue": "acme" } }],
            "startTimeUnixNano": "1000000000",
            "timeUnixNano": "2000000000",
            "exemplars": [],
            "flags": 0,
        });
        let sum = json!({ "dataPoints": [point], "isMonotonic": true, "aggregationTemporality": 2 });
        let metric =
            json!({ "name": "a_total", "description": "Help.", "unit": "", "metadata": [], "sum": sum });
        assert_eq!(exported(&page), metric);
    }

    /// Unlike those of Prometheus, the buckets of OTLP do not include the lower ones.
    #[test]
    fn histogram_has_separate_buckets_in_seconds() {
        let mut page = Exposition::default();
        page.family("a_seconds", Kind::Histogram, "Help.");
        page.histogram(&[], &[5, 250], &[1, 2, 4], 1_500_000);
        let point = &exported(&page)["histogram"]["dataPoints"][0];
        assert_eq!(point["explicitBounds"], json!([0.005, 0.25]));
        assert_eq!(point["bucketCounts"], json!(["1", "2", "4"]));
        assert_eq!([&point["count"], &point["sum"]], [&json!("7"), &json!(1.5)]);
    }

    #[test]
    fn only_series_with_the_name_of_a_consumer_are_subject_to_rules() {
        let mut page = Exposition::default();
        page.family("a_total", Kind::Counter, "Help.");
        page.sample(&[("tenant", "acme")], 1.0);
        page.sample(&[("tenant", "acme"), ("consumer", "app")], 1.0);
        page.sample(&[("tenant", "(other)"), ("consumer", "(other)")], 1.0);
        let tenants: Vec<_> =
            Point::all(&page, Duration::ZERO).map(|point| point.tenant_of_consumer()).collect();
        assert_eq!(tenants, [None, "acme".parse().ok(), None]);
    }
}
