//! Draws SVG bar charts. They are legible on light and dark pages.

use std::fmt::Write;

use crate::report::Figure;

const WIDTH: f64 = 760.0;
/// The x coordinate where bars begin; their labels are to the left.
const LEFT: f64 = 330.0;
/// Room for the numbers to the right of the bars.
const RIGHT: f64 = 90.0;
const ROW: f64 = 26.0;
const COLOUR: &str = "#0072b2";

/// One bar for each figure, with a line from its lowest to its highest run.
pub(crate) fn bars(figures: &[&Figure]) -> String {
    let most = figures.iter().map(|figure| figure.max).fold(f64::MIN_POSITIVE, f64::max);
    let x = |value: f64| LEFT + value / most * (WIDTH - LEFT - RIGHT);
    let mut body = String::new();
    for (row, figure) in (0..).map(f64::from).zip(figures) {
        let (top, middle) = (row * ROW + 6.0, row * ROW + 13.0);
        text(&mut body, (LEFT - 8.0, middle + 4.0), "end", &figure.name);
        let (median, low, high) = (x(figure.median), x(figure.min), x(figure.max));
        element(
            &mut body,
            format_args!(
                "<rect x=\"{LEFT}\" y=\"{top}\" width=\"{:.1}\" height=\"14\" fill=\"{COLOUR}\"/>",
                median - LEFT
            ),
        );
        element(
            &mut body,
            format_args!(
                "<path class=\"range\" d=\"M{low:.1} {middle}H{high:.1}M{low:.1} {top}v14M{high:.1} {top}v14\"/>"
            ),
        );
        text(&mut body, (high + 8.0, middle + 4.0), "start", &number(figure.median));
    }
    picture(figures.len() as f64 * ROW, &body)
}

/// Formats a number with about three significant digits and thousands separators.
pub(crate) fn number(value: f64) -> String {
    let decimals = match value.abs() {
        0.0 => 0,
        small if small < 10.0 => 2,
        middle if middle < 100.0 => 1,
        _ => 0,
    };
    let plain = format!("{value:.decimals$}");
    let (whole, rest) = plain.split_at(plain.find('.').unwrap_or(plain.len()));
    let (sign, digits) = whole.split_at(usize::from(whole.starts_with('-')));
    let mut apart = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            apart.push(',');
        }
        apart.push(digit);
    }
    format!("{sign}{apart}{rest}")
}

fn element(body: &mut String, element: std::fmt::Arguments<'_>) {
    // Writing to a string does not fail.
    let _ = writeln!(body, "{element}");
}

fn text(body: &mut String, (x, y): (f64, f64), anchor: &str, words: &str) {
    let words = words.replace('&', "&amp;").replace('<', "&lt;");
    element(body, format_args!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{words}</text>"));
}

fn picture(height: f64, body: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <style>text{{fill:#333}}.range,.axis{{stroke:#333;fill:none}}@media(prefers-color-scheme:dark){{text{{fill:#ccc}}\
         .range,.axis{{stroke:#ccc}}}}</style>\n{body}</svg>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped_by_thousands() {
        let shown = [0.0, 0.536, 4.03, 53.84, 208.4, 10_912.3, 1_234_567.0, -1_234.5].map(number);
        assert_eq!(shown, ["0", "0.54", "4.03", "53.8", "208", "10,912", "1,234,567", "-1,234"]);
    }
}
