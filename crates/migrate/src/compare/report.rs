//! Writes an HTML page that overlays the old and new graph of each differing series.

use serde_json::Value;

use super::findings::Findings;
use super::server::Range;
use super::values::Points;
use crate::table::utc;

const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 160.0;
const STYLE: &str = "body{font:15px system-ui;max-width:860px;margin:2em auto;padding:0 1em}\
    code,figcaption{overflow-wrap:anywhere}figure{margin:1em 0}\
    svg{width:100%;overflow:visible;background:#f5f5f5}\
    path{fill:none;stroke-linecap:round;stroke-linejoin:round}\
    .old{stroke:#e69f00;color:#9a6700;stroke-width:5}.new{stroke:#0072b2;color:#0072b2;stroke-width:2}";

/// Returns the page, which needs no other files.
pub(super) fn html(findings: &Findings, summary: &str, range: Range) -> String {
    let mut page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>Query comparison</title>\
         <style>{STYLE}</style><h1>Query comparison</h1><p>{} to {}: {}<p>The graphs show the \
         <b class=old>old server (thick)</b> and the <b class=new>new server (thin)</b>.\n",
        utc(range.start),
        utc(range.end),
        escape(summary),
    );
    for section in findings.sections() {
        page += &format!("<h2>{}: {}</h2>\n", section[0].kind.heading(), section.len());
        for one in section {
            let [title, query, text] =
                [&one.title, &one.query, &one.description].map(|s| escape(s));
            page += &format!("<h3>{title}</h3><p><code>{query}</code><p>{text}\n{}", one.figures);
        }
    }
    page
}

/// Returns the HTML that overlays the old and the new graph of a series.
pub(super) fn figure(labels: &str, both: &[Points; 2]) -> String {
    let lines = both.each_ref().map(|points| {
        Vec::from_iter(
            points.iter().filter_map(|(time, value)| Some((*time as f64, number(value)?))),
        )
    });
    let bounds = |of: fn(&(f64, f64)) -> f64| {
        let all = lines.iter().flatten().map(of);
        all.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)))
    };
    let (times, values) = (bounds(|point| point.0), bounds(|point| point.1));
    let scale =
        |v: f64, (low, high): (f64, f64)| if high > low { (v - low) / (high - low) } else { 0.5 };
    let path = |line: &[(f64, f64)]| {
        let step = line.windows(2).map(|pair| pair[1].0 - pair[0].0).fold(f64::INFINITY, f64::min);
        let segment = |(at, (time, value)): (usize, &(f64, f64))| {
            let (x, y) = (WIDTH * scale(*time, times), HEIGHT * (1.0 - scale(*value, values)));
            // A missing point interrupts the line. `h0` keeps a single point visible.
            match at > 0 && time - line[at - 1].0 < 1.5 * step {
                true => format!("L{x:.1} {y:.1}"),
                false => format!("M{x:.1} {y:.1}h0"),
            }
        };
        line.iter().enumerate().map(segment).collect::<String>()
    };
    format!(
        "<figure><svg viewBox='0 0 {WIDTH} {HEIGHT}'><path class=old d='{}'/><path class=new \
         d='{}'/></svg><figcaption><code>{}</code>: values from {} to {}</figcaption></figure>\n",
        path(&lines[0]),
        path(&lines[1]),
        escape(labels),
        values.0,
        values.1
    )
}

/// Returns a float, or the number of observations in a histogram, if it is finite.
fn number(value: &Value) -> Option<f64> {
    let text = value.get("count").unwrap_or(value).as_str()?;
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
