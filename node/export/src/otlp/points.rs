//! Converts the node's metrics to those of OTLP, whatever their families are.

use std::ops::Range;
use std::time::Duration;

use graticule_node_policy::policy::TenantId;
use graticule_node_telemetry::metrics::{Exposition, Family, Kind, Sample, Value};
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
}

impl<'p> Point<'p> {
    pub(super) fn all(page: &'p Exposition) -> impl Iterator<Item = Self> {
        page.families()
            .iter()
            .flat_map(|family| family.samples.iter().map(move |sample| Self { family, sample }))
    }

    /// Returns the tenant if the series names one of its consumers.
    pub(super) fn tenant_of_consumer(&self) -> Option<TenantId> {
        let label = |name| self.sample.labels.iter().find(|(known, _)| *known == name);
        label("consumer")?;
        label("tenant")?.1.parse().ok()
    }

    fn number(&self, period: &Range<Duration>) -> Option<NumberDataPoint> {
        let Value::Number(value) = self.sample.value else { return None };
        Some(NumberDataPoint {
            attributes: self.attributes(),
            start_time_unix_nano: period.start.as_nanos() as u64,
            time_unix_nano: period.end.as_nanos() as u64,
            value: Some(number_data_point::Value::AsDouble(value)),
            ..NumberDataPoint::default()
        })
    }

    fn histogram(&self, period: &Range<Duration>) -> Option<HistogramDataPoint> {
        let Value::Histogram { bounds_ms, counts, sum_us } = &self.sample.value else { return None };
        Some(HistogramDataPoint {
            attributes: self.attributes(),
            start_time_unix_nano: period.start.as_nanos() as u64,
            time_unix_nano: period.end.as_nanos() as u64,
            count: counts.iter().sum(),
            sum: Some(*sum_us as f64 / 1e6),
            bucket_counts: counts.clone(),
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

/// Returns counters over `period`, and gauges at its end. Its bounds are times since 1970.
pub(super) fn metrics(points: &[Point<'_>], period: &Range<Duration>) -> Vec<Metric> {
    let metric = |points: &[Point<'_>]| {
        let Family { name, kind, help, .. } = *points.first()?.family;
        let numbers = || points.iter().filter_map(|point| point.number(period)).collect();
        let aggregation_temporality = AggregationTemporality::Cumulative.into();
        let data = match kind {
            Kind::Gauge => Data::Gauge(Gauge { data_points: numbers() }),
            Kind::Counter => {
                Data::Sum(Sum { data_points: numbers(), aggregation_temporality, is_monotonic: true })
            }
            Kind::Histogram => {
                let data_points = points.iter().filter_map(|point| point.histogram(period)).collect();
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
        let points: Vec<_> = Point::all(page).collect();
        json!(metrics(&points, &(Duration::from_secs(1)..Duration::from_secs(2)))[0])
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
        let tenants: Vec<_> = Point::all(&page).map(|point| point.tenant_of_consumer()).collect();
        assert_eq!(tenants, [None, "acme".parse().ok(), None]);
    }
}
