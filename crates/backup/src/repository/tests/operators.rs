//! Months in which operators ask for backups, change settings, restore, and start trials with copied settings.
//!
//! The model notes each promise of the book when it is made, and checks all of them after each step.

use rand::RngExt as _;
use tokio::time::sleep;

use super::world::{DAY, FOUNDED, HOUR, PAUSE, RESTORED, World, newest};
use crate::repository::{Keep, LogTail, Series};

const WEEK: u64 = 7 * DAY;
const STEP: u64 = 8 * HOUR;

struct Model {
    world: World,
    tail: LogTail,
    /// The names and times of the scheduled backups since the last change or restore.
    scheduled: Vec<(String, u64)>,
    /// Other backups that must stay, and until when.
    promised: Vec<(String, u64)>,
    /// A time, its history and entry, and until when it must be reached.
    moments: Vec<(u64, (u128, u64), u64)>,
    reach_of_base: u64,
}

impl Model {
    async fn new(seed: u64) -> Model {
        let world = World { keep: Keep::DEFAULT, reach: 3 * DAY, ..World::new(seed, 0) };
        let tail = world.tail().await.unwrap();
        let (scheduled, promised, moments) = Default::default();
        let mut model = Model { world, tail, scheduled, promised, moments, reach_of_base: 0 };
        model.back_up(true).await;
        model.make_base().await;
        model
    }

    fn draw(&self, end: u64) -> u64 {
        self.world.objects().rng.random_range(0..end)
    }

    async fn names(&self) -> Vec<String> {
        self.world.repository(false).names(Series::Backups).await.unwrap().iter().map(|it| it.to_string()).collect()
    }

    async fn back_up(&mut self, is_scheduled: bool) {
        self.world.is_scheduled = is_scheduled;
        self.world.back_up(["ab", "ac", "d"][self.draw(3) as usize]).await.unwrap();
        let (name, now) = (self.world.last().name, self.world.time);
        if is_scheduled { self.scheduled.push((name, now)) } else { self.promised.push((name, now + WEEK)) }
    }

    async fn make_base(&mut self) {
        self.world.attempt(Series::Bases, Some("ab")).await.unwrap();
        self.reach_of_base = self.world.reach;
    }

    /// All that was promised before a change stays for a week.
    fn note_change(&mut self) {
        let until = self.world.time + WEEK;
        self.promised.extend(self.scheduled_promises().into_iter().map(|name| (name, until)));
        self.scheduled.clear();
    }

    async fn step(&mut self) {
        self.world.commit_at(self.world.time + STEP);
        self.world.ship(&mut self.tail, 1).await.unwrap();
        let World { time, uuid, .. } = self.world;
        self.moments.push((time, (uuid, self.tail.last), time + self.reach_of_base));
        self.back_up(true).await;
        if time % DAY < STEP {
            self.make_base().await;
        }
    }

    async fn meddle(&mut self) {
        match self.draw(40) {
            0 | 1 => {
                for _ in 0..8 {
                    self.back_up(false).await;
                }
            }
            2 => {
                self.note_change();
                let rules = [newest(1), newest(9), Keep::DEFAULT].into_iter().filter(|it| *it != self.world.keep);
                self.world.keep = rules.collect::<Vec<_>>()[self.draw(2) as usize];
                self.back_up(true).await;
            }
            3 => {
                self.world.schedule = if self.world.schedule.is_empty() { "* * * * *" } else { "" };
                self.note_change();
                for _ in 0..10 {
                    self.back_up(true).await;
                }
            }
            4 => self.world.reach = [HOUR, 5 * DAY][self.draw(2) as usize],
            5 => self.restore().await,
            6 | 7 => self.try_beside([1, RESTORED - FOUNDED][self.draw(2) as usize]).await,
            8 => {
                let wrong = World { time: self.world.time + 4_000 * DAY, is_scheduled: false, ..self.world.clone() };
                wrong.back_up_all("e").await;
                self.world.recorded = wrong.recorded;
            }
            _ => {}
        }
    }

    async fn restore(&mut self) {
        self.promised.push((self.world.last().name, u64::MAX));
        let former = self.world.clone();
        self.world.uuid += RESTORED - FOUNDED;
        self.world.log.truncate(self.draw(self.tail.last) as usize);
        self.world.commit_at(self.world.time + 1);
        self.note_change();
        self.back_up(false).await;
        self.make_base().await;
        self.tail = self.world.tail().await.unwrap();
        former.back_up("x").await.unwrap_err();
    }

    async fn try_beside(&self, distance: u128) {
        let content = || self.world.objects().by_path.keys().cloned().collect::<Vec<_>>();
        let before = content();
        let trial = World { uuid: self.world.uuid + distance, keep: newest(1), reach: HOUR, ..self.world.clone() };
        let (tried, _) = tokio::join!(trial.back_up("x"), async { (sleep(PAUSE).await, self.world.beat().await) });
        assert!(
            tried.is_err() && trial.clean_up().await.is_err() && trial.attempt(Series::Bases, Some("x")).await.is_err()
        );
        assert_eq!(content(), before);
    }

    /// The newest ones, and the first one of each day and week that began under these settings.
    fn scheduled_promises(&self) -> Vec<String> {
        let Keep { newest, ages } = self.world.keep;
        let firsts = ages.into_iter().flatten().zip([HOUR, DAY, WEEK]).flat_map(|(count, period)| {
            let periods = self.scheduled.chunk_by(move |a, b| a.1 / period == b.1 / period).skip(1);
            periods.map(|all| &all[0]).filter(move |first| self.world.time - first.1 <= u64::from(count) * period)
        });
        self.scheduled.iter().rev().take(newest).chain(firsts).map(|(name, _)| name.clone()).collect()
    }

    async fn check(&mut self, seed: u64) {
        let (names, now) = (self.names().await, self.world.time);
        self.promised.retain(|(_, until)| now < *until);
        for name in self.scheduled_promises().iter().chain(self.promised.iter().map(|(name, _)| name)) {
            assert!(names.contains(name), "seed {seed}: {name} is gone, beside {names:#?}");
        }
        self.moments.retain(|(.., until)| now < *until);
        let (time, expected, _) = self.moments[self.draw(2) as usize * self.draw(self.moments.len() as u64) as usize];
        assert_eq!(self.world.reach(Some(time)).await, Ok(expected), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_within_the_promised_age_is_lost() {
    for seed in 0..12 {
        let mut model = Model::new(seed).await;
        for _ in 0..6 * WEEK / STEP {
            model.step().await;
            model.meddle().await;
            model.check(seed).await;
        }
        assert!(!model.world.states().await.contains(['!', '-']), "seed {seed}");
        assert_eq!(model.world.repository(false).stored_log(true).await.unwrap().flaws, [], "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_change_of_the_rule_has_its_week_too() {
    let mut model = Model::new(0).await;
    for (count, days) in [(90, 2), (91, 9), (1, 6)] {
        model.world.keep = newest(count);
        for _ in 0..days * DAY / STEP {
            model.step().await;
        }
    }
    assert_eq!(model.names().await.len() as u64, 1 + 11 * DAY / STEP + 1);
}

#[tokio::test(start_paused = true)]
async fn the_place_stops_growing() {
    let mut model = Model::new(0).await;
    model.step().await;
    model.restore().await;
    let mut counts = Vec::new();
    for _ in 0..8 * WEEK / STEP {
        model.step().await;
        counts.push(model.world.objects().by_path.keys().filter(|path| !path.contains("chunks")).count());
    }
    let weeks: Vec<_> = counts.chunks((WEEK / STEP) as usize).collect();
    assert_eq!(weeks[6], weeks[7]);
    assert_eq!(model.world.repository(false).parts(FOUNDED, 0).await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn hours_with_a_wrong_date_make_retention_keep_neither_less_nor_more() {
    let mut kept = Vec::new();
    for error in [0, 400 * DAY as i64, -400 * DAY as i64] {
        let mut model = Model::new(0).await;
        for step in 0..7 * WEEK / STEP {
            model.step().await;
            let right = model.world.time;
            for hour in (1..6).take_while(|_| step == 20) {
                model.world.commit_at((right + hour * HOUR).saturating_add_signed(error));
                model.world.ship(&mut model.tail, 1).await.unwrap();
                model.world.back_up("e").await.unwrap();
                model.make_base().await;
            }
            model.world.time = right;
            // Those five count among the newest seven.
            model.world.keep.newest = 1;
            model.check(step).await;
            model.world.keep = Keep::DEFAULT;
        }
        kept.push(Vec::from_iter(
            model.world.objects().by_path.keys().filter(|path| !path.contains("chunks")).cloned(),
        ));
    }
    assert!(kept.iter().all(|paths| paths.len() == kept[0].len()), "{kept:#?}");
}
