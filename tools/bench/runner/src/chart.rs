//! Draws the rates of Lockstep and MirrorMaker 2 as a bar chart, for `docs/performance.md`.

use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::outcome::{BenchRun, RunKey};
use super::plan::{NetworkPath, Row, System};
use super::stats::median;

/// These colours also differ for readers who cannot tell red from green.
const SERIES: [(System, RGBColor); 2] =
    [(System::Lockstep, RGBColor(0, 114, 178)), (System::MirrorMaker, RGBColor(230, 159, 0))];
const FONT: (&str, u32) = ("sans-serif", 16);
const WIDTH_PX: u32 = 900;
const LABELS_PX: u32 = 410;
const ROW_PX: u32 = 40;
/// The share of a row that each bar takes.
const BAR_HEIGHT: f64 = 0.38;

/// Returns the label and the median rates of each backlog that both systems have copied.
fn bars(runs: &[BenchRun]) -> Vec<(String, [f64; 2])> {
    let rate = |key: RunKey| {
        let copies = runs.iter().filter(|run| run.key == key).filter_map(BenchRun::copied);
        median(&Vec::from_iter(copies.map(|copied| copied.megabytes_per_second)))
    };
    let bar = |key: RunKey| {
        let mut label = key.load_label();
        label.extend((key.road != NetworkPath::Plain).then(|| format!(", {}", key.road.label())));
        label.extend((key.system == System::LockstepAll).then_some(", link with --all"));
        Some((label, [rate(key)?, rate(RunKey { system: System::MirrorMaker, ..key })?]))
    };
    let keys = Row::value_variants()
        .iter()
        .flat_map(|row| [System::LockstepAll, System::Lockstep].map(|system| row.key(system)));
    keys.filter_map(bar).collect()
}

/// Writes the chart as SVG, unless MirrorMaker 2 was not measured.
pub fn write(path: &Path, runs: &[BenchRun]) -> Result<()> {
    let bars = bars(runs);
    let Some(highest) = bars.iter().flat_map(|(_, rates)| *rates).reduce(f64::max) else { return Ok(()) };
    let root = SVGBackend::new(path, (WIDTH_PX, ROW_PX * (bars.len() as u32 + 3))).into_drawing_area();
    root.fill(&WHITE)?;
    // The legend takes the space above the first row.
    let mut chart = ChartBuilder::on(&root)
        .margin(10)
        .margin_left(LABELS_PX)
        .x_label_area_size(ROW_PX)
        .build_cartesian_2d(0.0..highest * 1.12, 0.5 - bars.len() as f64..2.0)?;
    chart
        .configure_mesh()
        .disable_mesh()
        .label_style(FONT)
        .x_labels(6)
        .x_label_formatter(&|rate| format!("{rate:.0}"))
        .x_desc("MB/s before compression")
        .draw()?;
    let text = |content: String, side, shift| {
        Text::new(content, (shift, 0), TextStyle::from(FONT.into_font()).pos(Pos::new(side, VPos::Center)))
    };
    let rows = || bars.iter().enumerate().map(|(index, (label, rates))| (-(index as f64), label, rates));
    chart.draw_series(
        rows().map(|(y, label, _)| EmptyElement::at((0.0, y)) + text(label.clone(), HPos::Right, -8)),
    )?;
    for (index, (system, colour)) in SERIES.into_iter().enumerate() {
        let height = if index == 0 { BAR_HEIGHT } else { -BAR_HEIGHT };
        chart
            .draw_series(rows().map(|(y, _, rates)| {
                Rectangle::new([(0.0, y), (rates[index], y + height)], colour.filled())
            }))?
            .label(system.label())
            .legend(move |(x, y)| Rectangle::new([(x, y - 6), (x + 16, y + 6)], colour.filled()));
        chart.draw_series(rows().map(|(y, _, rates)| {
            let figure = format!("{:.*}", usize::from(rates[index] < 10.0), rates[index]);
            EmptyElement::at((rates[index], y + height / 2.0)) + text(figure, HPos::Left, 4)
        }))?;
    }
    chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).label_font(FONT).draw()?;
    Ok(root.present()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::tests::copied;

    #[test]
    fn each_setting_of_lockstep_is_drawn_beside_mirror_maker() {
        let runs = [
            (Row::Compacted, System::Lockstep, 1.0),
            (Row::Compacted, System::LockstepAll, 180.0),
            (Row::Compacted, System::MirrorMaker, 90.0),
            (Row::Lz4, System::Lockstep, 5.0),
        ];
        let bars = bars(&runs.map(|(row, system, rate)| copied(row.key(system), 1, rate, 1.0, 1)));
        assert_eq!(Vec::from_iter(bars.iter().map(|(_, rates)| *rates)), [[180.0, 90.0], [1.0, 90.0]]);
        assert!(bars[0].0.ends_with("--all"));
    }
}
