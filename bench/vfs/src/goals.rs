//! The last table of a run: each figure beside its goal.

use crate::slices::Ratio;

/// A figure is `None` if the run has left out a system that it needs. It then gets no line.
#[derive(Default)]
pub struct Goals(String);

/// A plain number, or a ratio with its error.
pub trait Measured: Copy {
    fn value(self) -> f64;
    fn text(self) -> String;
}

impl Measured for f64 {
    fn value(self) -> f64 {
        self
    }

    fn text(self) -> String {
        format!("{self:.2}")
    }
}

impl Measured for Ratio {
    fn value(self) -> f64 {
        self.median
    }

    fn text(self) -> String {
        self.to_string()
    }
}

impl Goals {
    pub fn at_least(&mut self, goal: f64, name: &str, figure: Option<impl Measured>) {
        self.add(name, figure, &format!("at least {goal:.2}"), |value| value >= goal);
    }

    pub fn at_most(&mut self, goal: f64, name: &str, figure: Option<impl Measured>) {
        self.add(name, figure, &format!("at most {goal}"), |value| value <= goal);
    }

    fn add(&mut self, name: &str, figure: Option<impl Measured>, goal: &str, is_met: impl Fn(f64) -> bool) {
        if let Some(figure) = figure {
            let verdict = if is_met(figure.value()) { "yes" } else { "NO" };
            self.0 += &format!("| {name} | {} | {goal} | {verdict} |\n", figure.text());
        }
    }

    pub fn print(&self) {
        print!("\n## goals\n\n| | measured | goal | met |\n| --- | --: | --- | --- |\n{}", self.0);
    }
}
