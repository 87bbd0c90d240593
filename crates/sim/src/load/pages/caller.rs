//! One connection with a cache of pages, as SQLite has it. It compares everything that it reads with the model.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes_if};
use slimcluster_core::health::SqlWrites;
use slimcluster_pages::{Connection, Host as _, Intent, Kind, LockTimes, Mark, PageError};

use super::application::Application;
use super::model::{Content, Header, Page};
use crate::checkers::Violation;
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::run::parameters::log_uniform;

/// The writers look at their deadlines every 25 ms.
const HOLD_PRECISION: Duration = Duration::from_millis(25);
const INTENTS: [Intent; 9] = [
    Intent::Read,
    Intent::Read,
    Intent::MayWrite,
    Intent::WriteSettled,
    Intent::WriteCaughtUp,
    Intent::WriteCaughtUp,
    Intent::Write,
    Intent::Write,
    Intent::Write,
];

pub(super) struct Caller {
    application: Rc<Application>,
    number: usize,
    rng: Random,
    connection: Connection,
    hold_max: Duration,
    cache: BTreeMap<usize, Page>,
    /// The version of the cache.
    header: Header,
    /// The file as the transaction must see it.
    expected: Content,
    /// The oldest commit that is recent enough for the transaction.
    floor: usize,
}

/// The early end of a transaction.
pub(super) enum Abort {
    Failed(PageError),
    Wrong(Violation),
}

impl From<PageError> for Abort {
    fn from(error: PageError) -> Self {
        Abort::Failed(error)
    }
}

impl From<Violation> for Abort {
    fn from(violation: Violation) -> Self {
        Abort::Wrong(violation)
    }
}

impl Caller {
    pub fn new(application: Rc<Application>, number: usize, mut rng: Random) -> Self {
        let connection = Connection::new(Arc::clone(&application.pages));
        let hold_max = Duration::from_micros(log_uniform(&mut rng, 50 * MILLISECOND, SECOND));
        Caller {
            application,
            number,
            rng,
            connection,
            hold_max,
            cache: Default::default(),
            header: Default::default(),
            expected: Default::default(),
            floor: 0,
        }
    }

    /// Ends only if a check fails.
    pub async fn run(mut self) -> Violation {
        let application = Rc::clone(&self.application);
        let is_first = self.number == 0;
        let owed = || application.owed().filter(|_| is_first);
        loop {
            application.sleep(1 + self.rng.below(3 * MILLISECOND)).await;
            if self.rng.chance(2, 3) && !self.is_ahead() {
                let pause = application.beat * (1 + self.rng.below(2)) - application.now.get() % application.beat;
                application.sleep_unless(pause + self.rng.below(3 * MILLISECOND), || owed().is_some()).await;
            }
            application.sleep_unless(u64::MAX, || application.has_load.get() || owed().is_some()).await;
            application.open_transactions.update(|count| count + 1);
            let result = match owed() {
                Some(0) => self.write_header_only().await,
                Some(_) => self.begin(Intent::Read, true).await,
                None if self.is_ahead() => self.meet_successor().await,
                None => self.transact().await,
            };
            if let Err(Abort::Wrong(Violation { property, detail })) = result {
                return Violation::of(property, format!("connection {}: {detail}", self.number));
            }
            self.connection.end().await;
            application.open_transactions.update(|count| count - 1);
            if result.is_err() && !self.is_ahead() {
                application.sleep(self.rng.below(100 * MILLISECOND)).await;
            }
        }
    }

    async fn write_header_only(&mut self) -> Result<(), Abort> {
        self.begin(Intent::Write, true).await?;
        self.reserve().await?;
        self.commit(Kind::Ordinary).await
    }

    /// Whether the cache has a version whose change counter no commit has reached.
    fn is_ahead(&self) -> bool {
        !self.cache.is_empty() && self.header.counter > self.application.model.borrow().last().counter
    }

    /// Reads just when another commit has taken the place of a lost one. Chance alone hardly ever does that.
    async fn meet_successor(&mut self) -> Result<(), Abort> {
        self.application.sleep_unless(SECOND, || !self.is_ahead()).await;
        self.begin(Intent::Read, true).await?;
        self.read_some()
    }

    async fn transact(&mut self) -> Result<(), Abort> {
        let intent = INTENTS[self.below(INTENTS.len())];
        let is_linearizable = self.rng.chance(3, 4);
        let lost_before = self.application.pages.lost_reads();
        self.begin(intent, is_linearizable).await?;
        self.read_some()?;
        let is_reader = intent == Intent::Read;
        self.linger(if is_reader { 6 } else { 100 }).await?;
        if matches!(intent, Intent::Write | Intent::WriteCaughtUp) && self.rng.chance(1, 4) {
            self.prove_reads().await?;
        }
        if self.rng.chance(1, if is_reader || intent == Intent::MayWrite { 2 } else { 6 }) {
            return self.answer_without_commit(lost_before).await;
        }
        self.write().await?;
        self.connection.shorten_hold();
        // A statement may still read after the commit, and another one may write meanwhile.
        if self.rng.chance(1, 4) {
            self.linger(8).await?;
            if self.rng.chance(1, 3) {
                self.write().await?;
            }
        }
        Ok(())
    }

    /// A writer shows its program rows before its commit, as `RETURNING` may.
    async fn prove_reads(&mut self) -> Result<(), Abort> {
        let catch_up = self.application.catch_up(self.number);
        self.application.settle(self.connection.prove_reads(catch_up)).await?;
        Ok(self.application.model.borrow_mut().on_read(self.header, Some(self.floor))?)
    }

    /// A writer shows its program the rows that it has read, as a duplicate key does. Readers must then find them.
    async fn show_rows(&mut self) -> Result<(), Abort> {
        self.application.settle(self.connection.settle_reads()).await?;
        Ok(self.application.model.borrow().on_shown_rows(&self.cache)?)
    }

    /// The program acts on its reads: after a rollback, or while the transaction is still open.
    async fn answer_without_commit(&mut self, lost_before: u64) -> Result<(), Abort> {
        let is_confirmed = match self.rng.chance(1, 2) {
            true => self.connection.roll_back().await,
            false => self.application.pages.confirm_reads(lost_before).await,
        };
        if is_confirmed {
            self.application.model.borrow_mut().on_read(self.header, None)?;
        }
        Ok(())
    }

    async fn begin(&mut self, intent: Intent, is_linearizable: bool) -> Result<(), Abort> {
        let times = self.times();
        let application = &self.application;
        let number = self.number;
        let began = application.now.get();
        let floor = application.model.borrow().floor;
        let catch_up = async { if is_linearizable { application.catch_up(number).await } else { Ok(()) } };
        if intent == Intent::Write {
            application.waiters.borrow_mut().insert(number, times.since);
        }
        let begun = self.connection.begin(intent, times, catch_up).await;
        application.waiters.borrow_mut().remove(&number);
        // Any wait for the lock would have put this node into the queue for the token, before the quick ones.
        let must_refuse = matches!(application.writes.get(), (SqlWrites::Essential, since) if since < began);
        if must_refuse && intent == Intent::Write && (begun.is_ok() || application.now.get() > began) {
            return Err(Violation::of("a slow writer is refused at once", format!("it gets {begun:?}")).into());
        }
        if intent == Intent::Read && !is_linearizable && application.now.get() > began {
            return Err(Violation::of("a reader waits for no commit", format!("it gets {begun:?}")).into());
        }
        sometimes_if(
            intent == Intent::Read && application.pages.figures().pending_commits > 0,
            Situation::ReadBesidePending,
        );
        if !begun? {
            self.cache.clear();
        }
        let header = read_header(&self.connection)?;
        sometimes_if(header.counter == self.header.counter && header != self.header, Situation::CounterRepeated);
        if std::mem::replace(&mut self.header, header).counter != header.counter {
            self.cache.clear();
        }
        let mut model = application.model.borrow_mut();
        self.expected = model.content(header)?;
        self.floor = floor;
        if matches!(intent, Intent::Write | Intent::WriteCaughtUp) {
            return Ok(model.on_built_upon(header)?);
        }
        application.served[1].update(|last| last.max(is_linearizable.then_some(began)));
        Ok(model.on_read(header, is_linearizable.then_some(floor))?)
    }

    async fn reserve(&mut self) -> Result<(), Abort> {
        let times = self.times();
        let reserved = self.connection.reserve(times).await;
        self.read_some()?;
        Ok(reserved?)
    }

    async fn write(&mut self) -> Result<(), Abort> {
        self.reserve().await?;
        if self.rng.chance(1, 6) {
            self.show_rows().await?;
        }
        let reserved = self.application.host.now();
        let before = self.expected.clone();
        let is_empty = self.rng.chance(1, 8);
        let changed = if is_empty { Ok(()) } else { self.change() };
        let changed = if changed.is_ok() { self.linger(60).await } else { changed };
        // SQLite restores its cache in a rollback. This cache is emptied instead.
        self.cache.clear();
        changed?;
        if self.rng.chance(1, 8) {
            if self.rng.chance(1, 2) {
                self.connection.roll_back().await;
            } else {
                self.connection.commit_nothing().await?;
                self.application.model.borrow_mut().on_read(self.header, Some(self.floor))?;
            }
            self.expected = before;
            return self.read_some();
        }
        if !self.application.waiters.borrow().is_empty() && self.rng.chance(1, 24) {
            self.application.sleep((self.hold_max + 2 * HOLD_PRECISION).as_micros() as u64).await;
        }
        let held_up = self.held_up_since(reserved);
        let kind = [Kind::Hidden, Kind::Import].get(self.below(16)).copied().unwrap_or(Kind::Ordinary);
        if is_empty { self.commit_nothing(kind).await } else { self.commit(kind).await }?;
        if held_up > self.hold_max + HOLD_PRECISION {
            let detail = format!("it has kept the lock for {held_up:?} while another one waited");
            return Err(Violation::of("a slow writer loses the lock", detail).into());
        }
        Ok(())
    }

    /// How long the holder of the lock has held up a caller that still waits.
    fn held_up_since(&self, reserved: Instant) -> Duration {
        let first = self.application.waiters.borrow().values().min().copied();
        first.map_or(Duration::ZERO, |since| self.application.host.now().since(since.max(reserved)))
    }

    fn change(&mut self) -> Result<(), Abort> {
        let pages_max = self.application.parameters.pages_max();
        match self.rng.below(32) {
            0 => (0..self.expected.len()).try_for_each(|number| self.change_page(number)),
            1 | 2 => [self.below(pages_max + 1), self.expected.len()].into_iter().take(1 + self.below(2)).try_for_each(
                |count| {
                    self.connection.resize((count * self.page_bytes()) as u64)?;
                    self.expected.resize(count, vec![0; self.page_bytes()].into());
                    self.cache.split_off(&count);
                    self.read_some()
                },
            ),
            3 | 4 => (0..2).try_for_each(|_| {
                let number = self.below(pages_max);
                self.change_page(number)
            }),
            _ => {
                let number = self.below(pages_max.min(self.expected.len() + 2));
                self.change_page(number)
            }
        }
    }

    fn change_page(&mut self, number: usize) -> Result<(), Abort> {
        let offset = self.below(self.page_bytes());
        let length = log_uniform(&mut self.rng, 1, 256) as usize;
        let bytes = vec![self.rng.next() as u8; length.min(self.page_bytes() - offset)];
        self.write_page(number, offset, &bytes)
    }

    /// Writes a whole page, with `bytes` at `offset`. A page beyond the end may leave a hole.
    fn write_page(&mut self, number: usize, offset: usize, bytes: &[u8]) -> Result<(), Abort> {
        if number >= self.expected.len() {
            self.expected.resize(number + 1, vec![0; self.page_bytes()].into());
        }
        let page = Rc::make_mut(&mut self.expected[number]);
        page[offset..][..bytes.len()].copy_from_slice(bytes);
        self.cache.remove(&number);
        Ok(self.connection.write((number * page.len()) as u64, page)?)
    }

    async fn commit(&mut self, kind: Kind) -> Result<(), Abort> {
        let model = Rc::clone(&self.application.model);
        let began = self.application.now.get();
        let header = model.borrow().header_after(self.header);
        let floor = model.borrow().floor;
        self.write_page(0, 0, header.to_bytes().as_flattened())?;
        model.borrow_mut().propose(self.header, self.expected.clone(), kind);
        self.header = header;
        self.cache.insert(0, Rc::clone(&self.expected[0]));
        if let Err(error) = self.commit_as(kind).await {
            model.borrow_mut().on_failed(header, error.clone())?;
            return Err(error.into());
        }
        model.borrow_mut().on_acknowledged(header, floor)?;
        self.application.served[0].update(|last| last.max(Some(began)));
        Ok(())
    }

    async fn commit_nothing(&mut self, kind: Kind) -> Result<(), Abort> {
        let floor = self.application.model.borrow().floor;
        self.commit_as(kind).await?;
        Ok(self.application.model.borrow_mut().on_acknowledged(self.header, floor)?)
    }

    /// A mark hides a commit, too. Its note may leave no room for the blocks.
    async fn commit_as(&mut self, kind: Kind) -> Result<(), PageError> {
        if kind != Kind::Hidden || self.rng.chance(1, 2) {
            return self.connection.commit_and(kind, self.rng.chance(1, 5)).await;
        }
        let mark = Mark { number: self.rng.next(), note_bytes: self.below(32 << 10), callers: self.below(3) };
        self.connection.mark(mark)?;
        self.connection.commit(Kind::Ordinary).await
    }

    /// Lets time pass, and reads again. The pause is long in one of `odds` cases.
    async fn linger(&mut self, odds: u64) -> Result<(), Abort> {
        if self.rng.chance(1, odds) {
            self.application.sleep(log_uniform(&mut self.rng, 100 * MILLISECOND, 3 * SECOND)).await;
            compare(&self.connection, &self.expected)?;
        } else if self.rng.chance(1, 2) {
            self.application.sleep(self.rng.below(2 * MILLISECOND)).await;
        }
        self.read_some()
    }

    /// Reads a random page, and looks at all cached ones.
    fn read_some(&mut self) -> Result<(), Abort> {
        let number = self.below(self.expected.len() + 1);
        let mut page = vec![1; self.page_bytes()];
        let start = (number * page.len()) as u64;
        let is_within = self.connection.read(start, &mut page)? == page.len();
        if is_within && !self.cache.contains_key(&number) {
            self.connection.note_rows(start..start + page.len() as u64);
            self.cache.insert(number, page.into());
        }
        let wrong = self.cache.iter().find(|(number, page)| self.expected.get(**number) != Some(page));
        match wrong.map(|(number, _)| *number).or((is_within != (number < self.expected.len())).then_some(number)) {
            Some(wrong) => Err(Violation::of("true pages", format!("page {wrong} at {:?}", self.header)).into()),
            None => Ok(()),
        }
    }

    fn times(&mut self) -> LockTimes {
        let since = self.application.host.now();
        let timeout = Duration::from_micros(log_uniform(&mut self.rng, 50 * MILLISECOND, 5 * SECOND));
        LockTimes { since, deadline: since + timeout, hold_max: self.hold_max, is_essential: false }
    }

    fn page_bytes(&self) -> usize {
        self.application.parameters.page_bytes
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }
}

pub(super) fn read_header(connection: &Connection) -> Result<Header, PageError> {
    let mut bytes = [[0; 4]; 2];
    connection.read(0, bytes.as_flattened_mut())?;
    Ok(Header::from_bytes(bytes))
}

/// Reads the whole file.
pub(super) fn compare(connection: &Connection, expected: &Content) -> Result<(), Abort> {
    let mut found = vec![0; connection.bytes() as usize];
    let expected = expected.concat();
    connection.read(0, &mut found)?;
    if found != expected {
        let equal = found.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
        let detail = format!("{} bytes instead of {}, equal up to {equal}", found.len(), expected.len());
        return Err(Violation::of("true pages", detail).into());
    }
    Ok(())
}
