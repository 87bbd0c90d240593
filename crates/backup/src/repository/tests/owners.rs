//! A second cluster with the same target, and a target that has lost its content.

use tokio::time::sleep;

use super::world::{FOUNDED, PAUSE, World};
use crate::repository::{HeartbeatWatch, HeartbeatWriter, Ownership, OwnershipCheck, TargetState};

#[tokio::test(start_paused = true)]
async fn a_new_leader_tells_a_cluster_on_copied_disks_from_one_late_heartbeat() {
    for (foreign_heartbeats, expected) in [(1, None), (2, Some("n1".to_owned()))] {
        let world = World::new(0, 1);
        let (mut pulse, mut rival) = (HeartbeatWriter::new(), None);
        for count in 0..3 {
            rival = pulse.beat(&world.repository(false), FOUNDED, "n2", Some(1), PAUSE).await.unwrap();
            if count < foreign_heartbeats {
                world.beat().await.unwrap();
            }
            sleep(PAUSE).await;
        }
        assert_eq!(rival, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_listens_before_it_writes_after_a_leader_at_another_address() {
    for (member, beats, expected) in [(1, 3, "+"), (2, 1, "..+"), (2, 2, "...+"), (2, 3, "..-")] {
        let (world, mut pulse) = (World::new(0, 1), HeartbeatWriter::new());
        for (count, expected) in expected.chars().enumerate() {
            if count < beats {
                world.beat().await.unwrap();
            }
            let ownership = pulse.check_for_clone(&world.repository(false), &[member]).await.unwrap();
            assert_eq!(
                ownership.map_or('+', |it| if it == Ownership::Waiting { '.' } else { '-' }),
                expected,
                "{beats}"
            );
            sleep(PAUSE).await;
        }
    }
}

#[tokio::test]
async fn a_place_is_lost_if_it_lacks_the_recorded_backup_and_all_later_ones() {
    let world = World::new(0, 1);
    world.back_up_all("a").await;
    let (first, older) = (world.last(), world.objects().by_path.clone());
    world.back_up_all("b").await;
    let look =
        async |backup| OwnershipCheck::default().poll(&world.repository(false), FOUNDED, Some(&backup)).await.unwrap();
    assert_eq!(
        [look(first).await, look(world.last()).await],
        [Ownership::Unrecorded, Ownership::Owner].map(|ownership| TargetState { ownership, is_lost: false })
    );
    for content in [older, Default::default()] {
        world.objects().by_path = content;
        assert!(look(world.last()).await.is_lost);
    }
}

#[tokio::test]
async fn heartbeats_go_on_while_the_store_replaces_no_object_and_return_to_the_old_one() {
    let world = World::new(0, 1);
    let (reader, mut pulse) = (world.repository(false), HeartbeatWriter::new());
    for is_locked in [false, true, true, true, true, false] {
        world.objects().is_locked = is_locked;
        let (silence, before) =
            (HeartbeatWatch::start(&reader).await.unwrap(), world.objects().by_path.get("heartbeat").cloned());
        assert_eq!(silence.check_still_silent(&reader).await, Ok(()));
        assert_eq!(pulse.beat(&world.repository(false), FOUNDED, "n1", None, PAUSE).await, Ok(None));
        silence.check_still_silent(&reader).await.unwrap_err();
        assert_eq!(pulse.refusal().is_some(), is_locked);
        assert_eq!(world.objects().by_path.get("heartbeat") == before.as_ref(), is_locked);
        assert!(world.count() <= 2);
    }
}
