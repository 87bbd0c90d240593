//! The last table of a run: each figure beside its goal.

/// A figure is `None` if the run has left out a system that it needs. It then gets no line.
#[derive(Default)]
pub struct Goals(String);

impl Goals {
    pub fn at_least(&mut self, goal: f64, name: &str, figure: Option<f64>) {
        self.add(name, figure, &format!("at least {goal:.2}"), figure >= Some(goal));
    }

    pub fn at_most(&mut self, goal: f64, name: &str, figure: Option<f64>) {
        self.add(name, figure, &format!("at most {goal}"), figure <= Some(goal));
    }

    fn add(&mut self, name: &str, figure: Option<f64>, goal: &str, is_met: bool) {
        if let Some(figure) = figure {
            self.0 += &format!("| {name} | {figure:.2} | {goal} | {} |\n", if is_met { "yes" } else { "NO" });
        }
    }

    pub fn print(&self) {
        print!("\n## goals\n\n| | measured | goal | met |\n| --- | --: | --- | --- |\n{}", self.0);
    }
}
