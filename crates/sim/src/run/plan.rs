//! The plan of a run: everything that a seed decides before the first event. A failing plan is made smaller, and its
//! text is kept in `regressions/` as a permanent test. The text lists only the differences from the calm world
//! ([`Parameters::CALM`]), which has no faults. So it stays short, and stays valid when new kinds of faults are added.

use serde::Deserialize;
use slimcluster_core::base::random::Random;
use toml::{Table, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::parameters::{Parameters, Profile, draw_class, draw_odds, log_uniform};
use crate::faults::one_fault::{FaultClass, OneFault};

/// The version of the text form. Raise it when an old text would get another meaning.
const FORMAT: i64 = 1;
/// In worlds that test how a cluster forms, faults are ten times as frequent during the first 12 s.
const FORMATION: u64 = 12_000_000;
/// TOML has only signed integers, so larger seeds could not be saved.
const SEED_MAX: u64 = i64::MAX as u64;

/// The world of a run, and its faults.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The seed of all random choices during the run.
    pub seed: u64,
    /// The parameters of the world.
    pub swarm: Parameters,
    /// The faults, in order of time.
    pub strikes: Vec<OneFault>,
}

/// The reason why a text is not a plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The text is not TOML, or a field is unknown or has a wrong value.
    #[error("not a plan: {0}")]
    Text(String),
    /// The text was written for another version of the simulator.
    #[error("a plan of format {0}, and this build reads format {FORMAT}: draw the seed again and keep the new text")]
    Format(i64),
    /// The text describes an impossible world.
    #[error("a world that cannot be: {0}")]
    World(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Text {
    seed: u64,
    #[serde(default)]
    world: Table,
    #[serde(default)]
    strikes: Vec<OneFault>,
}

impl Plan {
    /// Draws the plan of a seed. A given `profile` (a family of worlds) replaces the one that the seed would draw.
    ///
    /// The page store goes to a quarter of the worlds under load that have no other machine on disk. With a given
    /// profile, only [`Profile::Pages`] has it.
    pub fn draw(seed: u64, profile: Option<Profile>) -> Self {
        let mut rng = stream(seed, Concern::Parameters, 0);
        let drawn = Profile::draw(&mut rng);
        let given = profile;
        let has_load = !matches!(drawn, Profile::Gossip | Profile::Mishaps | Profile::Platform | Profile::Slow);
        let profile = match given {
            Some(Profile::Pages) if !has_load => Profile::General,
            Some(Profile::Pages) | None => drawn,
            Some(other) => other,
        };
        let mut parameters =
            Parameters::draw(&mut rng, profile).with_disk_machine(&mut stream(seed, Concern::OnDisk, 0));
        let mut of_pages = stream(seed, Concern::Pages, 0);
        let draws_pages = of_pages.chance(1, 4) && has_load && !parameters.has_disk_machine;
        if given.map_or(draws_pages, |given| given == Profile::Pages) {
            parameters = parameters.with_pages(&mut of_pages);
        }
        let odds = draw_odds(&mut rng);
        let mut faults = Vec::new();
        for (number, (class, _, low, high)) in FaultClass::ALL.iter().enumerate() {
            let mut rng = stream(seed, Concern::Faults, number as u64);
            if !draw_class(&mut rng, *class, profile, odds) || !parameters.allows(*class) {
                continue;
            }
            let mean = 1_000 * log_uniform(&mut rng, *low, *high);
            let pause = |at: u64, rng: &mut Random| {
                let hurry = match profile {
                    Profile::Formation if at < FORMATION => 10,
                    Profile::Churn if *class == FaultClass::ProcessCrash => 10,
                    _ => 1,
                };
                (mean / 4 + rng.below(mean * 3 / 2)) / hurry
            };
            let mut at = pause(0, &mut rng);
            while at < parameters.faults_for {
                // 32 bits are enough, and make the text of the plan shorter.
                faults.push(OneFault { at, class: *class, rng_seed: rng.next() >> 32 });
                at += pause(at, &mut rng);
            }
        }
        faults.sort_by_key(|fault| fault.at);
        Plan { seed, swarm: parameters, strikes: faults }
    }

    /// Returns the plan as text, with `comment` above it.
    pub fn to_text(&self, comment: &str) -> String {
        let mut world = table(&self.swarm);
        subtract(&mut world, &table(&Parameters::CALM));
        let mut lines: String = comment.lines().map(|line| format!("# {line}").trim_end().to_owned() + "\n").collect();
        lines += &format!("format = {FORMAT}\nseed = {}\nstrikes = [", self.seed);
        for fault in &self.strikes {
            lines += &format!("\n    \"{fault}\",");
        }
        lines += if self.strikes.is_empty() { "]\n\n" } else { "\n]\n\n" };
        // This cannot fail, because TOML can express everything that a world consists of.
        lines += &toml::to_string(&Table::from_iter([("world".to_owned(), Value::Table(world))])).unwrap_or_default();
        lines
    }

    /// Reads and checks a plan.
    pub fn from_text(text: &str) -> Result<Self, PlanError> {
        let wrong = |error: toml::de::Error| PlanError::Text(error.to_string().trim_end().to_owned());
        let mut table: Table = text.parse().map_err(wrong)?;
        match table.remove("format") {
            Some(Value::Integer(FORMAT)) => {}
            Some(Value::Integer(format)) => return Err(PlanError::Format(format)),
            Some(other) => return Err(PlanError::Text(format!("`format` is {other}, which is no whole number"))),
            None => return Err(PlanError::Text("`format` is missing".to_owned())),
        }
        let text: Text = table.try_into().map_err(wrong)?;
        let mut plan = Plan { seed: text.seed, swarm: text.world.try_into().map_err(wrong)?, strikes: text.strikes };
        plan.strikes.sort_by_key(|fault| fault.at);
        plan.check()?;
        Ok(plan)
    }

    /// Checks that the world is possible.
    pub fn check(&self) -> Result<(), PlanError> {
        if self.seed > SEED_MAX {
            return Err(PlanError::World(format!("seed {} is above {SEED_MAX}", self.seed)));
        }
        self.swarm.check().map_err(PlanError::World)
    }
}

fn table(parameters: &Parameters) -> Table {
    Table::try_from(parameters).unwrap_or_default()
}

/// Removes the keys from `table` that have the same value in `other`.
fn subtract(table: &mut Table, other: &Table) {
    for (key, theirs) in other {
        match (table.get_mut(key), theirs) {
            (Some(Value::Table(ours)), Value::Table(theirs)) => {
                subtract(ours, theirs);
                if ours.is_empty() {
                    table.remove(key);
                }
            }
            (Some(ours), theirs) if ours == theirs => {
                table.remove(key);
            }
            _ => {}
        }
    }
}

/// The purpose of a random generator. A number distinguishes several generators of one purpose, such as one per node.
#[derive(Clone, Copy, Debug)]
pub enum Concern {
    Parameters = 1,
    /// The times of the faults.
    Faults,
    Network,
    Disk,
    /// The durations of work, such as a disk write.
    Timing,
    Client,
    /// One process and the pause after it.
    Start,
    Clock,
    /// Which nodes are the healthy majority, and how the others break.
    Majority,
    /// Ids and nonces in a world of SWIM alone.
    Member,
    /// A disturbance in a world of SWIM alone, or the choices of a script.
    Act,
    /// Number 0: the traffic that the attacker records. Others: one kind of attack each, while a majority must work.
    Attacker,
    /// The kind and the size of a second cluster.
    Strangers,
    /// Number 0: the parameters of a machine on disk. Others: its processes.
    OnDisk,
    /// The parameters of a page store.
    Pages,
}

/// Returns the random generator of one purpose. The generators are independent, so a plan that is made smaller keeps
/// the random choices of everything that is left.
pub fn stream(seed: u64, concern: Concern, number: u64) -> Random {
    let mut name = [0; 24];
    for (part, word) in name.as_chunks_mut().0.iter_mut().zip([seed, concern as u64, number]) {
        *part = word.to_le_bytes();
    }
    Random::new(xxh3_64(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_differ_by_each_part_of_their_name() {
        let first = |seed, concern, number| stream(seed, concern, number).next();
        let one = first(1, Concern::Client, 1);
        assert_eq!(one, first(1, Concern::Client, 1));
        for other in [first(2, Concern::Client, 1), first(1, Concern::Disk, 1), first(1, Concern::Client, 2)] {
            assert_ne!(one, other);
        }
    }

    #[test]
    fn every_plan_reads_back_from_its_text() {
        for seed in 0..200 {
            let plan = Plan::draw(seed, None);
            assert_eq!(Plan::from_text(&plan.to_text("seed\nof a test")), Ok(plan));
        }
    }

    #[test]
    fn the_calm_world_is_a_short_text() {
        let plan = Plan { seed: 7, swarm: Parameters::CALM, strikes: Vec::new() };
        assert_eq!(plan.to_text("calm"), "# calm\nformat = 1\nseed = 7\nstrikes = []\n\n[world]\n");
    }

    #[test]
    fn invalid_plans_are_rejected() {
        let cases = [
            ("seed = 1", "`format` is missing"),
            ("format = 0\nseed = 1", "a plan of format 0"),
            ("format = \"1\"\nseed = 1", "`format` is \"1\", which is no whole number"),
            ("format = 1", "seed"),
            ("format = 1\nseed = 1\nbogus = 2", "bogus"),
            ("format = 1\nseed = 1\n[world]\nbogus = 2", "bogus"),
            ("format = 1\nseed = 1\n[world]\nnodes = 0", "0 nodes"),
            ("format = 1\nseed = 1\nstrikes = [\"1.000000 thunder 1\"]", "thunder"),
            ("seeds 12 to 20", "not a plan"),
        ];
        for (text, said) in cases {
            let error = Plan::from_text(text).unwrap_err().to_string();
            assert!(error.contains(said), "{text:?}: {error}");
        }
    }
}
