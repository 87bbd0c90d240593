//! One backup after another, beside faults of the target.

use std::time::Duration;

use futures_util::future::join_all;
use rand::RngExt as _;
use tokio::time::sleep;

use super::world::{DAY, FOUNDED, RESTORED, World};
use crate::error::BackupError;
use crate::repository::HeartbeatWatch;

#[tokio::test(start_paused = true)]
async fn the_recorded_backup_stays_whole_beside_former_holders_of_the_lock() {
    let mut made = 0;
    for seed in 0..150 {
        let mut world = World { is_faulty: true, ..World::new(seed, 1 + seed as usize % 2) };
        let attempts = (0..16).map(async |turn| {
            let lag = world.objects().rng.random_range(0..8_000);
            sleep(Duration::from_millis(turn * 6_000 + lag)).await;
            let state: String = (0..3).map(|_| world.objects().rng.random_range('a'..'f')).collect();
            let result = if turn % 4 == 3 { world.clean_up().await } else { world.back_up(&state).await.map(drop) };
            let recorded = world.recorded.borrow().clone();
            if let Some((backup, state)) = recorded {
                assert_eq!(world.state_of(&backup.name).await, Ok(state), "seed {seed}");
            }
            assert!(!world.states().await.contains('!'), "seed {seed}");
            usize::from(result.is_ok())
        });
        made += join_all(attempts).await.into_iter().sum::<usize>();
        world.is_faulty = false;
        // Each backup deletes at most two others.
        world.back_up_all(&["xy"; 16].join(" ")).await;
        assert_eq!(world.count(), 2 + world.keep.newest, "seed {seed}: garbage stays");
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
    assert_eq!(world.count(), "abdyz".len() + 2 + 2);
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
    world.objects().count_max = 7;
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

#[tokio::test(start_paused = true)]
async fn only_a_restored_cluster_continues_the_backups_and_the_last_one_before_it_stays() {
    let mut world = World::new(0, 2);
    world.back_up_all("a b").await;
    world.uuid = FOUNDED + 1;
    assert!(world.back_up("e").await.unwrap_err().to_string().contains("of another cluster"));
    world.uuid = RESTORED;
    world.back_up_all("c d e").await;
    assert_eq!(world.states().await, "a b c d e");
    for _ in 0..40 {
        world.time += DAY;
        world.back_up_all("d e").await;
    }
    world.uuid = FOUNDED;
    assert!(world.back_up("f").await.unwrap_err().to_string().contains("of a restored copy"));
    assert_eq!(world.states().await, "b d e");
}

#[tokio::test(start_paused = true)]
async fn a_long_backup_outlasts_a_short_trouble_and_old_ones_can_go_later() {
    let world = World::new(0, 2);
    world.back_up_all("a b").await;
    let before = world.objects().by_path.clone();
    world.objects().count_max = 100;
    let state = "c".repeat(120);
    let healed = async {
        sleep(Duration::from_secs(60)).await;
        world.objects().count_max = usize::MAX;
    };
    assert_eq!(tokio::join!(world.back_up(&state), healed).0, Ok(120));
    world.objects().by_path.extend(before);
    world.clean_up().await.unwrap();
    assert_eq!(world.states().await, format!("b {state}"));
}

#[tokio::test]
async fn the_silence_of_a_full_place_proves_nothing() {
    let world = World::new(0, 1);
    world.objects().count_max = 0;
    assert!(matches!(HeartbeatWatch::wait_until_gone(&world.repository(false)).await, Err(BackupError::Refused(_))));
}

#[tokio::test]
async fn silent_damage_of_a_shared_chunk_ends_with_the_next_request_or_the_next_day() {
    for (is_scheduled, pause) in [(false, 0), (true, DAY)] {
        let mut world = World::new(0, 7);
        world.back_up_all("a").await;
        world.damage("chunks/", |object| object.0[0] ^= 1);
        world.is_scheduled = is_scheduled;
        world.time += pause;
        world.back_up_all("a").await;
        assert_eq!(world.states().await, "! a");
    }
}

#[tokio::test]
async fn the_last_backup_before_a_rollback_stays() {
    let world = World::new(0, 1);
    world.back_up_all("a").await;
    let image = World { time: world.time + DAY, ..world.clone() };
    world.back_up_all("b").await;
    image.back_up_all("c d e").await;
    assert_eq!(world.states().await, "b e");
}
