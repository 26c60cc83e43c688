//! The charts of the last 30 minutes: the traffic of a topic, a node or the cluster, and the lag of a group.

use coreline_health::activity::{Activity, KEPT_MS, Rates, STEP_MS};
use coreline_reports::embed::{LagRow, show_bytes};
use coreline_reports::now_ms;
use maud::{Markup, html};

use super::charts::clock;
use crate::parts::{at_least, card, count, name, notice, number, rate};

/// The shortest time that a chart shows.
const SPAN_MIN_MS: i64 = 2 * 60_000;
/// Topics of a group that get a chart.
const LAG_CHARTS_MAX: usize = 6;
const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 100.0;

pub(super) fn bytes_rate(per_second: f32) -> String {
    format!("{}/s", show_bytes(per_second.round() as i64))
}

pub(super) fn records_rate(per_second: f32) -> String {
    rate(per_second.into())
}

/// A notice for each node whose traffic is in no figure.
pub(super) fn left_out(activity: &Activity) -> Markup {
    html! { @for one in &activity.missing { (notice("warn", &format!("Node {} is left out of rates and charts: {}.", one.node, one.why))) } }
}

pub(super) fn traffic(activity: &Activity) -> Markup {
    let now_ms = now_ms();
    let mut points = activity.traffic(now_ms);
    points.push((now_ms, activity.rate()));
    let of = |value: fn(&Rates) -> f32| points.iter().map(|(at_ms, rates)| (*at_ms, value(rates))).collect::<Vec<_>>();
    let body = html! {
        div { (left_out(activity)) }
        .trends {
            (chart("Records/s", &of(|rates| rates.records_in), records_rate))
            (chart("Written", &of(|rates| rates.bytes_in), bytes_rate))
            (chart("Read", &of(|rates| rates.bytes_out), bytes_rate))
        }
        (footnote(activity, now_ms, "Bytes are counted as they are stored, without replication."))
    };
    card("Traffic", body)
}

/// One chart for each topic, because a sum would fall whenever the lag in one of them is not known.
pub(super) fn lag(activity: &Activity, partitions: &[LagRow]) -> Markup {
    let now_ms = now_ms();
    let history = |rows: &[LagRow]| {
        let mut points = activity.lag(&rows[0].topic);
        points.retain(|(at_ms, _)| *at_ms < now_ms);
        points.extend(rows.iter().map(|row| row.lag).sum::<Option<i64>>().map(|lag| (now_ms, lag as f32)));
        points
    };
    // A lag that is not known ends the line, and the caption has the part that is known.
    let present = |topic: &str| {
        let lags = || partitions.iter().filter(|row| row.topic == topic).map(|row| row.lag);
        (now_ms, at_least(lags().flatten().sum(), lags().all(|lag| lag.is_some()), number))
    };
    let mut topics: Vec<_> = partitions.chunk_by(|a, b| a.topic == b.topic).map(|rows| (&rows[0].topic, history(rows))).collect();
    topics.retain(|(_, points)| !points.is_empty());
    let others = topics.len().saturating_sub(LAG_CHARTS_MAX);
    if others > 0 {
        topics.sort_by(|a, b| peak(&b.1).total_cmp(&peak(&a.1)));
        topics.truncate(LAG_CHARTS_MAX);
    }
    let more = if others > 0 { format!("{} with less lag are left out.", count(others, "topic")) } else { String::new() };
    let body = html! {
        div { (left_out(activity)) }
        .trends { @for (topic, points) in &topics { (chart_until(topic, points, present(topic), |lag| number(lag as i64))) } }
        (footnote(activity, now_ms, &more))
    };
    html! { @if !topics.is_empty() { (card("Lag", body)) } }
}

fn footnote(activity: &Activity, now_ms: i64, more: &str) -> Markup {
    let youngest = activity.nodes.iter().max_by_key(|node| node.started_ms).filter(|node| node.started_ms > now_ms - KEPT_MS);
    html! {
        p.footnote {
            "Nodes keep 30 minutes in steps of 10 s. Times are UTC. " (more)
            @if let Some(node) = youngest { " Node " (node.node) " has nothing from before its start at " (clock(node.started_ms)) "." }
        }
    }
}

fn peak(points: &[(i64, f32)]) -> f32 {
    points.iter().map(|(_, value)| *value).fold(0.0, f32::max)
}

/// The points are sorted by time, and the last is the present.
fn chart(title: &str, points: &[(i64, f32)], show: fn(f32) -> String) -> Markup {
    points.last().map_or(html! {}, |&(last_ms, last)| chart_until(title, points, (last_ms, show(last)), show))
}

/// The same with a present, its time and its caption, that may come after the last point.
fn chart_until(title: &str, points: &[(i64, f32)], (last_ms, caption): (i64, String), show: fn(f32) -> String) -> Markup {
    let Some(&(first_ms, _)) = points.first() else { return html! {} };
    let from_ms = first_ms.min(last_ms - SPAN_MIN_MS);
    let most = peak(points);
    let x = |at_ms: i64| (at_ms - from_ms) as f64 / (last_ms - from_ms) as f64 * WIDTH;
    let y = |value: f32| HEIGHT - f64::from(value / most.max(f32::MIN_POSITIVE)) * HEIGHT;
    html! {
        figure.trend {
            figcaption { span { (name(title)) } strong { (caption) } small { "peak " (show(most)) } }
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label="History" {
                // A line is broken where a point is missing.
                @for run in points.chunk_by(|a, b| b.0 - a.0 < 2 * STEP_MS) {
                    @let line: String = run.iter().map(|(at_ms, value)| format!("{:.1} {:.1} ", x(*at_ms), y(*value))).collect();
                    path.area d=(format!("M{:.1} {HEIGHT} {line}V{HEIGHT}z", x(run[0].0))) {}
                    path.line d={ "M" (line) "h0" } {}
                }
                @for (at_ms, value) in points {
                    @let left = x(at_ms - STEP_MS).max(0.0);
                    rect x=(format!("{left:.1}")) width=(format!("{:.1}", x(*at_ms) - left)) height=(HEIGHT) {
                        title { (clock(*at_ms)) ": " (show(*value)) }
                    }
                }
            }
            .times { span { (clock(from_ms)) } span { (clock(last_ms)) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_broken_where_a_point_is_missing_and_a_flat_one_lies_at_the_bottom() {
        let lines = |points: &[(i64, f32)]| -> Vec<String> {
            let drawn = chart("t", points, records_rate).0;
            drawn.split("class=\"line\" d=\"").skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()).collect()
        };
        assert_eq!(lines(&[(0, 1.0), (10_000, 2.0), (200_000, 4.0)]), ["M0.0 75.0 50.0 50.0 h0", "M1000.0 0.0 h0"]);
        assert_eq!(lines(&[(0, 0.0)]), ["M1000.0 100.0 h0"]);
    }

    #[test]
    fn a_line_that_ends_early_leaves_a_gap_until_the_present() {
        let drawn = chart_until("t", &[(0, 9.0), (10_000, 9.0)], (200_000, "≥ 4".to_owned()), records_rate).0;
        assert!(drawn.contains("<strong>≥ 4</strong>") && drawn.contains("d=\"M0.0 0.0 50.0 0.0 h0"), "{drawn}");
    }
}
