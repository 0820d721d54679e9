//! Draws the answered rate against the offered rate as SVG, with a curve for each language.

use crate::report::Section;
use crate::sagas::kind::Kind;
use crate::sagas::overload::{ANSWERED, LOADS, SYSTEMS, row};

/// The colour and the marker's radius of each system. The curves nearly coincide, so each marker is smaller than the one below it.
const STYLES: [(&str, f64); 3] = [("#0072b2", 7.0), ("#e69f00", 4.75), ("#009e73", 2.5)];
/// The size of the plot.
const WIDTH: f64 = 400.0;
const HEIGHT: f64 = 180.0;
/// The top of the vertical axis, as a ratio to the capacity.
const HIGHEST: f64 = 1.15;

pub(super) fn draw(overload: &Section) -> String {
    let mut svg = r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 480 240" width="480" font-family="sans-serif" font-size="12" fill="#333">
<rect width="480" height="240" fill="white"/>
<g transform="translate(60 12)">
"##
    .to_owned();
    svg += &axes();
    for (index, (system, (colour, radius))) in SYSTEMS.into_iter().zip(STYLES).enumerate() {
        let marker =
            |x: f64, y: f64| format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"{radius}\" fill=\"{colour}\"/>\n");
        let points = points(overload, system);
        let corners: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let corners = corners.join(" ");
        svg += &format!("<polyline points=\"{corners}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n");
        svg.extend(points.into_iter().map(|(x, y)| marker(x, y)));
        let legend = 70.0 + 100.0 * index as f64;
        svg += &marker(legend, 0.0);
        svg += &format!("<text x=\"{}\" y=\"4\">{}</text>\n", legend + 12.0, system.name());
    }
    svg + "</g>\n</svg>\n"
}

/// The coordinates of a system's points.
fn points(overload: &Section, system: Kind) -> Vec<(f64, f64)> {
    let point = |load| Some((x(load), y(overload.cell(&row(system, load), ANSWERED)?.median)));
    LOADS.into_iter().filter_map(point).collect()
}

fn axes() -> String {
    let label = |x: f64, y: f64, anchor: &str, text: &str| {
        format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n")
    };
    let mut svg = String::new();
    for ratio in [0.0, 0.25, 0.5, 0.75, 1.0] {
        svg += &format!("<path d=\"M0 {:.1}H{WIDTH}\" stroke=\"#ddd\"/>\n", y(ratio));
        svg += &label(-10.0, y(ratio) + 4.0, "end", &ratio.to_string());
    }
    for load in LOADS {
        svg += &label(x(load), HEIGHT + 16.0, "middle", &load.to_string());
    }
    svg += &format!("<path d=\"M0 0V{HEIGHT}H{WIDTH}\" fill=\"none\" stroke=\"#333\"/>\n");
    svg += &label(WIDTH / 2.0, HEIGHT + 36.0, "middle", "offered rate / capacity");
    let title = label(-HEIGHT / 2.0, -44.0, "middle", "answered rate / capacity");
    svg + &format!("<g transform=\"rotate(-90)\">{title}</g>\n")
}

/// The horizontal axis is logarithmic.
fn x(load: f64) -> f64 {
    let [lowest, .., highest] = LOADS;
    WIDTH * (load / lowest).ln() / (highest / lowest).ln()
}

fn y(ratio: f64) -> f64 {
    HEIGHT * (1.0 - ratio.min(HIGHEST) / HIGHEST)
}
