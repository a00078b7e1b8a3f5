//! Formats the benchmark's results as a Markdown table.

use std::fmt;

use crate::measure::Sample;
use crate::options::Mode;

pub const HEADER: &str = "\
| mode | callers | Quorate, writes/s | openraft, writes/s | Quorate ÷ openraft \
| Quorate, CPU µs/write | openraft, CPU µs/write | plain SQLite, writes/s | Quorate ÷ plain \
| on mio ÷ openraft | Quorate, p99 ms | openraft, p99 ms | on mio, writes/s | gathered openraft, writes/s \
| on mio ÷ gathered openraft | ÷ gathered openraft |
| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |";

/// The samples of both libraries for one mode and one number of callers. `Display` prints their medians as one
/// table row.
#[derive(Debug)]
pub struct Row {
    pub mode: Mode,
    pub callers: usize,
    pub quorate: Vec<Sample>,
    pub openraft: Vec<Sample>,
    pub gathered: Vec<Sample>,
    pub plain: Vec<Sample>,
    pub mio: Vec<Sample>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let both = [&self.quorate, &self.openraft];
        let rates = both.map(|samples| median(samples.iter().map(|it| it.writes_per_second)));
        let costs = both.map(|samples| median(samples.iter().map(|it| it.cpu_micros_per_write)));
        let plain = median(self.plain.iter().map(|it| it.writes_per_second));
        let tails = both.map(|samples| median(samples.iter().map(|it| it.p99.as_secs_f64() * 1e3)));

        let cells = [
            cell(rates[0], 0),
            cell(rates[1], 0),
            ratio(&self.quorate, &self.openraft),
            cell(costs[0], 1),
            cell(costs[1], 1),
            cell(plain, 0),
            ratio(&self.quorate, &self.plain),
            ratio(&self.mio, &self.openraft),
            cell(tails[0], 2),
            cell(tails[1], 2),
            cell(median(self.mio.iter().map(|it| it.writes_per_second)), 0),
            cell(median(self.gathered.iter().map(|it| it.writes_per_second)), 0),
            ratio(&self.mio, &self.gathered),
            ratio(&self.quorate, &self.gathered),
        ];
        write!(f, "| {} | {} | {} |", self.mode, self.callers, cells.join(" | "))
    }
}

fn cell(figure: Option<f64>, decimals: usize) -> String {
    figure.map_or("-".into(), |figure| format!("{figure:.decimals$}"))
}

/// Divides the rates within each round, and returns the median, the minimum and the maximum of the results.
fn ratio(ours: &[Sample], theirs: &[Sample]) -> String {
    let ratios =
        || ours.iter().zip(theirs).map(|(ours, theirs)| ours.writes_per_second / theirs.writes_per_second);
    let (least, most) = (ratios().fold(f64::INFINITY, f64::min), ratios().fold(0.0, f64::max));
    median(ratios()).map_or("-".into(), |median| format!("{median:.2} ({least:.2}–{most:.2})"))
}

/// Returns the median of `figures`, or `None` if there are none because the library was not measured.
fn median(figures: impl Iterator<Item = f64>) -> Option<f64> {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let last = figures.len().checked_sub(1)?;
    Some(figures[last / 2].midpoint(figures[last.div_ceil(2)]))
}
