//! Transfers between a real sender and a real receiver, whose files are in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::machine::disk::transfer::ExportedImage;
use crate::machine::disk::{Backlog, DiskError, Fetch, Fetched, Image, Incoming};
use crate::{Index, Instant, LogId, Term};

const PIECE: usize = 4;

#[derive(Clone, Default)]
struct Files {
    incoming: Arc<Mutex<Vec<u8>>>,
    similar: Arc<Mutex<Vec<u8>>>,
    disk: Arc<Mutex<Disk>>,
}

/// The disk of the similar file.
#[derive(Default)]
struct Disk {
    bad_offsets: Vec<u64>,
    /// The time of a read at one of them, and whether that read fails.
    delay: Duration,
    fails: bool,
    bad_reads: Vec<u64>,
    busy_for: Duration,
}

fn part(file: &Mutex<Vec<u8>>, offset: u64, length: usize) -> Vec<u8> {
    file.lock().unwrap().iter().skip(offset as usize).take(length).copied().collect()
}

impl Incoming for Files {
    fn read(&mut self, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        Ok(part(&self.incoming, offset, length))
    }

    fn read_similar(&mut self, offset: u64, length: usize) -> Option<Vec<u8>> {
        let disk = &mut *self.disk.lock().unwrap();
        if disk.bad_offsets.contains(&offset) {
            disk.bad_reads.push(offset);
            disk.busy_for += disk.delay;
            if disk.fails {
                return None;
            }
        }
        Some(part(&self.similar, offset, length))
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let mut file = self.incoming.lock().unwrap();
        let end = file.len().min(offset as usize + bytes.len());
        file.splice(offset as usize..end, bytes.iter().copied());
        Ok(())
    }

    fn finish(&mut self, bytes: u64) -> Result<(), DiskError> {
        self.incoming.lock().unwrap().truncate(bytes as usize);
        Ok(())
    }
}

/// The bytes, and the offset of each read.
struct Offered(Vec<u8>, Mutex<Vec<u64>>);

impl Image for Offered {
    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.1.lock().unwrap().push(offset);
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

/// A hundred different pieces.
fn state(changed: &[u32]) -> Vec<u8> {
    (0..100).flat_map(|number: u32| if changed.contains(&number) { !number } else { number }.to_le_bytes()).collect()
}

struct Pair {
    sender: Backlog,
    receiver: Arc<Backlog>,
    fetch: Fetch,
    files: Files,
    has_old_release: bool,
    /// The time that the sender and the receiver take for a piece.
    delays: [Duration; 2],
    requests: usize,
    pieces: usize,
    hashes: usize,
}

impl Pair {
    fn new(similar: Vec<u8>) -> Self {
        let [sender, receiver] = [(); 2].map(|()| Backlog::new(1, Box::new(|| {})));
        receiver.lock().image_must_include = Some(LogId::default());
        let files = Files { similar: Arc::new(similar.into()), ..Files::default() };
        let receiver = Arc::new(receiver);
        let fetch = Fetch::new(Arc::clone(&receiver), Box::new(files.clone()), PIECE);
        let delays = Default::default();
        let pair =
            Pair { sender, receiver, fetch, files, has_old_release: false, delays, requests: 0, pieces: 0, hashes: 0 };
        pair.offer(1, state(&[]));
        pair
    }

    fn offer(&self, id: u64, bytes: Vec<u8>) -> Arc<Offered> {
        let image = Arc::new(Offered(bytes, Mutex::default()));
        self.sender.lock().exported = Some(ExportedImage::new(image.clone(), id, LogId::new(Term(1), Index(id))));
        image
    }

    fn exchange(&mut self) -> Fetched {
        let [sending, mut receiving] = self.delays.map(|delay| {
            let (mut readings, disk) = (0.., Arc::clone(&self.files.disk));
            move || Instant::ZERO + delay * readings.next().unwrap() + disk.lock().unwrap().busy_for
        });
        let mut request = self.fetch.request(&mut receiving).unwrap().unwrap();
        if self.has_old_release {
            (request.wants_hashes, request.continued_id) = (false, None);
        }
        let response = self.sender.serve(sending, &request);
        self.requests += 1;
        self.pieces += usize::from(!response.piece.is_empty());
        self.hashes += response.next_hashes.len();
        self.fetch.on_response(receiving, &response).unwrap()
    }

    fn finish(&mut self) -> Vec<u8> {
        assert!((0..1_000).any(|_| self.exchange() == Fetched::Whole));
        self.files.incoming.lock().unwrap().clone()
    }
}

#[test]
fn a_new_node_asks_for_no_hashes() {
    let mut pair = Pair::new(Vec::new());
    assert_eq!(pair.finish(), state(&[]));
    assert_eq!((pair.requests, pair.pieces, pair.hashes), (100, 100, 0));
}

#[test]
fn only_pieces_that_differ_from_the_old_state_are_sent() {
    for (has_old_release, requests) in [(false, 5), (true, 100)] {
        let mut pair = Pair { has_old_release, ..Pair::new(state(&[0, 50])) };
        assert_eq!(pair.finish(), state(&[]));
        assert_eq!((pair.requests, pair.pieces), (requests, 2));
    }
}

#[test]
fn the_old_state_and_the_image_may_have_any_size() {
    let sizes = [0, 1, 4, 131, 132, 133, 399, 400];
    for (old, new) in sizes.into_iter().flat_map(|old| sizes.map(|new| (old, new))) {
        let mut pair = Pair::new(state(&[32])[..old].to_vec());
        pair.offer(1, state(&[])[..new].to_vec());
        assert_eq!(pair.finish(), state(&[])[..new], "from {old} bytes");
    }
}

fn after_a_change_of_the_image() -> Pair {
    let mut pair = Pair::new(Vec::new());
    (0..99).for_each(|_| assert_ne!(pair.exchange(), Fetched::Whole));
    pair.offer(2, state(&[7]));
    Pair { requests: 0, pieces: 0, ..pair }
}

#[test]
fn another_image_costs_a_local_pass() {
    let mut pair = after_a_change_of_the_image();
    assert_eq!(pair.finish(), state(&[7]));
    assert_eq!((pair.requests, pair.pieces), (6, 2));
}

#[test]
fn each_image_is_read_once_and_in_order() {
    for (exchanges, similar) in [(0, Vec::new()), (50, Vec::new()), (0, state(&[3, 32, 33])), (2, state(&[1, 90]))] {
        let mut pair = Pair::new(similar);
        (0..exchanges).for_each(|_| assert_ne!(pair.exchange(), Fetched::Whole));
        let image = pair.offer(2, state(&[7, 8, 40]));
        assert_eq!(pair.finish(), state(&[7, 8, 40]));
        assert_eq!(*image.1.lock().unwrap(), Vec::from_iter((0..400).step_by(PIECE)), "after {exchanges} exchanges");
    }
}

#[test]
fn no_piece_of_an_image_with_random_access_stays_in_memory() {
    struct File(Offered);

    impl Image for File {
        fn bytes(&self) -> u64 {
            self.0.bytes()
        }

        fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
            self.0.read(offset, buffer)
        }

        fn has_random_access(&self) -> bool {
            true
        }
    }

    let mut pair = Pair::new(state(&[5]));
    pair.sender.lock().exported.as_mut().unwrap().image = Arc::new(File(Offered(state(&[]), Mutex::default())));
    pair.exchange();
    assert_eq!((pair.hashes, pair.sender.lock().exported.as_ref().unwrap().listed.len()), (32, 0));
    assert_eq!(pair.finish(), state(&[]));
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutant_mixes_two_images() {
    let _planted = crate::base::mutants::plant(Some(crate::base::mutants::Mutant::ImagesMixed));
    assert_ne!(after_a_change_of_the_image().finish(), state(&[7]));
}

#[test]
fn the_hashes_of_an_earlier_image_do_not_count() {
    let mut pair = Pair::new(vec![0; 400]);
    pair.offer(1, [vec![1; 8], vec![0; 392]].concat());
    pair.exchange();
    pair.offer(2, state(&[]));
    assert_eq!(pair.finish(), state(&[]));
}

#[test]
fn a_slow_disk_on_either_side_takes_one_piece_for_each_request() {
    for millis in [[900, 0], [0, 900]] {
        let mut pair = Pair { delays: millis.map(Duration::from_millis), ..Pair::new(state(&[])) };
        assert_eq!(pair.finish(), state(&[]));
        assert_eq!((pair.requests, pair.pieces), (100, 0));
    }
}

#[test]
fn the_old_state_may_change_during_a_request() {
    let mut pair = Pair::new(state(&[]));
    let response = pair.sender.serve(|| Instant::ZERO, &pair.fetch.request(|| Instant::ZERO).unwrap().unwrap());
    *pair.files.similar.lock().unwrap() = state(&[0, 1]);
    assert_eq!(pair.fetch.on_response(|| Instant::ZERO, &response), Ok(Fetched::Nothing));
    assert_eq!(pair.finish(), state(&[]));
}

/// Repairs a file with these bad pieces. Each bad read lets the image expire. Returns the pieces of the bad reads, and
/// the number of pieces that were sent.
fn repair(pair: &mut Pair, bad_pieces: &[u64], seconds: u64, fails: bool) -> (Vec<u64>, usize) {
    let bad_offsets = bad_pieces.iter().map(|piece| piece * PIECE as u64).collect();
    let disk = Arc::clone(&pair.files.disk);
    *disk.lock().unwrap() = Disk { bad_offsets, delay: Duration::from_secs(seconds), fails, ..Disk::default() };
    pair.files.incoming.lock().unwrap().clear();
    pair.receiver.lock().received_image = None;
    pair.pieces = 0;
    let is_whole = (0..1_000).any(|_| {
        pair.offer(1 + disk.lock().unwrap().bad_reads.len() as u64, state(&[]));
        pair.exchange() == Fetched::Whole
    });
    assert!(is_whole, "the transfer never ends");
    assert_eq!(*pair.files.incoming.lock().unwrap(), state(&[]));
    (disk.lock().unwrap().bad_reads.iter().map(|offset| offset / PIECE as u64).collect(), pair.pieces)
}

#[test]
fn a_bad_piece_of_the_old_state_is_read_once_and_the_third_gives_the_file_up() {
    // An old sender also sends a piece with the news that its image has changed.
    for (has_old_release, wasted) in [(false, 0), (true, 1)] {
        for (seconds, fails) in [(5, true), (0, true), (1, false)] {
            // Each transfer begins without the bad reads of the last one.
            let mut pair = Pair { has_old_release, ..Pair::new(state(&[])) };
            assert_eq!(repair(&mut pair, &[10, 20, 30, 40], seconds, fails), (vec![10, 20, 30], 2 + 70 + wasted));
            assert_eq!(repair(&mut pair, &[0, 99], seconds, fails), (vec![0, 99], 2));
            assert_eq!(repair(&mut pair, &[50], seconds, fails), (vec![50], 1));
        }
    }
}
