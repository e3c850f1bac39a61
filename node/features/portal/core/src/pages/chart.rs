//! Charts of one value for each day, as inline SVG. Labels are HTML, so they stay legible at any width.

use askama::Template;
use askama::filters::HtmlSafe;

#[derive(Template)]
#[template(path = "parts/chart.html")]
pub(super) struct Chart {
    title: &'static str,
    /// The text alternative.
    summary: String,
    /// The classes and names of the stacked series; empty if there is only one.
    legend: &'static [(&'static str, &'static str)],
    /// From the top.
    ticks: [String; 3],
    first_day: String,
    last_day: String,
    width: usize,
    bars: Vec<Bar>,
}

/// The values of a day, one for each series.
pub(super) struct Point<'a> {
    pub(super) day: &'a str,
    pub(super) values: Vec<u64>,
}

struct Bar {
    x: usize,
    tooltip: String,
    segments: Vec<Segment>,
}

struct Segment {
    class: &'static str,
    y: u64,
    height: u64,
}

impl HtmlSafe for Chart {}

impl Chart {
    /// `show` formats a value.
    pub(super) fn new(
        title: &'static str,
        legend: &'static [(&'static str, &'static str)],
        points: &[Point<'_>],
        show: fn(u64) -> String,
    ) -> Self {
        let highest = points.iter().max_by_key(|point| point.sum()).filter(|point| point.sum() > 0);
        let top = axis_top(highest.map_or(0, Point::sum));
        let first_day = points.first().map_or("", |point| point.day).to_owned();
        let last_day = points.last().map_or("", |point| point.day).to_owned();
        let peak = match highest {
            Some(point) => format!("The highest value is {} on {}.", show(point.sum()), point.day),
            None => "All values are zero.".to_owned(),
        };
        let bar = |(index, point): (usize, &Point<'_>)| Bar {
            x: index * BAR_PITCH,
            tooltip: format!("{}: {}", point.day, show(point.sum())),
            segments: point.segments(legend, top),
        };
        Self {
            title,
            summary: format!("{title} from {first_day} to {last_day}. {peak}"),
            legend,
            ticks: [top, top / 2, 0].map(show),
            first_day,
            last_day,
            width: points.len().max(1) * BAR_PITCH,
            bars: points.iter().enumerate().map(bar).collect(),
        }
    }
}

impl Point<'_> {
    fn sum(&self) -> u64 {
        self.values.iter().copied().fold(0, u64::saturating_add)
    }

    fn segments(&self, legend: &[(&'static str, &'static str)], top: u64) -> Vec<Segment> {
        let mut y = HEIGHT;
        let mut segments = Vec::new();
        for (index, &value) in self.values.iter().enumerate().filter(|(_, value)| **value > 0) {
            let exact = u128::from(value) * u128::from(HEIGHT) / u128::from(top);
            let height = (exact as u64).max(VISIBLE_HEIGHT_MIN).min(y);
            y -= height;
            segments.push(Segment {
                class: legend.get(index).map_or("accent", |(class, _)| class),
                y,
                height,
            });
        }
        segments
    }
}

/// Returns a round number of at least `highest`, whose half is a whole number.
fn axis_top(highest: u64) -> u64 {
    let magnitude = 10_u64.pow(highest.max(1).ilog10());
    let mut tops = [2, 4, 6, 8, 10].into_iter().map(|factor| magnitude.saturating_mul(factor));
    if highest == magnitude && magnitude > 1 {
        highest
    } else {
        tops.find(|top| *top >= highest).unwrap_or(highest)
    }
}

/// In units of the view box, as in the template.
const BAR_PITCH: usize = 10;
const HEIGHT: u64 = 1_000;
const VISIBLE_HEIGHT_MIN: u64 = 10;

#[cfg(test)]
mod tests {
    use graticule_node_base::words::grouped;

    use super::*;

    fn chart(values: &[&[u64]]) -> Chart {
        let days = ["2027-01-01", "2027-01-02", "2027-01-03"];
        let points = days.into_iter().zip(values).map(|(day, values)| Point { day, values: values.to_vec() });
        Chart::new("Errors", &[("warning", "4xx"), ("bad", "5xx")], &points.collect::<Vec<_>>(), grouped)
    }

    fn shapes(bar: &Bar) -> Vec<(&str, u64, u64)> {
        bar.segments.iter().map(|segment| (segment.class, segment.y, segment.height)).collect()
    }

    #[test]
    fn series_are_stacked_to_scale_and_small_values_stay_visible() {
        let chart = chart(&[&[1_000, 2_000], &[0, 0], &[0, 1]]);
        assert_eq!(chart.ticks, ["4,000", "2,000", "0"]);
        assert_eq!(shapes(&chart.bars[0]), [("warning", 750, 250), ("bad", 250, 500)]);
        assert!(chart.bars[1].segments.is_empty());
        assert_eq!(shapes(&chart.bars[2]), [("bad", 990, 10)]);
        assert_eq!(
            chart.summary,
            "Errors from 2027-01-01 to 2027-01-03. The highest value is 3,000 on 2027-01-01."
        );
    }

    #[test]
    fn the_axis_ends_at_a_round_number() {
        assert_eq!([0, 1, 3, 10, 11, 100, 801].map(axis_top), [2, 2, 4, 10, 20, 100, 1_000]);
    }

    #[test]
    fn extreme_values_stay_inside() {
        assert!(chart(&[]).summary.ends_with("All values are zero."));
        assert_eq!(shapes(&chart(&[&[u64::MAX, u64::MAX]]).bars[0]), [("warning", 0, 1_000), ("bad", 0, 0)]);
    }
}
