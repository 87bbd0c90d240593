//! The table of steps. The first lines of its file explain the fields.

use std::path::Path;

use serde::Deserialize;

use crate::{ROOT, Result};

const FILE: &str = ".ci/steps.toml";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Group {
    Gate,
    Deep,
    Platforms,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    gate: Vec<Step>,
    deep: Vec<Step>,
    #[serde(default)]
    platforms: Vec<Step>,
    pub evidence: Vec<Step>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    pub name: String,
    pub run: String,
    pub after: Option<String>,
    #[serde(default)]
    pub background: bool,
    pub touched_by: Option<Vec<String>>,
}

impl Table {
    pub fn read() -> Result<Table> {
        let text = std::fs::read_to_string(Path::new(ROOT).join(FILE))?;
        Table::parse(&text).map_err(|error| format!("{FILE}: {error}").into())
    }

    fn parse(text: &str) -> Result<Table> {
        let table: Table = toml::from_str(text)?;
        let mut above = Vec::new();
        for Step { name, after, .. } in table.all() {
            if above.contains(&name) || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-') {
                return Err(format!("give {name:?} a name of its own, from letters, digits and `-`").into());
            }
            if let Some(after) = after.as_ref().filter(|after| !above.contains(after)) {
                return Err(format!("{name} runs after {after:?}, so that step must stand above it").into());
            }
            above.push(name);
        }
        Ok(table)
    }

    pub fn all(&self) -> impl Iterator<Item = &Step> {
        self.gate.iter().chain(&self.deep).chain(&self.platforms).chain(&self.evidence)
    }

    pub fn group(&self, group: Group) -> &[Step] {
        match group {
            Group::Gate => &self.gate,
            Group::Deep => &self.deep,
            Group::Platforms => &self.platforms,
        }
    }

    pub fn named(&self, name: &str) -> Result<&Step> {
        let step = self.all().find(|step| step.name == name);
        Ok(step.ok_or_else(|| format!("no step is named {name:?}: `.ci/run --list` shows the names"))?)
    }

    /// Returns each step once, behind the steps that it needs.
    pub fn with_needs<'a>(&'a self, chosen: &[&'a Step]) -> Vec<&'a Step> {
        let mut steps: Vec<&Step> = Vec::new();
        for &step in chosen {
            let end = steps.len();
            for needed in std::iter::successors(Some(step), |step| self.named(step.after.as_ref()?).ok()) {
                if steps.iter().all(|known| known.name != needed.name) {
                    steps.insert(end, needed);
                }
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(second: &str) -> Result<Table> {
        Table::parse(&format!("gate = [{{ name = 'a', run = '' }}]\ndeep = [{{ {second}, run = '' }}]\nevidence = []"))
    }

    #[test]
    fn a_step_brings_what_it_needs() {
        let table = table("name = 'b', after = 'a'").unwrap();
        let steps = table.with_needs(&[table.named("b").unwrap(); 2]);
        assert!(steps.iter().map(|step| &step.name).eq(["a", "b"]));
    }

    #[test]
    fn a_table_that_could_hang_or_lose_a_result_is_refused() {
        for second in ["name = 'a'", "name = 'b/c'", "name = 'b', after = 'b'", "name = 'b', afer = 'a'"] {
            assert!(table(second).is_err(), "{second}");
        }
    }

    #[test]
    fn each_platform_has_a_nightly_job_and_a_row_of_the_evidence() {
        let names: Vec<String> = Table::read().unwrap().platforms.into_iter().map(|step| step.name).collect();
        assert!(include_str!("../../../.github/workflows/ci.yml").contains(&format!("step: [{}]", names.join(", "))));
        let evidence = std::fs::read_to_string(Path::new(ROOT).join(crate::evidence::PAGE)).unwrap();
        names.iter().for_each(|name| assert!(evidence.contains(&format!("| `{name}` |")), "{name}"));
    }
}
