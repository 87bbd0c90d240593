//! Seeded histories with bad days: rollbacks of all disks, restores, wrong dates and gaps, beside retention.
//!
//! The model knows the true time of each state. For each moment, a route must lead to that state, or be refused.

use std::collections::BTreeSet;

use futures_util::TryStreamExt as _;
use rand::RngExt as _;

use super::world::{DAY, FOUNDED, HOUR, RESTORED, World};
use crate::error::{BackupError, Result};
use crate::repository::{Date, LogTail, Series, Until};

/// The hash of the log stands for the state. A backup holds its last four digits, because each digit is a chunk.
type State = u64;
const STATES: u64 = 10_000;

struct Commit {
    time: u64,
    date: u64,
    index: u64,
    state: State,
}

struct Model {
    seed: u64,
    world: World,
    now: u64,
    clock_error: i64,
    /// `None` while the target has entries that the cluster lacks.
    tail: Option<LogTail>,
    /// The disks at an earlier time.
    image: World,
    commits: Vec<Commit>,
    /// The state of the last backup, base or part.
    saved: State,
}

#[derive(Debug, Default)]
struct Counts {
    exact: usize,
    ambiguous: usize,
    latest: usize,
}

impl Model {
    async fn new(seed: u64) -> Model {
        let world = World { reach: [HOUR / 4, DAY][seed as usize % 2], ..World::new(seed, 3) };
        let (now, image) = (world.time, world.clone());
        let mut model = Model { seed, world, now, clock_error: 0, tail: None, image, commits: Vec::new(), saved: 0 };
        model.found().await;
        model
    }

    fn draw(&self, end: u64) -> u64 {
        self.world.objects().rng.random_range(0..end)
    }

    fn state(&self) -> State {
        self.world.log.last().unwrap().chain_end() % STATES
    }

    fn commit(&mut self) {
        self.now += 2 + self.draw(2) * self.draw(50);
        self.world.commit_at(self.now.saturating_add_signed(self.clock_error));
        let (date, index) = (self.world.time, self.world.log.len() as u64);
        self.commits.push(Commit { time: self.now, date, index, state: self.state() });
    }

    async fn save(&mut self, series: Series) {
        self.commit();
        self.world.claim().await.unwrap();
        self.world.attempt(series, Some(&self.state().to_string())).await.unwrap();
        self.saved = self.state();
    }

    async fn found(&mut self) {
        self.save(Series::Backups).await;
        self.save(Series::Bases).await;
        self.tail = Some(self.world.tail().await.unwrap());
        self.image = self.world.clone();
    }

    async fn ship(&mut self) {
        let count = 1 + self.draw(4) as usize;
        let Some(mut tail) = self.tail.take().filter(|tail| tail.last < self.world.log.len() as u64) else { return };
        if self.world.ship(&mut tail, count).await.is_ok() {
            (self.tail, self.saved) = (Some(tail), self.state());
        }
    }

    async fn step(&mut self) {
        match self.draw(30) {
            0 | 1 => self.save(Series::Backups).await,
            2..=4 => self.save(Series::Bases).await,
            5 => self.image = self.world.clone(),
            6 => {
                self.world = self.image.clone();
                self.tail = Some(self.world.tail().await.unwrap());
                self.save([Series::Backups, Series::Bases][self.draw(2) as usize]).await;
            }
            7 => {
                self.world.uuid += RESTORED - FOUNDED;
                self.world.log.truncate(self.draw(self.world.log.len() as u64) as usize);
                self.found().await;
            }
            8 | 9 if self.clock_error == 0 => {
                let error = [400, 2 * HOUR, 400 * DAY][self.draw(3) as usize] as i64;
                self.clock_error = if self.draw(2) == 0 { error } else { -error };
            }
            8..=15 => self.clock_error = 0,
            16 => {
                (0..3).for_each(|_| self.commit());
                self.tail.iter_mut().for_each(|tail| tail.skip_to(self.world.log.len() as u64));
                self.save(Series::Bases).await;
            }
            17 => self.now += HOUR / 6,
            _ => {}
        }
        (0..=self.draw(3)).for_each(|_| self.commit());
        self.ship().await;
    }

    /// Follows the route as a restore does. Returns the last entry, and the state.
    async fn restore(&self, name: Option<&str>, until: Option<Until>) -> Result<(u64, State)> {
        let repository = self.world.repository(false);
        let plan = repository.plan(name, until).await?;
        let backup = repository.download(&plan.manifest).try_concat().await?;
        let mut state: State = String::from_utf8(backup).unwrap().parse().unwrap();
        let reached = repository.download_log(&plan, async |runs, _| {
            for run in runs {
                assert_eq!(run.header().chain % STATES, state, "seed {}: the route mixes histories", self.seed);
                state = run.chain_end() % STATES;
            }
            Ok(())
        });
        Ok((reached.await?.index, state))
    }

    /// Each choice of a refusal must lead to a state that has existed.
    async fn check_refusal(&self, error: BackupError, counts: &mut Counts) {
        let BackupError::Refused(text) = error else { panic!("seed {}: {error}", self.seed) };
        counts.ambiguous += usize::from(text.contains("ambiguous"));
        for choice in text.split('`').filter_map(|it| it.strip_prefix("--name ")?.split_once(" --entry ")) {
            let entry = choice.1.parse().unwrap();
            let (index, state) = self.restore(Some(choice.0), Some(Until::Entry(entry))).await.unwrap();
            assert!(index == entry && self.commits.iter().any(|it| (it.index, it.state) == (index, state)), "{text}");
        }
    }

    async fn check_latest(&self, counts: &mut Counts) {
        match self.restore(None, None).await {
            Ok((_, state)) => {
                assert_eq!(state, self.saved, "seed {}: the latest moment", self.seed);
                counts.latest += 1;
            }
            Err(error) => {
                let flaws = self.world.repository(false).stored_log(false).await.unwrap().flaws;
                assert!(!flaws.is_empty(), "seed {}: the list hides that {error}", self.seed);
                self.check_refusal(error, counts).await;
            }
        }
    }

    async fn check_moments(&self, counts: &mut Counts) {
        let log = self.world.repository(false).stored_log(true).await.unwrap();
        let spans: Vec<_> = log.spans.iter().map(|span| Date::from(span.from)..=Date::from(span.to)).collect();
        let times = self.commits.iter().step_by(4).map(|commit| Date::of_seconds(commit.time + self.draw(2)));
        for at in BTreeSet::from_iter(times.chain(spans.iter().flat_map(|span| [*span.start(), *span.end()]))) {
            match self.restore(None, Some(Until::Date(at))).await {
                Ok((_, state)) if Some(state) == self.true_commit(at).map(|it| it.state) => counts.exact += 1,
                Ok((_, state)) => {
                    assert!(self.only_a_wrong_clock_tells(at, state), "seed {}: the moment {at}", self.seed)
                }
                Err(error) => {
                    assert!(!spans.iter().any(|span| span.contains(&at)), "seed {}: listed, but {error}", self.seed);
                    self.check_refusal(error, counts).await;
                }
            }
        }
    }

    fn true_commit(&self, at: Date) -> Option<&Commit> {
        self.commits.iter().rfind(|commit| commit.time <= at.seconds())
    }

    /// No route can do better than a wrong clock if the log has no right dates around the moment.
    fn only_a_wrong_clock_tells(&self, at: Date, state: State) -> bool {
        let at = at.seconds();
        let is_right = |commit: &Commit| commit.date == commit.time;
        let is_logged = |commit: &Commit| {
            let has = |path: &String| {
                let numbers: Vec<u64> =
                    path.rsplit('/').next().unwrap().split('-').map(|it| it.parse().unwrap()).collect();
                (numbers[1]..=numbers[0]).contains(&commit.index)
                    && (numbers[2]..=numbers[3]).contains(&(commit.date * 1_000_000))
            };
            self.world.objects().by_path.keys().filter(|path| path.starts_with("log/")).any(has)
        };
        let is_evident = self.commits.windows(2).any(|pair| {
            let is_steady = pair[0].index + 1 == pair[1].index && pair[1].time - pair[0].time < 60;
            (pair[0].time..pair[1].time).contains(&at)
                && is_steady
                && pair.iter().all(|it| is_right(it) && is_logged(it))
        });
        let was_shown = self.commits.windows(2).any(|pair| {
            pair[0].state == state
                && !pair.iter().all(is_right)
                && (pair[0].date == at || (pair[0].date..pair[1].date).contains(&at))
        });
        was_shown && !is_evident
    }
}

#[tokio::test(start_paused = true)]
async fn each_route_leads_to_the_state_of_its_moment_or_is_refused() {
    let seeds = std::env::var("HISTORIES").map_or(32, |count| count.parse().unwrap());
    let mut counts = Counts::default();
    for seed in 0..seeds {
        let mut model = Model::new(seed).await;
        for _ in 0..25 {
            model.step().await;
            model.check_latest(&mut counts).await;
        }
        model.clock_error = 0;
        model.commit();
        model.ship().await;
        model.check_moments(&mut counts).await;
    }
    let seeds = seeds as usize;
    assert!(counts.exact > 8 * seeds && counts.latest > 22 * seeds && counts.ambiguous > seeds / 2, "{counts:?}");
}
