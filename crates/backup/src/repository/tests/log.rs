//! The shipped log, and the moments that it reaches.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::world::{FOUNDED, World};
use crate::repository::{Date, Series, contiguous_after};

/// A base at second 10 and entry 1, and then entries with these dates.
async fn world(seed: u64, dates: impl IntoIterator<Item = u64>) -> World {
    let mut world = World::new(seed, 1);
    world.commit_at(10);
    world.back_up_all("a").await;
    world.attempt(Series::Bases, Some("a")).await.unwrap();
    dates.into_iter().for_each(|date| world.commit_at(date));
    world
}

/// The seconds of the spans, and the number of flaws.
async fn spans(world: &World, verifies: bool) -> (Vec<[u64; 2]>, usize) {
    let log = world.repository(false).stored_log(verifies).await.unwrap();
    (log.spans.iter().map(|it| [it.from, it.to].map(|time| Date::from(time).seconds())).collect(), log.flaws.len())
}

#[tokio::test(start_paused = true)]
async fn former_shippers_and_failed_writes_leave_every_moment_reachable() {
    for seed in 0..40 {
        let mut world = World { is_faulty: true, ..world(seed, 11..=60).await };
        let turn = async |count: usize| {
            sleep(Duration::from_millis(300 * count as u64)).await;
            world.ship(&mut world.tail().await?, count).await
        };
        join_all((1..5).map(turn)).await;
        world.is_faulty = false;
        world.ship(&mut world.tail().await.unwrap(), 9).await.unwrap();
        assert_eq!(spans(&world, true).await, (vec![[10, 60]], 0), "seed {seed}");
        assert_eq!(world.reach(Some(10 + seed)).await, Ok((FOUNDED, 1 + seed)));
    }
}

#[tokio::test]
async fn a_date_that_occurs_twice_is_refused_with_both_entries() {
    for count in 1..5 {
        let world = world(0, [11, 12, 12, 20, 12, 13, 21]).await;
        world.ship(&mut world.tail().await.unwrap(), count).await.unwrap();
        let error = world.reach(Some(13)).await.unwrap_err().to_string();
        assert!(error.contains("--entry 4`") && error.contains("--entry 7`"), "{error}");
        for (time, index) in [(11, 2), (21, 8)] {
            assert_eq!(world.reach(Some(time)).await, Ok((FOUNDED, index)), "{count} {time}");
        }
    }
}

#[tokio::test]
async fn a_recorded_gap_is_no_flaw_and_its_moments_are_refused() {
    let mut world = world(0, 11..=15).await;
    let mut tail = world.tail().await.unwrap();
    world.ship(&mut tail, 2).await.unwrap();
    (16..=30).for_each(|date| world.commit_at(date));
    tail.skip_to(15);
    world.ship(&mut tail, 2).await.unwrap();
    assert_eq!(contiguous_after(&world.repository(false).parts(FOUNDED, 0).await.unwrap()), Some(15));
    assert_eq!(world.reach(None).await, Ok((FOUNDED, 6)));

    world.attempt(Series::Bases, Some("b")).await.unwrap();
    world.commit_at(31);
    world.ship(&mut tail, 2).await.unwrap();
    assert_eq!(spans(&world, true).await, (vec![[10, 15], [30, 31]], 0));
    assert_eq!(world.reach(None).await, Ok((FOUNDED, 22)));
    for outside in [9, 16, 29, 32] {
        let error = world.reach(Some(outside)).await.unwrap_err().to_string();
        assert!(error.contains(":10Z to 1970-01-01T00:00:15Z, and from 1970-01-01T00:00:30Z"), "{error}");
    }
}

#[tokio::test]
async fn a_missing_damaged_or_foreign_part_is_named_with_the_last_good_moment() {
    let other = world(0, [11, 11, 13, 14]).await;
    other.ship(&mut other.tail().await.unwrap(), 2).await.unwrap();
    let second = |world: &World| {
        let mut parts = world.objects().by_path.clone().into_iter().filter(|it| it.0.starts_with("log/"));
        parts.nth(1).unwrap()
    };
    for expected in ["are missing", "is damaged", "belongs to another history"] {
        let world = world(0, 11..=16).await;
        world.ship(&mut world.tail().await.unwrap(), 2).await.unwrap();
        let (path, _) = second(&world);
        world.damage(&path, |object| object.0[0] ^= 1);
        world.objects().by_path.retain(|it, _| *it != path || expected == "is damaged");
        world.objects().by_path.extend(expected.contains("another").then(|| second(&other)));
        for time in [None, Some(15)] {
            let error = world.reach(time).await.unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("to 1970-01-01T00:00:12Z"), "{error}");
        }
        assert_eq!(spans(&world, true).await, (vec![[10, 12]], 1));
        assert_eq!(world.reach(Some(12)).await, Ok((FOUNDED, 3)));
    }
}

#[tokio::test]
async fn a_cluster_on_copied_disks_adds_nothing_to_the_log() {
    let mut world = world(0, [11]).await;
    let mut copy = world.clone();
    world.commit_at(12);
    world.ship(&mut world.tail().await.unwrap(), 1).await.unwrap();
    (13..15).for_each(|date| copy.commit_at(date));
    assert_eq!(copy.ship(&mut copy.tail().await.unwrap(), 1).await, Err(copy.repository(false).diverged_log_error()));
}

#[tokio::test]
async fn the_log_leads_past_a_base_that_is_incomplete_or_has_too_early_a_date() {
    let mut world = world(0, [20, 30, 15]).await;
    let mut tail = world.tail().await.unwrap();
    world.attempt(Series::Bases, Some("b")).await.unwrap();
    world.commit_at(40);
    world.ship(&mut tail, 1).await.unwrap();
    for doubtful in [12, 25] {
        assert!(world.reach(Some(doubtful)).await.unwrap_err().to_string().contains("ambiguous"));
    }
    assert_eq!(world.reach(Some(40)).await, Ok((FOUNDED, 5)));
    world.objects().by_path.retain(|path, _| !path.starts_with("base-chunks"));
    assert_eq!(world.reach(None).await, Ok((FOUNDED, 5)));
}

#[tokio::test]
async fn a_date_needs_only_a_short_piece_of_the_list() {
    let mut world = world(0, []).await;
    let mut tail = world.tail().await.unwrap();
    for minute in 1..=400 {
        world.commit_at(60 * minute);
        world.ship(&mut tail, 1).await.unwrap();
        if minute % 20 == 0 {
            world.attempt(Series::Bases, Some("a")).await.unwrap();
        }
    }
    for minute in [5, 205, 395] {
        world.objects().parts_listed = 0;
        assert_eq!(world.reach(Some(60 * minute)).await, Ok((FOUNDED, minute + 1)));
        assert!(world.objects().parts_listed <= 2 * 20 + 1);
    }
}
