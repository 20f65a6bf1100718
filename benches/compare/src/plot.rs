//! Plots as SVG: bars in real units, on an axis that begins at zero.

use crate::measure::number;

const WIDTH: f64 = 820.0;
const LEFT: f64 = 260.0;
const RIGHT: f64 = 70.0;
const ROW: f64 = 22.0;

/// With a background of its own, so that it is readable on dark pages.
const STYLE: &str = "<style>text{font:13px sans-serif;fill:#24292f}.title{font-size:15px;font-weight:bold}\
.panel{font-weight:bold}.grid{stroke:#d0d7de}.other{fill:#9aa4b2}.ours{fill:#0969da}</style>";

/// Bars with a common heading: the name and the figure of each contestant.
pub(crate) type Panel<'a> = (&'a str, Vec<(&'a str, f64)>);

/// Panels on one scale. `axis` names the unit, and says which way is good.
pub(crate) fn bars(title: &str, axis: &str, panels: &[Panel<'_>]) -> String {
    let values = panels.iter().flat_map(|(_, bars)| bars);
    let ticks = ticks(values.map(|(_, value)| *value).fold(0.0, f64::max));
    let end = ticks.last().copied().unwrap_or(1.0);
    let place = |value: f64| LEFT + value / end * (WIDTH - LEFT - RIGHT);
    let (mut rows, mut y) = (String::new(), 34.0);
    for (heading, bars) in panels {
        rows += &text("class=\"panel\"", 8.0, y + 17.0, heading);
        y += ROW + 2.0;
        for (name, value) in bars {
            let class = if name.starts_with("fencelock") {
                "ours"
            } else {
                "other"
            };
            let width = (place(*value) - LEFT).max(1.0);
            rows += &text("text-anchor=\"end\"", LEFT - 8.0, y + 13.0, name);
            rows += &format!(
                "<rect class=\"{class}\" x=\"{LEFT}\" y=\"{y}\" width=\"{width:.1}\" height=\"16\"/>"
            );
            rows += &text("", LEFT + width + 6.0, y + 13.0, &number(*value));
            y += ROW;
        }
    }
    let (middle, height) = ("text-anchor=\"middle\"", y + 50.0);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\">\
         {STYLE}<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>"
    );
    for tick in ticks {
        let x = place(tick);
        svg += &format!("<path class=\"grid\" d=\"M{x:.1} 56V{y}\"/>");
        svg += &text(middle, x, y + 16.0, &tick.to_string());
    }
    svg += &text("class=\"title\"", 8.0, 22.0, title);
    svg += &text(middle, place(end / 2.0), y + 38.0, axis);
    svg + &rows + "</svg>\n"
}

fn text(attributes: &str, x: f64, y: f64, text: &str) -> String {
    format!("<text {attributes} x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>")
}

/// At most seven round numbers, from zero to `most` or a little more.
fn ticks(most: f64) -> Vec<f64> {
    let steps = (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10f64.powi(power)));
    let step = steps
        .into_iter()
        .find(|step| most <= 6.0 * step)
        .unwrap_or(most);
    let count = (most / step).ceil().max(1.0) as u32;
    (0..=count).map(|tick| f64::from(tick) * step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_begins_at_zero_and_ends_at_a_round_number() {
        assert_eq!(ticks(87.0), [0.0, 20.0, 40.0, 60.0, 80.0, 100.0]);
        assert_eq!(ticks(2300.0), [0.0, 500.0, 1000.0, 1500.0, 2000.0, 2500.0]);
        assert_eq!(ticks(0.0), [0.0, 1.0]);
    }
}
