//! Draws the curves of `sagas` as SVG, with a panel for each language.

use crate::report::Section;
use crate::sagas::curve::{IN_FLIGHT, P99_LIMIT_MS, Point};
use crate::sagas::kind::Kind;

/// The colours stay distinct for readers with a colour deficiency.
const OURS: &str = "#0072b2";
const OURS_TUNED: &str = "#56b4e9";
const RESTATE: &str = "#d55e00";
const DBOS: &str = "#777777";

struct Curve {
    system: Kind,
    label: &'static str,
    colour: &'static str,
}

struct Panel {
    language: &'static str,
    curves: &'static [Curve],
}

const PANELS: [Panel; 3] = [
    Panel {
        language: "Rust",
        curves: &[
            Curve { system: Kind::Mesh, label: "Sagamesh", colour: OURS },
            Curve { system: Kind::MeshDeferred, label: "with deferred writes", colour: OURS_TUNED },
            Curve { system: Kind::RestateRust, label: "Restate", colour: RESTATE },
            Curve { system: Kind::DbosRust, label: "DBOS", colour: DBOS },
        ],
    },
    Panel {
        language: "TypeScript",
        curves: &[
            Curve { system: Kind::TypescriptSteps, label: "Sagamesh", colour: OURS },
            Curve { system: Kind::Restate, label: "Restate", colour: RESTATE },
        ],
    },
    Panel {
        language: "Python",
        curves: &[
            Curve { system: Kind::PythonSteps, label: "Sagamesh", colour: OURS },
            Curve { system: Kind::PythonBatch, label: "with batch", colour: OURS_TUNED },
            Curve { system: Kind::DbosPython, label: "DBOS", colour: DBOS },
        ],
    },
];

/// The size of a panel's plot, and the distance from one panel to the next.
const WIDTH: f64 = 250.0;
const HEIGHT: f64 = 220.0;
const PITCH: usize = 310;
/// The ends of the logarithmic axis of latency, in milliseconds.
const LOWEST: f64 = 5.0;
const HIGHEST: f64 = 10_000.0;

pub(super) fn draw(sagas: &Section) -> String {
    let counts = IN_FLIGHT.map(|count| count.to_string()).join(", ");
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 950 370" font-family="sans-serif" font-size="12" fill="#333">
<rect width="950" height="370" fill="white"/>
<text x="60" y="360">Each curve has a point for {counts} sagas in flight. Solid lines are the p50 of latency, and dashed lines the p99.</text>
"##
    );
    for (index, panel) in PANELS.iter().enumerate() {
        svg += &format!("<g transform=\"translate({} 35)\">\n{}</g>\n", 60 + index * PITCH, panel.draw(sagas));
    }
    svg + "</svg>\n"
}

impl Panel {
    fn draw(&self, sagas: &Section) -> String {
        let fastest = self.curves.iter().flat_map(|curve| curve.points(sagas)).map(|point| point.throughput);
        let axis = ThroughputAxis::reaching(fastest.fold(1.0, f64::max));
        let mut svg = format!("<text y=\"-14\" font-size=\"15\" font-weight=\"bold\">{}</text>\n", self.language);
        svg += &latency_axis();
        svg += &axis.draw();
        for (index, curve) in self.curves.iter().enumerate() {
            let Curve { label, colour, .. } = curve;
            svg += &curve.draw(sagas, axis);
            let place = format!("translate({} {})", index % 2 * 100, 275 + index / 2 * 18);
            svg += &format!("<g transform=\"{place}\"><circle cx=\"5\" cy=\"-4\" r=\"5\" fill=\"{colour}\"/>");
            svg += &format!("<text x=\"15\">{label}</text></g>\n");
        }
        svg
    }
}

impl Curve {
    fn points(&self, sagas: &Section) -> Vec<Point> {
        IN_FLIGHT.iter().filter_map(|count| Point::read(sagas, self.system.name(), *count)).collect()
    }

    fn draw(&self, sagas: &Section, axis: ThroughputAxis) -> String {
        let colour = self.colour;
        let points = self.points(sagas);
        let line = |latency: fn(&Point) -> f64, style: &str| {
            let corner = |point: &Point| format!("{:.1},{:.1}", axis.x(point.throughput), y(latency(point)));
            let corners = Vec::from_iter(points.iter().map(corner)).join(" ");
            format!("<polyline points=\"{corners}\" fill=\"none\" stroke=\"{colour}\" {style}/>\n")
        };
        let mut svg = line(|point| point.p50, "stroke-width=\"2\"");
        svg += &line(|point| point.p99, "stroke-dasharray=\"4 3\"");
        for Point { throughput, p50, .. } in &points {
            let place = format!("cx=\"{:.1}\" cy=\"{:.1}\"", axis.x(*throughput), y(*p50));
            svg += &format!("<circle {place} r=\"3\" fill=\"{colour}\"/>\n");
        }
        svg
    }
}

/// Runs from zero to a whole number of steps.
#[derive(Clone, Copy)]
struct ThroughputAxis {
    step: f64,
    steps: u32,
}

impl ThroughputAxis {
    fn reaching(throughput: f64) -> Self {
        let power = 10_f64.powf((throughput / 5.0).log10().floor());
        let round = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power * 5.0 >= throughput);
        let step = round.unwrap_or(10.0) * power;
        Self { step, steps: (throughput / step).ceil() as u32 }
    }

    fn x(self, throughput: f64) -> f64 {
        WIDTH * throughput / (self.step * f64::from(self.steps))
    }

    fn draw(self) -> String {
        let label =
            |x: f64, y: f64, text: &str| format!("<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{text}</text>\n");
        let mut svg = format!("<path d=\"M0 0V{HEIGHT}H{WIDTH}\" fill=\"none\" stroke=\"#333\"/>\n");
        for number in 0..=self.steps {
            let throughput = self.step * f64::from(number);
            svg += &label(self.x(throughput), HEIGHT + 15.0, &format!("{throughput:.0}"));
        }
        svg + &label(WIDTH / 2.0, HEIGHT + 32.0, "sagas a second")
    }
}

fn y(latency: f64) -> f64 {
    HEIGHT * (HIGHEST / latency.clamp(LOWEST, HIGHEST)).ln() / (HIGHEST / LOWEST).ln()
}

fn latency_axis() -> String {
    let line = |latency: f64| {
        let label = if latency < 1_000.0 { format!("{latency} ms") } else { format!("{} s", latency / 1_000.0) };
        let y = y(latency);
        format!(
            "<path d=\"M0 {y:.1}H{WIDTH}\" stroke=\"#ddd\"/><text x=\"-5\" y=\"{:.1}\" text-anchor=\"end\">{label}</text>\n",
            y + 4.0
        )
    };
    [P99_LIMIT_MS / 100.0, P99_LIMIT_MS / 10.0, P99_LIMIT_MS].map(line).concat()
}
