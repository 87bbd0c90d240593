//! Backups into a simulated place, in virtual time. A seed decides which calls fail, and how long each one takes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::sleep;

use super::key::Key;
use super::*;
use crate::error::{BackupError, Result};
use crate::place::{Object, Place};

const FOUNDED: u128 = 1;
const RESTORED: u128 = FOUNDED + (1 << 64);

struct Objects {
    by_path: BTreeMap<String, (Vec<u8>, u32)>,
    rng: Xoshiro256PlusPlus,
    count_max: usize,
    garbles: Option<&'static str>,
    chunks_read: usize,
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

impl Place for Simulated {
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

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<(Vec<u8>, u32)>>> {
        self.call(move |objects| {
            objects.chunks_read += usize::from(path.starts_with("chunks"));
            Ok(objects.by_path.get(path).cloned())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, Result<Vec<Object>>> {
        self.call(move |objects| {
            let inside = objects.by_path.iter().filter(|(path, _)| path.starts_with(folder));
            Ok(inside
                .map(|(path, it)| Object { path: path.clone(), bytes: it.0.len() as u64, version: it.1 })
                .collect())
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        self.call(move |objects| {
            objects.by_path.remove(path);
            Ok(())
        })
    }
}

/// Each letter of a state is one chunk.
struct World {
    objects: Arc<Mutex<Objects>>,
    keys: Vec<u8>,
    uuid: u128,
    keep: usize,
    is_faulty: bool,
    holder: Cell<u64>,
    recorded: RefCell<Option<(Made, String)>>,
}

struct Holder<'a> {
    world: &'a World,
    token: u64,
    state: &'a str,
}

impl Source for Holder<'_> {
    async fn confirm(&self) -> Result<()> {
        if self.world.holder.get() == self.token { Ok(()) } else { Err(BackupError::local("lost")) }
    }

    async fn export(&self) -> Result<(u64, Vec<Section>)> {
        let chunks: Vec<_> = self.state.bytes().map(|letter| Ok(vec![letter])).collect();
        Ok((self.token, vec![stream::iter(chunks).boxed_local()]))
    }

    async fn record(&self, made: &Made) -> Result<()> {
        self.confirm().await.map(|()| drop(self.world.recorded.replace(Some((made.clone(), self.state.to_owned())))))
    }
}

impl World {
    fn new(seed: u64, keep: usize) -> World {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let objects = Objects { by_path: BTreeMap::new(), rng, count_max: usize::MAX, garbles: None, chunks_read: 0 };
        let objects = Arc::new(Mutex::new(objects));
        World { objects, keys: vec![1], uuid: FOUNDED, keep, is_faulty: false, holder: 0.into(), recorded: None.into() }
    }

    fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap()
    }

    fn repository(&self, is_faulty: bool) -> Repository {
        let keys = self.keys.iter().map(|byte| Key::new(&[*byte; 32])).collect();
        Repository::new(Box::new(Simulated { objects: Arc::clone(&self.objects), is_faulty }), "place".to_owned(), keys)
    }

    /// Also returns the name of the recorded backup.
    fn take_lock<'a>(&'a self, state: &'a str) -> (Holder<'a>, Origin, Option<String>) {
        self.holder.update(|token| token + 1);
        let holder = Holder { world: self, token: self.holder.get(), state };
        let origin =
            Origin { cluster_id: "shop".into(), uuid: self.uuid, voters: 3, addresses: vec![], node: "n1".into() };
        (holder, origin, self.recorded.borrow().as_ref().map(|(made, _)| made.name.clone()))
    }

    async fn clean_up(&self) -> Result<()> {
        let (holder, origin, last) = self.take_lock("");
        self.repository(self.is_faulty).clean_up(&holder, &origin, &last.unwrap_or_default(), self.keep).await
    }

    /// Returns how many chunks were sent.
    async fn back_up(&self, state: &str) -> Result<u64> {
        let (holder, origin, parent) = self.take_lock(state);
        self.repository(self.is_faulty).back_up(&holder, origin, parent.as_deref(), self.keep).await?;
        Ok(self.recorded.borrow().as_ref().unwrap().0.sent_bytes)
    }

    async fn back_up_all(&self, states: &str) {
        for state in states.split(' ') {
            self.back_up(state).await.unwrap();
        }
    }

    async fn state_of(&self, name: &str) -> Result<String> {
        let repository = self.repository(false);
        Ok(String::from_utf8(repository.download(&repository.find(Some(name)).await?).try_concat().await?).unwrap())
    }

    /// The states of all backups: `-` if the list shows a flaw, and `!` if only reading does.
    async fn states(&self) -> String {
        let mut states = Vec::new();
        for backup in Catalog::read(&self.repository(false)).await.unwrap().into_list() {
            let read = self.state_of(&backup.name).await.unwrap_or("!".to_owned());
            states.push(backup.contents.map_or("-".to_owned(), |_| read));
        }
        states.join(" ")
    }

    fn damage(&self, prefix: &str, change: fn(&mut (Vec<u8>, u32))) {
        change(self.objects().by_path.iter_mut().find(|(path, _)| path.starts_with(prefix)).unwrap().1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_recorded_backup_stays_whole_beside_former_holders_of_the_lock() {
    let mut made = 0;
    for seed in 0..150 {
        let mut world = World { is_faulty: true, ..World::new(seed, 1 + seed as usize % 2) };
        let attempts = (0..16).map(async |turn| {
            let delay = world.objects().rng.random_range(0..8_000);
            sleep(Duration::from_millis(turn * 6_000 + delay)).await;
            let state: String = (0..3).map(|_| world.objects().rng.random_range('a'..'f')).collect();
            let result = if turn % 4 == 3 { world.clean_up().await } else { world.back_up(&state).await.map(drop) };
            let recorded = world.recorded.borrow().clone();
            if let Some((made, state)) = recorded {
                assert_eq!(world.state_of(&made.name).await, Ok(state), "seed {seed}");
            }
            assert!(!world.states().await.contains('!'), "seed {seed}");
            usize::from(result.is_ok())
        });
        made += join_all(attempts).await.into_iter().sum::<usize>();
        world.is_faulty = false;
        world.back_up_all("xy xy").await;
        assert_eq!(world.objects().by_path.len(), 2 + world.keep, "seed {seed}: garbage stays");
    }
    assert!((300..2_000).contains(&made), "{made} attempts have succeeded");
}

#[tokio::test]
async fn only_changed_chunks_travel_and_old_ones_go_with_their_last_backup() {
    let world = World::new(0, 2);
    world.objects().by_path.extend(["backups/notes.txt", "chunks/a/1"].map(|path| (path.to_owned(), (vec![], 0))));
    assert_eq!([world.back_up("abcd").await, world.back_up("abxd").await], [Ok(4), Ok(1)]);
    assert_eq!(world.objects().chunks_read, 5);
    world.back_up_all("yabd yabz").await;
    assert_eq!(world.states().await, "yabd yabz");
    assert_eq!(world.objects().by_path.len(), "abdyz".len() + 2 + 2);
}

#[tokio::test]
async fn damage_is_not_inherited_and_never_costs_the_only_good_backup() {
    let cut: fn(&mut (Vec<u8>, u32)) = |object| object.0.truncate(9);
    for (keep, change, expected) in [
        (2, cut, "ab - ac"),
        (2, |object| object.0[0] ^= 1, "! ac"),
        (3, |object| (object.0[0], object.1) = (!object.0[0], 2), "ab ! ac"),
    ] {
        let world = World::new(0, keep);
        world.back_up_all("ab ac").await;
        world.damage("chunks/000002", change);
        assert_eq!(world.back_up("ac").await, Ok(1));
        assert_eq!(world.states().await, expected);
    }
}

#[tokio::test]
async fn a_full_or_lying_place_keeps_its_backups_and_recovers() {
    let world = World::new(0, 1);
    world.back_up_all("ab").await;
    world.objects().count_max = 6;
    assert!(world.back_up("cdefg").await.is_err());
    for folder in ["chunks", "backups"] {
        world.objects().garbles = Some(folder);
        assert!(world.back_up("c").await.unwrap_err().to_string().contains("differs from what was written"));
        assert_eq!(world.states().await, "ab");
    }
    world.objects().garbles = None;
    world.back_up_all("cd").await;
    assert_eq!(world.states().await, "cd");
}

#[tokio::test]
async fn a_new_key_needs_the_old_one_once_and_never_deletes_what_it_cannot_read() {
    let mut world = World::new(0, 2);
    world.back_up_all("ab").await;
    world.keys = vec![2];
    assert!(matches!(world.back_up("ab").await, Err(BackupError::Key(_))));
    world.keys = vec![2, 1];
    assert_eq!(world.back_up("ab").await, Ok(2));
    world.keys = vec![2];
    world.back_up_all("ac ad").await;
    assert_eq!(world.states().await, "- ac ad");
    world.keys = vec![1];
    assert_eq!(world.states().await, "ab - -");
}

#[tokio::test]
async fn only_a_restored_cluster_continues_the_backups_and_the_last_one_before_it_stays() {
    let mut world = World::new(0, 2);
    world.back_up_all("a b").await;
    world.uuid = FOUNDED + 1;
    assert!(world.back_up("e").await.unwrap_err().to_string().contains("of another cluster"));
    world.uuid = RESTORED;
    world.back_up_all("c d e").await;
    world.uuid = FOUNDED;
    assert!(world.back_up("f").await.unwrap_err().to_string().contains("of a restored copy"));
    assert_eq!(world.states().await, "b d e");
}

#[tokio::test(start_paused = true)]
async fn a_long_backup_outlasts_a_short_trouble_and_old_ones_can_go_later() {
    let mut world = World::new(0, 9);
    world.back_up_all("a b").await;
    world.objects().count_max = 100;
    let state = "c".repeat(120);
    let healed = async {
        sleep(Duration::from_secs(60)).await;
        world.objects().count_max = usize::MAX;
    };
    assert_eq!(tokio::join!(world.back_up(&state), healed).0, Ok(120));
    world.keep = 2;
    world.clean_up().await.unwrap();
    assert_eq!(world.states().await, format!("b {state}"));
}

#[tokio::test]
async fn the_silence_of_a_full_place_proves_nothing() {
    let world = World::new(0, 1);
    world.objects().count_max = 0;
    assert!(matches!(Silence::confirm(&world.repository(false)).await, Err(BackupError::Refused(_))));
}
