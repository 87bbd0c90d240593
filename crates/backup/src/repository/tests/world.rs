//! A cluster with a simulated place, in virtual time. A seed decides which calls fail, and how long each one takes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;
use slimcluster::storage::{GroupId, Run, RunHeader, RunKind};
use slimcluster::{Index, Term, WallTime};
use tokio::time::sleep;

use crate::error::{BackupError, Result};
use crate::repository::*;
use crate::store::{NameRange, Object, TargetStore};

pub const HOUR: u64 = 3_600;
pub const DAY: u64 = 24 * HOUR;
pub const PAUSE: Duration = Duration::from_secs(15);
pub const FOUNDED: u128 = 1;
pub const RESTORED: u128 = FOUNDED + (1 << 64);

pub struct Objects {
    pub by_path: BTreeMap<String, (Vec<u8>, u32)>,
    pub rng: Xoshiro256PlusPlus,
    pub count_max: usize,
    pub garbles: Option<&'static str>,
    pub chunks_read: usize,
    pub parts_listed: usize,
    pub is_locked: bool,
}

struct Simulated {
    objects: Arc<Mutex<Objects>>,
    is_faulty: bool,
}

impl Simulated {
    /// A call may arrive minutes late, and may fail before or after its effect.
    fn call<'a, T>(&'a self, work: impl FnOnce(&mut Objects) -> Result<T> + 'a) -> LocalBoxFuture<'a, Result<T>> {
        let disturb = async || {
            let draw =
                if self.is_faulty { self.objects.lock().unwrap().rng.random_range(0..300) } else { return Ok(()) };
            sleep(Duration::from_millis(if draw < 8 { draw * 5_000 } else { draw / 4 })).await;
            if draw == 0 { Err(BackupError::Place("refused".to_owned())) } else { Ok(()) }
        };
        Box::pin(async move {
            disturb().await?;
            let result = work(&mut self.objects.lock().unwrap());
            disturb().await.and(result)
        })
    }
}

impl TargetStore for Simulated {
    fn put<'a>(&'a self, path: &'a str, mut bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>> {
        self.call(move |objects| {
            if objects.by_path.len() >= objects.count_max {
                return Err(BackupError::Place("full".to_owned()));
            }
            bytes[0] ^= u8::from(objects.garbles.is_some_and(|folder| path.starts_with(folder)));
            objects.by_path.insert(path.to_owned(), (bytes, 1));
            Ok(())
        })
    }

    fn replace<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<Option<BackupError>>> {
        let is_locked = self.objects.lock().unwrap().is_locked;
        Box::pin(async move {
            if is_locked { Ok(Some(BackupError::local("locked"))) } else { self.put(path, bytes).await.map(|()| None) }
        })
    }

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<(Vec<u8>, u32)>>> {
        self.call(move |objects| {
            objects.chunks_read += usize::from(path.starts_with("chunks"));
            Ok(objects.by_path.get(path).cloned())
        })
    }

    fn scan<'a>(
        &'a self,
        folder: &'a str,
        names: &'a NameRange,
        visit: &'a dyn Fn(Object),
    ) -> LocalBoxFuture<'a, Result<()>> {
        self.call(move |objects| {
            let folder = format!("{folder}/");
            let inside = objects.by_path.range(folder.clone()..).take_while(|it| it.0.starts_with(&folder));
            for (path, (bytes, version)) in inside.filter(|it| names.contains(&it.0[folder.len()..])) {
                objects.parts_listed += usize::from(folder.starts_with("log/"));
                visit(Object { path: path.clone(), bytes: bytes.len() as u64, version: *version });
            }
            Ok(())
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        self.call(move |objects| {
            objects.by_path.remove(path);
            Ok(())
        })
    }
}

pub fn newest(newest: usize) -> Keep {
    Keep { newest, ages: None }
}

type Recorded = RefCell<Option<(CompletedBackup, String)>>;

/// Each letter of a state is one chunk. A clone is a cluster on copied disks, with the same target.
#[derive(Clone)]
pub struct World {
    pub objects: Arc<Mutex<Objects>>,
    pub keys: Vec<u8>,
    pub uuid: u128,
    pub keep: Keep,
    pub schedule: &'static str,
    pub is_scheduled: bool,
    pub reach: u64,
    /// The date of the leader, in seconds.
    pub time: u64,
    /// Each run has one entry.
    pub log: Vec<Run>,
    pub is_faulty: bool,
    pub holder: Cell<u64>,
    pub recorded: Recorded,
    pub base: Recorded,
}

struct Holder<'a> {
    world: &'a World,
    token: u64,
    state: &'a str,
    recorded: &'a Recorded,
}

impl BackupSource for Holder<'_> {
    async fn confirm(&self) -> Result<()> {
        if self.world.holder.get() == self.token { Ok(()) } else { Err(BackupError::local("lost")) }
    }

    async fn export(&self) -> Result<Exported> {
        let chunks: Vec<_> = self.state.bytes().map(|letter| Ok(vec![letter])).collect();
        let World { log, time, .. } = self.world;
        let (chain, sections) = (log.last().map_or(0, Run::chain_end), vec![stream::iter(chunks).boxed_local()]);
        Ok(Exported { index: log.len() as u64, date: Date::of_seconds(*time), chain, sections })
    }

    async fn record(&self, backup: &CompletedBackup) -> Result<()> {
        self.confirm().await.map(|()| drop(self.recorded.replace(Some((backup.clone(), self.state.to_owned())))))
    }
}

impl World {
    pub fn new(seed: u64, keep: usize) -> World {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let objects = Objects {
            by_path: BTreeMap::new(),
            rng,
            count_max: usize::MAX,
            garbles: None,
            chunks_read: 0,
            parts_listed: 0,
            is_locked: false,
        };
        let objects = Arc::new(Mutex::new(objects));
        World {
            objects,
            keys: vec![1],
            uuid: FOUNDED,
            keep: newest(keep),
            schedule: "",
            is_scheduled: true,
            reach: DAY,
            time: 20_000 * DAY,
            log: Vec::new(),
            is_faulty: false,
            holder: 0.into(),
            recorded: None.into(),
            base: None.into(),
        }
    }

    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap()
    }

    pub fn repository(&self, is_faulty: bool) -> Repository {
        let keys = self.keys.iter().map(|byte| Key::new(&[*byte; 32])).collect();
        Repository::new(Arc::new(Simulated { objects: Arc::clone(&self.objects), is_faulty }), "place".to_owned(), keys)
    }

    /// The objects beside the heartbeat.
    pub fn count(&self) -> usize {
        self.objects().by_path.len() - 1
    }

    pub async fn beat(&self) -> Result<()> {
        Heartbeat::write(&self.repository(false), self.uuid, "n1", Some(1), PAUSE).await.map(drop)
    }

    /// Waits like a leader, until the target is its own or a rival shows.
    pub async fn claim(&self) -> Result<()> {
        let mut claim = OwnershipCheck::default();
        loop {
            match claim.poll(&self.repository(false), self.uuid, None).await?.ownership {
                Ownership::Free => self.beat().await?,
                Ownership::Waiting => sleep(PAUSE / 3).await,
                Ownership::Rival(node) => return Err(BackupError::Refused(node)),
                _ => return Ok(()),
            }
        }
    }

    /// Takes the lock, without a claim. Without a state, this only cleans up.
    pub async fn attempt(&self, series: Series, state: Option<&str>) -> Result<()> {
        let (recorded, retention) = match series {
            Series::Backups => (&self.recorded, Retention::of_backups(self.keep, self.schedule)),
            Series::Bases => (&self.base, Retention::Bases { reach_seconds: self.reach }),
        };
        self.holder.update(|token| token + 1);
        let holder = Holder { world: self, token: self.holder.get(), state: state.unwrap_or_default(), recorded };
        let origin =
            Origin { cluster_id: "shop".into(), uuid: self.uuid, voters: 3, addresses: vec![], node: "n1".into() };
        let parent = recorded.borrow().as_ref().map(|(backup, _)| backup.name.clone());
        let order = BackupRequest { origin, parent: parent.as_deref(), retention, is_scheduled: self.is_scheduled };
        let repository = self.repository(self.is_faulty);
        if state.is_some() {
            repository.back_up(&holder, order).await
        } else {
            repository.clean_up(&holder, order).await
        }
    }

    pub async fn clean_up(&self) -> Result<()> {
        self.attempt(Series::Backups, None).await
    }

    /// Returns how many chunks were sent.
    pub async fn back_up(&self, state: &str) -> Result<u64> {
        self.claim().await?;
        self.attempt(Series::Backups, Some(state)).await?;
        Ok(self.last().sent_bytes)
    }

    pub fn last(&self) -> CompletedBackup {
        self.recorded.borrow().clone().unwrap().0
    }

    /// Adds an entry with this date.
    pub fn commit_at(&mut self, time: u64) {
        self.time = time;
        let header = RunHeader {
            first: Index(self.log.len() as u64 + 1),
            wall_time: WallTime(Date::of_seconds(time).0),
            chain: self.log.last().map_or(0, Run::chain_end),
            ..RunHeader::unplaced(GroupId::DEFAULT, RunKind::Noop, Term(1))
        };
        self.log.push(Run::single(header, Default::default()));
    }

    pub async fn tail(&self) -> Result<LogTail> {
        let repository = self.repository(self.is_faulty);
        let after = self.base.borrow().as_ref().map_or(0, |(base, _)| base.index);
        LogTail::find(&repository, self.uuid, after, &repository.parts(self.uuid, 0).await?).await
    }

    /// Ships the rest of the log, with this many entries in each part.
    pub async fn ship(&self, tail: &mut LogTail, count: usize) -> Result<()> {
        for runs in self.log[tail.last as usize..].chunks(count) {
            tail.append(&self.repository(self.is_faulty), runs).await?;
        }
        Ok(())
    }

    /// The history and the entry that a restore reaches.
    pub async fn reach(&self, time: Option<u64>) -> Result<(u128, u64)> {
        let repository = self.repository(false);
        let plan = repository.plan(None, time.map(Date::of_seconds).map(Until::Date)).await?;
        repository.download(&plan.manifest).try_concat().await?;
        Ok((plan.manifest.origin.uuid, repository.download_log(&plan, async |_, _| Ok(())).await?.index))
    }

    pub async fn back_up_all(&self, states: &str) {
        for state in states.split(' ') {
            self.back_up(state).await.unwrap();
        }
    }

    pub async fn state_of(&self, name: &str) -> Result<String> {
        let repository = self.repository(false);
        Ok(String::from_utf8(repository.download(&repository.find(Some(name)).await?).try_concat().await?).unwrap())
    }

    /// The states of all backups: `-` if the list shows a flaw, and `!` if only reading does.
    pub async fn states(&self) -> String {
        let mut states = Vec::new();
        for backup in Catalog::read(&self.repository(false), Series::Backups).await.unwrap().into_list() {
            let read = self.state_of(&backup.name).await.unwrap_or("!".to_owned());
            states.push(backup.contents.map_or("-".to_owned(), |_| read));
        }
        states.join(" ")
    }

    pub fn damage(&self, prefix: &str, change: fn(&mut (Vec<u8>, u32))) {
        change(self.objects().by_path.iter_mut().find(|(path, _)| path.starts_with(prefix)).unwrap().1);
    }
}
