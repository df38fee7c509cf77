//! Writes an HTML page that overlays the old and new graph of each differing series.

use super::difference::{Points, number};
use super::server::Range;
use crate::table::utc;

const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 160.0;
const STYLE: &str = "body{font:15px system-ui;max-width:860px;margin:2em auto;padding:0 1em}\
    code,figcaption{overflow-wrap:anywhere}figure{margin:1em 0}\
    svg{width:100%;overflow:visible;background:#f5f5f5}\
    path{fill:none;stroke-linecap:round;stroke-linejoin:round}\
    .old{stroke:#e69f00;color:#9a6700;stroke-width:5}.new{stroke:#0072b2;color:#0072b2;stroke-width:2}";

/// The sections of a report.
#[derive(Default)]
pub(super) struct Report(String);

impl Report {
    /// Adds a query, the description of its outcome, and graphs of its differing series.
    pub(super) fn add(
        &mut self,
        [title, query, outcome]: [&str; 3],
        examples: &[(String, [Points; 2])],
    ) {
        let [title, query, outcome] = [title, query, outcome].map(escape);
        self.0 += &format!("<h2>{title}</h2><p><code>{query}</code><p>{outcome}\n");
        examples.iter().for_each(|(labels, points)| self.0 += &figure(labels, points));
    }

    /// Returns the page, which needs no other files.
    pub(super) fn html(&self, summary: &str, range: Range) -> String {
        format!(
            "<!doctype html><html lang=en><meta charset=utf-8><title>Query comparison</title>\
             <style>{STYLE}</style><h1>Query comparison</h1><p>{} to {}: {}<p>The graphs show the \
             <b class=old>old server (thick)</b> and the <b class=new>new server (thin)</b>.\n{}",
            utc(range.start),
            utc(range.end),
            escape(summary),
            self.0
        )
    }
}

fn figure(labels: &str, both: &[Points; 2]) -> String {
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

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
