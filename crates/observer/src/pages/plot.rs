//! The geometry of the overview's plots, in a box of 100 by 100 that the page stretches.

use serde::Serialize;

use crate::view::{Latency, Minute};

/// Lines over one scale from zero to `top`.
#[derive(Debug, Serialize)]
pub(super) struct Plot {
    top: u64,
    lines: Vec<Line>,
}

/// One series, as SVG path data.
#[derive(Debug, Default, PartialEq, Serialize)]
struct Line {
    stroke: String,
    area: String,
    /// Values without a neighbour, which a stroke would not show.
    points: String,
}

/// Flows started and flows finished in each minute.
pub(super) fn rate(minutes: &[Minute]) -> Plot {
    let series = |value: fn(&Minute) -> u64| minutes.iter().map(|minute| Some(value(minute))).collect::<Vec<_>>();
    Plot::of(&[series(|minute| minute.started), series(|minute| minute.completed + minute.cancelled)])
}

/// The median and the 95th percentile. A minute in which no flow finished is a gap, not a zero.
pub(super) fn latency(minutes: &[Minute]) -> Plot {
    let series = |value: fn(Latency) -> u64| minutes.iter().map(|minute| minute.latency.map(value)).collect::<Vec<_>>();
    Plot::of(&[series(|latency| latency.p50_ms), series(|latency| latency.p95_ms)])
}

impl Plot {
    fn of(series: &[Vec<Option<u64>>]) -> Self {
        let top = round_up(series.iter().flatten().flatten().copied().max().unwrap_or_default());
        Self { top, lines: series.iter().map(|values| Line::of(values, top)).collect() }
    }
}

/// The next round number whose half is whole, for the line in the middle.
fn round_up(value: u64) -> u64 {
    let decades = std::iter::successors(Some(1_u64), |decade| decade.checked_mul(10));
    let mut round = decades.flat_map(|decade| [2, 4, 6, 10].map(|step| decade.saturating_mul(step)));
    round.find(|round| *round >= value).unwrap_or(value)
}

impl Line {
    fn of(values: &[Option<u64>], top: u64) -> Self {
        let step = 100.0 / values.len().saturating_sub(1).max(1) as f64;
        let point = |(index, value): (usize, &Option<u64>)| {
            value.map(|value| (index as f64 * step, 100.0 - 100.0 * value as f64 / top as f64))
        };
        let points: Vec<Option<(f64, f64)>> = values.iter().enumerate().map(point).collect();
        let mut line = Self::default();
        for run in points.split(Option::is_none) {
            match run {
                [Some((x, y))] => line.points.push_str(&format!("M{x:.1} {y:.1}h0")),
                [Some((first, _)), .., Some((last, _))] => {
                    let corners: Vec<String> = run.iter().flatten().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
                    let path = format!("M{}", corners.join("L"));
                    line.area.push_str(&format!("{path}L{last:.1} 100L{first:.1} 100Z"));
                    line.stroke.push_str(&path);
                }
                _ => {}
            }
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_value_breaks_the_line_and_a_lone_one_is_a_point() {
        let plot = Plot::of(&[vec![Some(0), Some(35), None, Some(20), None]]);
        let expected = Line {
            stroke: "M0.0 100.0L25.0 12.5".to_owned(),
            area: "M0.0 100.0L25.0 12.5L25.0 100L0.0 100Z".to_owned(),
            points: "M75.0 50.0h0".to_owned(),
        };
        assert_eq!((plot.top, &plot.lines[0]), (40, &expected));
    }

    #[test]
    fn the_scale_is_round_and_never_zero() {
        assert_eq!([0, 2, 3, 7, 11, 601, u64::MAX].map(round_up), [2, 2, 4, 10, 20, 1000, u64::MAX]);
    }
}
