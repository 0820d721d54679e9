//! Renders the report as one self-contained HTML page.

use super::Report;
use crate::outcome::Outcome;

const STYLE: &str = "body{font:14px/1.5 system-ui,sans-serif;margin:2rem;color:#1c1c1c}table{border-collapse:collapse}\
td,th{padding:.25rem .6rem;border-bottom:1px solid #ddd;text-align:left;vertical-align:top}\
td.n{text-align:right;font-variant-numeric:tabular-nums}.bad{color:#a40000;font-weight:600}pre{white-space:pre-wrap}";

/// Renders the page.
pub(super) fn render(report: &Report<'_>) -> String {
    let mut html = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Chaos report</title><style>{STYLE}</style>\
         <h1>Chaos report</h1><p><code>{}</code>: {} runs, {} failed, exit code {}</p>",
        escaped(&report.command),
        report.runs,
        report.failed,
        report.exit_code
    );
    html += "<h2>Guarantees</h2><table><tr><th>check<th>looked at";
    for (check, items) in &report.invariants {
        html += &format!("<tr><td>{check}<td class=n>{items}");
    }
    for (check, why) in &report.unchecked {
        html += &format!("<tr><td>{check}<td>not looked at: {}", escaped(why));
    }
    html += "</table><h2>Fail-points</h2>";
    let missed = if report.points_missed.is_empty() { "none".to_owned() } else { report.points_missed.join(", ") };
    html += &format!("<p>Never reached: {missed}</p>");
    html += "<h2>Runs</h2><table><tr><th>run<th>seed<th>verdict<th>orders<th>messages<th>repeats<th>redelivered\
             <th>absorbed<th>republished<th>dead letters<th>recovery<th>servers<th>faults";
    report.outcomes.iter().for_each(|outcome| html += &row(outcome));
    html + "</table></html>\n"
}

fn row(outcome: &Outcome) -> String {
    let tally = &outcome.tally;
    let class = if outcome.passed() { "" } else { " class=bad" };
    let orders: Vec<String> = tally.orders.iter().map(|(end, count)| format!("{count} {end}")).collect();
    let faults: Vec<String> = outcome.schedule.events.iter().map(|event| escaped(&event.to_string())).collect();
    let recovery = outcome.recovery_millis.map_or_else(String::new, |millis| format!("{millis} ms"));
    let mut html = format!(
        "<tr><td>{}<td class=n>{}<td{class}>{}<td>{}<td class=n>{}<td class=n>{}<td class=n>{}<td class=n>{}\
         <td class=n>{}<td class=n>{}<td class=n>{recovery}<td>{}<td>{}",
        escaped(&outcome.schedule.name),
        outcome.schedule.seed,
        outcome.verdict.word(),
        escaped(&orders.join(", ")),
        tally.messages,
        tally.repeats_in_stream,
        tally.redeliveries,
        tally.duplicates_absorbed,
        tally.republished,
        tally.dead_letters,
        escaped(&outcome.servers),
        faults.join("<br>"),
    );
    if let Some(why) = outcome.verdict.why() {
        html += &format!("<tr><td colspan=13><pre>{}</pre>", escaped(why));
    }
    html
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
