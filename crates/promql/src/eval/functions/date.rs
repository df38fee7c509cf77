//! The date functions, which return components of a time in UTC.

use varve_model::date::CivilTime;

use futures::StreamExt;

use super::map::floats;
use crate::eval::context::Context;
use crate::eval::row::Row;
use crate::eval::stream::BatchStream;
use crate::plan::{DatePart, Grid, Node};

/// Evaluates a date function. Without an argument, it uses the time of each step.
pub(crate) fn rows<'a>(
    ctx: &'a Context<'a>,
    grid: Grid,
    part: DatePart,
    arg: Option<&'a Node>,
) -> BatchStream<'a> {
    match arg {
        Some(arg) => floats(ctx, crate::eval::vector(ctx, arg), move |_, v| {
            Some(of(part, CivilTime::from_unix(go_int(v.floor()))))
        }),
        None => futures::stream::once(async move {
            let _cells_guard = ctx.reserve_cells(1, grid.steps)?;
            let mut row = Row::empty(varve_model::Labels::empty(), grid.steps);
            for step in 0..grid.steps {
                row.floats[step] = of(part, CivilTime::from_unix(grid.time(step).div_euclid(1000)));
            }
            ctx.batch(vec![row])
        })
        .boxed(),
    }
}

/// Converts a float to Unix seconds like Go's amd64 implementation.
///
/// Go converts out-of-range values to `i64::MIN`. Its calendar arithmetic then overflows, and
/// treats that value as one second after the largest representable time.
fn go_int(v: f64) -> i64 {
    const GO_CALENDAR_START: f64 = -9_223_372_028_741_760_000.0;
    match v {
        v if v.is_nan() || v < GO_CALENDAR_START => i64::MAX,
        v => v as i64,
    }
}

fn of(part: DatePart, t: CivilTime) -> f64 {
    let part = match part {
        DatePart::DaysInMonth => t.days_in_month(),
        DatePart::DayOfMonth => t.day,
        DatePart::DayOfWeek => t.weekday,
        DatePart::DayOfYear => t.day_of_year,
        DatePart::Hour => t.hour,
        DatePart::Minute => t.minute,
        DatePart::Month => t.month,
        DatePart::Year => t.year,
    };
    part as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_times_map_to_the_same_date_as_in_prometheus() {
        for v in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e21] {
            let t = CivilTime::from_unix(go_int(v));
            let got = (t.year, t.month, t.day, t.weekday, t.day_of_year, t.hour, t.minute);
            assert_eq!(got, (292_277_026_596, 12, 4, 0, 339, 15, 30), "{v}");
        }
        assert_eq!(CivilTime::from_unix(go_int(123_456_789_012_345_680.0)).weekday, 3);
    }
}
