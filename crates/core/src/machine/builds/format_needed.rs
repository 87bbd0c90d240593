//! Tells which format version a log needs for an entry. [`crate::log::format`] lists the versions.

use super::entry::MachineEntry;
use super::readable::is_engine_free;
use crate::log::format::{FORMAT_DISK, FORMAT_ENGINE_FREE, FORMAT_FENCED};
use crate::machine::disk::CODEC_DISK;
use crate::machine::{CODEC_FENCED, Command, unwrap_fenced};
use crate::{Run, RunKind};

/// The version that a log needs if it holds `run`. Returns `None` if the run does not raise it.
pub fn format_raised_by(run: &Run) -> Option<u32> {
    match run.kind() {
        RunKind::Machine => MachineEntry::decode(&run.payload()).ok()?.format,
        RunKind::Command if run.header().codec == CODEC_FENCED => {
            // A fenced command wraps another one, which may need a higher version.
            let wrapped_needs = run.entries().filter_map(|entry| needed_on_disk(unwrap_fenced(entry.payload)?.1));
            Some(wrapped_needs.max().unwrap_or(FORMAT_FENCED))
        }
        RunKind::Command if run.header().codec == CODEC_DISK => {
            run.entries().filter_map(|entry| needed_on_disk(Command { codec: CODEC_DISK, bytes: entry.payload })).max()
        }
        _ => None,
    }
}

/// The version that `command` needs. Returns `None` if it is not for a machine on disk.
fn needed_on_disk(command: Command<'_>) -> Option<u32> {
    if command.codec != CODEC_DISK {
        return None;
    }
    // In MessagePack, 0x81 begins an enum variant with data. A bare string may be the input of a user, which must not
    // raise the format and so prevent a downgrade.
    let needs_engine_free = command.bytes.starts_with(b"\x81") && is_engine_free(command.codec, command.bytes);
    Some(if needs_engine_free { FORMAT_ENGINE_FREE } else { FORMAT_DISK })
}
