//! Formats the benchmark's results as a Markdown table.

use std::fmt;

use crate::measure::Sample;
use crate::options::Mode;

pub const HEADER: &str = "\
| mode | callers | Quorate, writes/s | openraft, writes/s | Quorate ÷ openraft \
| Quorate, CPU µs/write | openraft, CPU µs/write | plain SQLite, writes/s | Quorate ÷ plain \
| on mio ÷ openraft | Quorate, p99 ms | openraft, p99 ms |
| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |";

/// The samples of both libraries for one mode and one number of callers. `Display` prints their medians as one
/// table row.
#[derive(Debug)]
pub struct Row {
    pub mode: Mode,
    pub callers: usize,
    pub quorate: Vec<Sample>,
    pub openraft: Vec<Sample>,
    pub plain: Vec<Sample>,
    pub mio: Vec<Sample>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let both = [&self.quorate, &self.openraft];
        let rates = both.map(|samples| median(samples.iter().map(|it| it.writes_per_second)));
        let costs = both.map(|samples| median(samples.iter().map(|it| it.cpu_micros_per_write)));
        let ratio = rates[0].zip(rates[1]).map(|(quorate, openraft)| quorate / openraft);
        let plain = median(self.plain.iter().map(|it| it.writes_per_second));
        let gain = rates[0].zip(plain).map(|(quorate, plain)| quorate / plain);
        let mio = median(self.mio.iter().map(|it| it.writes_per_second))
            .zip(rates[1])
            .map(|(mio, other)| mio / other);
        let tails = both.map(|samples| median(samples.iter().map(|it| it.p99.as_secs_f64() * 1e3)));

        write!(f, "| {} | {} |", self.mode, self.callers)?;
        for (figure, decimals) in [
            (rates[0], 0),
            (rates[1], 0),
            (ratio, 2),
            (costs[0], 1),
            (costs[1], 1),
            (plain, 0),
            (gain, 2),
            (mio, 2),
            (tails[0], 2),
            (tails[1], 2),
        ] {
            match figure {
                Some(figure) => write!(f, " {figure:.decimals$} |")?,
                None => f.write_str(" - |")?,
            }
        }
        Ok(())
    }
}

/// Returns the median of `figures`, or `None` if there are none because the library was not measured.
fn median(figures: impl Iterator<Item = f64>) -> Option<f64> {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let last = figures.len().checked_sub(1)?;
    Some(figures[last / 2].midpoint(figures[last.div_ceil(2)]))
}
