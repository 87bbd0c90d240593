//! Applies *announcements*, and finds those that this node must still make.
//!
//! An announcement (a machine entry) is a log entry in which a node says which commands of one state machine its build
//! can read. The first one gives the machine its id. An announcement can also raise the format version of the log. A
//! command is applied only if all nodes have announced that they can read it; see `builds/readable.rs`.

use super::host::Host;
use super::outcome::Waiting;
use super::replicated::{BUILT_IN, MachineInfo};
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::log::format::{self, FORMAT_CONVERTED, FORMAT_HUMAN_READABLE, FORMAT_RAISED, LogFormat};
use crate::log::run::EntryRef;
use crate::log::storage::Baseline;
use crate::machine::builds::builds::{Builds, KnownNode, MachineBuilds};
use crate::machine::builds::entry::MachineEntry;
use crate::machine::builds::readable::ReadableCommands;
use crate::machine::encoding::codec::CODEC_HUMAN_READABLE;
use crate::{LogTime, MachineId, RunHeader};

impl Host {
    /// Applies one announcement.
    pub(super) fn on_machine(&mut self, header: &RunHeader, entry: &EntryRef<'_>) -> Result<(), Waiting> {
        self.readable_changed = true;
        // An entry of release 0.1.0, whose commands were encoded as Postcard, only names the machine.
        if let Some(name) = MachineEntry::name_of_postcard_machine(entry.payload) {
            self.replicated.name_postcard_machine(name, entry.index);
            return Ok(());
        }
        let announced =
            MachineEntry::decode(entry.payload).map_err(|error| self.halt(entry.index, error.to_string()))?;
        if let Some(Err(unknown)) = announced.format.map(format::check) {
            return Err(self.halt(entry.index, format!("the log after it {unknown}")));
        }
        // From version 6 on, the replicated state records the format version. It can change how states are encoded, and
        // so all their digests.
        if let Some(version @ FORMAT_RAISED..) = announced.format {
            self.replicated.raise_format(version, header.wall_time);
            self.pass_era_to_machines();
            self.sampling.on_all_changed(entry.index, header.log_time);
        }
        if announced.readable.is_none() {
            // The node withdraws a machine, so it was downgraded. It had the machine before, so it must not count as a
            // node that joined with a different program (see `builds.rs`).
            self.join_times.remove(&announced.node);
        }
        // Ignore the late announcement of a node that was removed from the cluster.
        if self.is_configured(announced.node) {
            self.replicated.announce(announced, entry.index, header.log_time);
            self.note_machines(header.log_time);
        }
        self.adopt_machines(header, entry.index).map_err(|error| self.halt(entry.index, error.to_string()))?;
        // Take a snapshot when a log of release 0.1.0 is converted. Its Postcard commands have no field names, so they
        // would be decoded wrongly once the application changes its types. After the snapshot, no node replays them.
        self.is_snapshot_demanded |= self.replicated.format == LogFormat::Converted { at: entry.index };
        Ok(())
    }

    /// Tells the machines the *era*: the format version of the log, which decides the encodings that they may write.
    pub(super) fn pass_era_to_machines(&self) {
        self.registered.values().for_each(|(machine, _)| machine.follow_era(self.replicated.era));
    }

    /// Compares this build with its announcements in the log. Returns the entries that this node must still write.
    /// `agreed` gets the machines whose announcements are up to date.
    pub(super) fn compare_announcements(&self, agreed: &mut Vec<(String, MachineId)>) -> Vec<MachineEntry> {
        let announced: VecMap<&str, (MachineId, &ReadableCommands, &MachineInfo)> = self
            .replicated
            .machines
            .iter()
            .filter_map(|(id, info)| Some((info.name.as_str(), (*id, info.build_of(self.owner)?, info))))
            .collect();
        // The first announcement in a log of release 0.1.0 also converts that log.
        let format = if self.replicated.format == LogFormat::Postcard { Some(FORMAT_CONVERTED) } else { None };
        let entry = |name: &str, readable| MachineEntry { name: name.to_owned(), node: self.owner, readable, format };
        let mut unannounced = Vec::new();
        for (name, (_, readable)) in self.registered.iter() {
            match announced.get(name.as_str()) {
                Some((id, announced, _))
                    if **announced == *readable
                        || mutant!(RollbackUnannounced) && announced.version > readable.version =>
                {
                    agreed.push((name.clone(), *id));
                }
                // The log would ignore this announcement, and the node would wait for it forever.
                _ if self.replicated.catalog.has_name(name) => {}
                _ => unannounced.push(entry(name, Some(readable.clone()))),
            }
        }
        let wants_human_readable = |(name, (_, readable)): (&String, &(_, ReadableCommands))| {
            name != BUILT_IN && readable.codecs.contains(&CODEC_HUMAN_READABLE)
        };
        // A machine with `HUMAN_READABLE` needs a higher format version. Ask for it once this build is announced.
        if unannounced.is_empty() && self.registered.iter().any(wants_human_readable) {
            unannounced.extend(self.builds().raising_entry(self.owner, FORMAT_HUMAN_READABLE));
        }
        // Withdraw the announcements of machines that this build no longer has. A machine whose state is in the
        // snapshot or on disk is not withdrawn, because the application may still register it.
        for (name, (.., info)) in announced.iter() {
            let is_stored =
                self.unregistered_states.contains_key(*name) || info.last_on_disk.is_some() || info.is_catalog_in_force;
            if !is_stored && !self.registered.contains_key(*name) {
                // An entry without readable commands withdraws the machine.
                unannounced.push(entry(name, None));
            }
        }
        unannounced
    }

    /// Records the join time of each node that the configuration in `before` did not have.
    pub(super) fn record_join_times(&mut self, before: &Baseline, now: LogTime) {
        let configuration = &self.baseline.configuration;
        self.join_times.retain(|node, _| configuration.contains(*node));
        for node in configuration.nodes().iter().filter(|node| !before.configuration.contains(node.id)) {
            self.join_times.insert(node.id, now);
        }
        self.note_machines(now);
    }

    /// Records when each machine first became known to this process.
    fn note_machines(&mut self, now: LogTime) {
        for id in self.replicated.machines.keys() {
            self.usage.get_or_default(*id).known_since.get_or_insert(now);
        }
    }

    /// Describes the builds of all nodes, as the applied log states them.
    pub(super) fn builds(&self) -> Builds {
        let replicated = &self.replicated;
        let others = replicated.machines.iter().filter(|(_, info)| info.name != BUILT_IN);
        let machines = others.map(|(id, info)| MachineBuilds {
            id: *id,
            info: info.clone(),
            usage: self.usage.get(id).cloned().unwrap_or_default(),
            is_registered: self.registered.contains_key(&info.name),
        });
        let configuration = &self.baseline.configuration;
        let nodes = configuration.nodes().iter().map(|node| KnownNode {
            id: node.id,
            name: node.name.clone(),
            is_voter: configuration.is_voter(node.id),
            is_counted: replicated.nodes.contains_key(&node.id),
            joined_at: self.join_times.get(&node.id).copied(),
        });
        Builds {
            versions: replicated.versions(),
            without_fences: replicated.nodes_without_fences(),
            has_disks: !self.disks.is_empty() || replicated.catalog.id.is_some(),
            era: replicated.era,
            is_empty: replicated.has_no_builds(),
            nodes: nodes.collect(),
            built_in: replicated.machines.values().find(|info| info.name == BUILT_IN).cloned().unwrap_or_default(),
            machines: machines.collect(),
        }
    }
}
