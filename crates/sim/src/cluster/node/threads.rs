//! The log thread, the apply thread, and the threads that write snapshots and read the log. As in production,
//! [`slimcluster_core::io::write_queue`] decides what the log thread does. This module draws how long everything takes.

use bytes::Bytes;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Input;
use slimcluster_core::log::snapshots::{Received, SnapshotStore as _};
use slimcluster_core::log::storage::Fetched;
use slimcluster_core::machine::Applied;
use slimcluster_core::{Index, NodeId};

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::MILLISECOND;
use crate::cluster::network::Endpoint;
use crate::cluster::trouble::{CrashPoint, PlannedCrash};
use crate::cluster::{Cluster, Moment, Place, Scenario};
use crate::run::trace::TraceEvent;

/// A snapshot that is written by its own thread takes less time than this many writes of the log.
const PIECES: u64 = 32;

impl<S: Scenario> Cluster<S> {
    /// Gives the log thread its jobs, unless it is busy. All jobs together take as long as one write.
    pub(crate) fn start_writing(&mut self, endpoint: Endpoint) {
        let now = self.now;
        let Some(process) = self.process(endpoint) else { return };
        if process.writing_until.is_some() || process.stopped {
            return;
        }
        process.take_jobs();
        let Some(due) = process.log.poll_timeout().map(|at| process.began + at.as_micros()) else { return };
        if due > now {
            return self.later(due - now, move |cluster| cluster.on_rested(endpoint));
        }
        // The kernel finishes a batch even if the process is frozen. The next batch waits until the process continues.
        let frozen = process.frozen_until.saturating_sub(now);
        let has_writes = process.log.unwritten().next().is_some();
        let latency = self.parameters.write_latency;
        let mut delay = self.draw(endpoint.place, latency);
        let Place { trouble, timing, .. } = &mut self.places[endpoint.place];
        if trouble.slow_disk_until > now {
            delay = delay * 10 + timing.below(200 * MILLISECOND);
        }
        if has_writes {
            delay += trouble.sync;
        }
        delay = delay.max(trouble.stuck_disk_until.saturating_sub(now)) + frozen;
        if let Some(process) = self.process(endpoint) {
            process.writing_until = Some(now + delay);
        }
        self.try_later(delay, move |cluster| cluster.on_written(endpoint));
    }

    /// Wakes the log thread after a wait, unless an earlier write has already done the work.
    pub(crate) fn on_rested(&mut self, endpoint: Endpoint) {
        let now = self.now;
        if self.process(endpoint).is_some_and(|process| process.is_log_due(now)) {
            self.start_writing(endpoint);
        }
    }

    /// The time of a write has passed, so the disk calls happen now, one by one.
    pub(crate) fn on_written(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        let place = endpoint.place;
        if self.process(endpoint).is_none_or(|process| process.writing_until != Some(now)) {
            return Ok(());
        }
        if let Some(PlannedCrash { point: CrashPoint::InWrite, power_loss }) = self.places[place].trouble.crash {
            return self.crash_as_planned(endpoint, power_loss);
        }
        self.finish_writing(endpoint)?;
        self.start_writing(endpoint);
        Ok(())
    }

    /// A process that has stopped cleanly lets its log thread finish the waiting jobs, unless the disk is stuck.
    /// Returns whether it has done so.
    pub(crate) fn end_writing(&mut self, endpoint: Endpoint) -> Result<bool, Violation> {
        let stands_still = self.places[endpoint.place].trouble.stuck_disk_until > self.now;
        match self.process(endpoint).filter(|process| process.is_stopping && process.stopped && !stands_still) {
            Some(process) => {
                process.take_jobs();
                self.finish_writing(endpoint).map(|()| true)
            }
            None => Ok(false),
        }
    }

    fn finish_writing(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        let place = endpoint.place;
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        process.writing_until = None;
        if process.frozen_until > now {
            sometimes(Situation::WriteEndedInPause);
        }
        for input in process.finish_log(now) {
            let seq = if let Input::Written(seq) = &input { seq.0 } else { 0 };
            self.trace
                .event(now, TraceEvent::DiskDone, [place as u64, seq], || format!("n{} disk: {input:?}", place + 1));
            match &input {
                Input::Written(seq) => {
                    self.checkers.on_written(place, *seq)?;
                    self.stats.writes += 1;
                }
                Input::SnapshotKept(baseline) => {
                    let is_ahead = self.checkers.stores[place].on_snapshot_kept(baseline);
                    if is_ahead {
                        S::on_moment(self, endpoint, Moment::SnapshotAhead)?;
                    }
                }
                Input::StorageFailed(reason) if !self.is_hurt(place) => {
                    return Err(Violation::of("storage works", format!("n{}: {reason}", place + 1)));
                }
                _ => {}
            }
            S::on_moment(self, endpoint, Moment::Logged(&input))?;
            self.deliver(endpoint, input);
        }
        Ok(())
    }

    /// Reads runs of entries back from the log, up to the index `last` and `bytes_max` bytes.
    pub(crate) fn fetch(&mut self, endpoint: Endpoint, wanted: Fetched, last: Index, bytes_max: usize) -> Verdict {
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        match process.reader.fetch(wanted.group, wanted.first, last, bytes_max) {
            Ok(fetched) => {
                self.checkers.on_runs(endpoint.place, &fetched.runs)?;
                self.deliver(endpoint, Input::Fetched(fetched));
                Ok(())
            }
            // An empty answer tells the core that nothing could be read. The driver in production does the same.
            Err(_) if self.is_hurt(endpoint.place) => {
                self.deliver(endpoint, Input::Fetched(wanted));
                Ok(())
            }
            Err(error) => Err(Violation::of("storage works", format!("n{}: {error}", endpoint.place + 1))),
        }
    }

    /// Reads a piece of a snapshot for a peer.
    pub(crate) fn read_piece(&mut self, endpoint: Endpoint, to: NodeId, index: Index, piece: u64) {
        let Some(process) = self.process(endpoint) else { return };
        let opened = process.snapshots.open(index);
        let read = opened.and_then(|snapshot| Ok((snapshot.read(piece)?, snapshot.pieces()?)));
        self.deliver(endpoint, Input::PieceRead { to, index, piece, read });
    }

    /// The apply thread stores a piece of a snapshot from a peer.
    pub(crate) fn receive(&mut self, endpoint: Endpoint, index: Index, piece: Option<(u64, Bytes)>) -> Verdict {
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        let received = process.host.receive(index, piece);
        let is_begun = matches!(received, Ok(Received { pieces: 1.., is_complete: false, .. }));
        self.deliver(endpoint, Input::Received { index, received });
        if is_begun { S::on_moment(self, endpoint, Moment::SnapshotIncomplete) } else { Ok(()) }
    }

    pub(crate) fn start_applying(&mut self, endpoint: Endpoint) {
        let latency = self.parameters.apply_latency;
        let mut delay = self.draw(endpoint.place, latency);
        let now = self.now;
        let Place { trouble, timing, .. } = &mut self.places[endpoint.place];
        if trouble.slow_apply_until > now {
            delay = delay * 20 + timing.below(100 * MILLISECOND);
        }
        if let Some(process) = self.process(endpoint)
            && process.applying_until.is_none()
        {
            delay += process.frozen_until.saturating_sub(now);
            process.applying_until = Some(now + delay);
            self.try_later(delay, move |cluster| cluster.on_slice(endpoint));
        }
    }

    pub(crate) fn on_slice(&mut self, endpoint: Endpoint) -> Verdict {
        let Cluster { places, now, .. } = self;
        let process = places[endpoint.place].process.as_mut().filter(|process| process.endpoint == endpoint);
        let Some(process) = process.filter(|process| process.applying_until == Some(*now)) else { return Ok(()) };
        process.applying_until = None;
        if process.frozen_until > *now {
            self.start_applying(endpoint);
            return Ok(());
        }
        S::on_moment(self, endpoint, Moment::Applies)?;
        let Some(process) = self.places[endpoint.place].process.as_mut() else { return Ok(()) };
        let applied = process.apply_slice();
        if applied.is_some() && process.snapshot.is_some() {
            sometimes(Situation::AppliedDuringASnapshot);
        }
        if let Some(snapshot) = process.host.begin_snapshot() {
            let is_frozen = snapshot.is_frozen();
            process.snapshot = Some(snapshot);
            if is_frozen {
                let latency = self.parameters.write_latency;
                let delay = self.draw(endpoint.place, latency) * self.places[endpoint.place].timing.below(PIECES);
                self.later(delay, move |cluster| cluster.write_snapshot(endpoint));
            } else {
                self.write_snapshot(endpoint);
            }
        }
        if let Some(applied) = applied {
            self.on_applied(endpoint, applied)?;
        }
        Ok(())
    }

    /// The time of writing a snapshot has passed, so the disk calls happen now.
    fn write_snapshot(&mut self, endpoint: Endpoint) {
        let Some(process) = self.process(endpoint) else { return };
        let Some(snapshot) = process.snapshot.take() else { return };
        let mut written = snapshot.write();
        // Memory is short for every fourth snapshot or so. The choice takes no random number from the other draws.
        let has_room = !process.host.applied().0.is_multiple_of(4);
        process.loadability.check_snapshot(&mut written, &mut |_, _| has_room);
        let Some(taken) = process.host.end_snapshot(written) else { return };
        sometimes(if taken.is_ok() { Situation::SnapshotTaken } else { Situation::SnapshotGivenUp });
        self.deliver(endpoint, Input::SnapshotTaken(taken));
    }

    fn on_applied(&mut self, endpoint: Endpoint, applied: Applied) -> Verdict {
        S::on_moment(self, endpoint, Moment::Applied(&applied))?;
        let Some(process) = self.process(endpoint) else { return Ok(()) };
        let through = applied.through;
        let ready = process.ready_reads();
        let is_done = through.next() >= process.next_apply;
        self.checkers.on_applied(endpoint, &applied)?;
        self.trace.event(self.now, TraceEvent::Applied, [endpoint.place as u64, through.0], || {
            format!("n{} applied through {through}", endpoint.place + 1)
        });
        self.deliver(endpoint, Input::Applied(applied));
        for request in ready {
            S::on_moment(self, endpoint, Moment::Readable(request))?;
        }
        if !is_done {
            self.start_applying(endpoint);
        }
        Ok(())
    }
}
