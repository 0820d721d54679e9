//! Estimates the growth of a timeline with the Theil-Sen estimator, the median slope over all pairs of points, which is robust
//! against vacuum's sawtooth and single peaks.

/// How much the line has risen from its first point to its last, in its own unit.
pub(super) fn growth(points: &[(f64, f64)]) -> f64 {
    let (Some(first), Some(last)) = (points.first(), points.last()) else { return 0.0 };
    let pairs =
        points.iter().enumerate().flat_map(|(index, one)| points[index + 1..].iter().map(move |two| (one, two)));
    let mut slopes: Vec<f64> = pairs.filter(|(one, two)| two.0 > one.0).map(|(one, two)| rise(one, two)).collect();
    slopes.sort_by(f64::total_cmp);
    slopes.get(slopes.len() / 2).copied().unwrap_or_default() * (last.0 - first.0)
}

fn rise(one: &(f64, f64), two: &(f64, f64)) -> f64 {
    (two.1 - one.1) / (two.0 - one.0)
}

/// The median of the values.
pub(super) fn level(points: &[(f64, f64)]) -> f64 {
    let mut values: Vec<f64> = points.iter().map(|(_, value)| *value).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(value: impl Fn(u32) -> f64) -> Vec<(f64, f64)> {
        (0..=100).map(|second| (f64::from(second), value(second))).collect()
    }

    #[test]
    fn growth_is_detected_but_a_sawtooth_or_peak_is_not() {
        assert!((growth(&line(|second| 50.0 + f64::from(second) * 0.1)) - 10.0).abs() < 1e-9);
        assert!(growth(&line(|second| f64::from(second % 10))).abs() < 1.0);
        assert!(growth(&line(|second| if second == 99 { 1e6 } else { 7.0 })).abs() < 1e-9);
        assert!(growth(&line(|second| f64::from(second % 10 + second))) > 90.0, "a saw that rises");
        assert!(growth(&[]).abs() < 1e-9 && growth(&[(1.0, 5.0)]).abs() < 1e-9);
    }
}
