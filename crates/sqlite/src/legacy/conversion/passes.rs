//! Copies the old file of this node into the pages, pass after pass, until they are equal.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use slimcluster::disk::DiskError;
use slimcluster::{BoxError, Hold, log};
use slimcluster_pages::{CommitId, Intent, Kind, PageError};
use slimcluster_vfs::direct::DirectFile;

use super::Conversion;
use crate::legacy::statements::{CHECKSUM_BYTES, PAGE_BYTES, Snapshot};
use crate::lock;
use crate::machine::{Note, Stage};

/// One commit has this many pages, and a pass compares at most `LOOKED_MAX` without one.
const PAGES_MAX: usize = 224;
const LOOKED_MAX: usize = 16_384;
/// The writes pause once a pass takes less than this time, or after `OPEN_PASSES_MAX` passes.
const QUICK: Duration = Duration::from_millis(300);
const OPEN_PASSES_MAX: usize = 8;
/// A write may already be on its way when the pause begins.
const PAUSED_PASSES_MAX: usize = 8;
const WRITES_ARRIVE_WITHIN: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Makes one attempt, when no other node does.
pub(super) async fn take_turn(conversion: &Arc<Conversion>) {
    let machine = &conversion.engine.machine;
    let Ok(guard) = machine.cluster().lock(conversion.topic()).acquire().await else { return };
    let copier = Copier {
        file: conversion.engine.attached.open(),
        hold: Hold::clone(&guard),
        conversion: Arc::clone(conversion),
    };
    match tokio::task::spawn_blocking(move || copier.run()).await.unwrap_or_else(|panic| Err(panic.into())) {
        Ok(()) => log!(INFO, database = machine.name(), "the conversion to pages is done"),
        Err(_) if conversion.engine.local.stage() == Stage::Pages => {}
        Err(error) => {
            if let Some(DiskError::Damaged(reason)) = error.downcast_ref() {
                machine.report_damage(reason);
            }
            let progress = format!("the conversion tries again: {error}");
            if lock(&conversion.progress).replace(progress.clone()).as_ref() != Some(&progress) {
                log!(WARN, database = machine.name(), "{progress}");
            }
            // The writes must have their time before the next node pauses them.
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }
}

struct Copier {
    conversion: Arc<Conversion>,
    file: DirectFile,
    hold: Hold,
}

impl Copier {
    fn run(&self) -> Result<(), BoxError> {
        self.file.limit_space(false);
        self.begin()?;
        for pass in 0..OPEN_PASSES_MAX {
            let began = Instant::now();
            let mut snapshot = self.snapshot(&Note::Copy)?;
            snapshot.changed.take_if(|_| pass == 0);
            self.copy(snapshot, &Note::Copy)?;
            if began.elapsed() < QUICK {
                break;
            }
        }
        for _ in 0..PAUSED_PASSES_MAX {
            self.commit_and_go_on(&Note::Pause)?;
            std::thread::sleep(WRITES_ARRIVE_WITHIN);
            let snapshot = self.snapshot(&Note::Pause)?;
            let after = snapshot.index.0;
            self.copy(snapshot, &Note::Pause)?;
            self.commit_and_go_on(&Note::Pause)?;
            let version = self.file.with(|it| it.version());
            match self.commit(Kind::Import, &Note::Converted { after }) {
                Err(PageError::Displaced) => self.go_on(version)?,
                result => return Ok(result?),
            }
        }
        Err("the writes do not pause".into())
    }

    /// The machine makes it when it applies the next command.
    fn snapshot(&self, note: &Note) -> Result<Snapshot, BoxError> {
        let (wish, answer) = mpsc::channel();
        *lock(&self.conversion.engine.local.legacy.wants_snapshot) = Some(wish);
        self.commit_and_go_on(note)?;
        Ok(answer.recv_timeout(WAIT_MAX)??)
    }

    /// Sends only the pages that differ, so a new attempt continues the work of an earlier one.
    fn copy(&self, Snapshot { image, changed, .. }: Snapshot, note: &Note) -> Result<(), BoxError> {
        let bytes = image.bytes();
        let offsets: Box<dyn Iterator<Item = u64>> = match changed {
            Some(changed) => Box::new(changed.into_iter().filter(|offset| *offset < bytes)),
            None => Box::new((0..bytes).step_by(PAGE_BYTES)),
        };
        let [mut old, mut new] = [[0; PAGE_BYTES]; 2];
        for (looked, offset) in (1..).zip(offsets) {
            image.read(offset, &mut old)?;
            old[PAGE_BYTES - CHECKSUM_BYTES..].fill(0);
            if self.file.with(|it| it.read(offset, &mut new))? < PAGE_BYTES || old != new {
                self.file.write(offset, &old)?;
            }
            if self.file.with(|it| it.written()) >= PAGES_MAX || looked % LOOKED_MAX == 0 {
                self.commit_and_go_on(note)?;
                let sent = self.file.with(|it| it.bytes());
                *lock(&self.conversion.progress) = Some(format!("{} of {} MiB are sent", sent >> 20, bytes >> 20));
            }
        }
        Ok(self.file.resize(bytes)?)
    }

    fn commit_and_go_on(&self, note: &Note) -> Result<(), BoxError> {
        self.commit(Kind::Hidden, note)?;
        self.go_on(self.file.with(|it| it.version()))
    }

    fn go_on(&self, version: Option<CommitId>) -> Result<(), BoxError> {
        self.begin()?;
        if version == self.file.with(|it| it.version()) { Ok(()) } else { Err("another node converts, too".into()) }
    }

    fn begin(&self) -> Result<(), BoxError> {
        self.file.end();
        self.file.begin(Intent::WriteSettled, WAIT_MAX, true)?;
        if self.conversion.engine.local.stage() != Stage::Converting || !self.hold.is_held() {
            return Err("another node has taken over".into());
        }
        Ok(())
    }

    fn commit(&self, kind: Kind, note: &Note) -> Result<(), PageError> {
        let machine = self.conversion.engine.machine.clone();
        self.file.commit(kind, 1, note.encode(), move |command| async move {
            let result = machine.submit_within(WAIT_MAX, command.into()).await;
            result.map(drop).map_err(|error| PageError::Unknown(error.to_string()))
        })
    }
}
