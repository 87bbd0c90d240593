//! The wire format of the leader's periodic health report to the other nodes.
//!
//! The report lists the *hindered* nodes, on which the cluster cannot rely now, each with the reason (its
//! [`Hindrance`]). It also lists the zones whose loss would stop the cluster, and the missing links between voters.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::hex;
use super::message::{Hindrance, Report};
use crate::bootstrap::is_zone;
use crate::log::configuration::NODES_MAX;
use crate::{GroupId, NodeId, Term};

/// A hindrance on the wire is its position here, from 0. A node does not answer the leader, stores entries too slowly,
/// or cannot lead (for example because it is stopping).
const HINDRANCES: [Hindrance; 3] = [Hindrance::Silent, Hindrance::Behind, Hindrance::Unfit];
/// The size of one item in `hindered`: the id of a node, and its hindrance.
const ITEM_BYTES: usize = 17;
/// The most nodes or zones in a report. During a change of the voters, the configuration has both the old and the new
/// nodes.
pub(super) const ITEMS_MAX: usize = 2 * NODES_MAX;
/// The limit of `leads_for_ms`, about 35 years. The receiver subtracts that time from its wall clock, so it must be
/// bounded.
const LEADS_FOR_MS_MAX: u64 = 1 << 40;

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReportRecord {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    /// The time since the election.
    #[prost(uint64, tag = "3")]
    leads_for_ms: u64,
    /// For each hindered node, 16 bytes of id and one byte for the hindrance.
    #[prost(bytes = "vec", tag = "4")]
    #[serde(with = "hex")]
    hindered: Vec<u8>,
    /// The zones whose loss would stop the cluster, separated by commas. Absent if no voter has a zone.
    #[prost(string, optional, tag = "5")]
    #[serde(skip_serializing_if = "Option::is_none")]
    critical_zones: Option<String>,
    /// For each pair of voters without a link, two ids of 16 bytes. Pairs beyond [`ITEMS_MAX`] are left out.
    #[prost(bytes = "vec", tag = "6")]
    #[serde(with = "hex", skip_serializing_if = "Vec::is_empty")]
    unlinked: Vec<u8>,
    #[prost(uint32, optional, tag = "7")]
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerates: Option<u32>,
}

impl From<&Report> for ReportRecord {
    fn from(report: &Report) -> Self {
        let item = |(node, hindrance): &(NodeId, Hindrance)| {
            // The position of the hindrance in the list.
            let number = HINDRANCES.iter().take_while(|other| *other != hindrance).count() as u8;
            node.to_bytes().into_iter().chain([number])
        };
        ReportRecord {
            group: report.group.0,
            term: report.term.0,
            leads_for_ms: report.leads_for.as_millis() as u64,
            hindered: report.hindered.iter().flat_map(item).collect(),
            critical_zones: report.critical_zones.as_ref().map(|zones| zones.join(",")),
            tolerates: report.tolerates.map(|count| count as u32),
            unlinked: report.unlinked.iter().take(ITEMS_MAX).flatten().flat_map(|id| id.to_bytes()).collect(),
        }
    }
}

impl ReportRecord {
    /// `None` if the record is malformed.
    pub(super) fn report(&self) -> Option<Report> {
        let item = |bytes: &[u8]| {
            let (number, node) = bytes.split_last()?;
            // A later build may know further hindrances.
            let hindrance = HINDRANCES.get(usize::from(*number)).copied().unwrap_or(Hindrance::Unfit);
            Some((NodeId::from_bytes(node.try_into().ok()?), hindrance))
        };
        if self.hindered.len() > ITEMS_MAX * ITEM_BYTES || self.leads_for_ms > LEADS_FOR_MS_MAX {
            return None;
        }
        let zones = self.critical_zones.as_ref().map(|zones| zones.split_terminator(','));
        if zones.clone().is_some_and(|mut zones| zones.clone().count() > ITEMS_MAX || !zones.all(is_zone)) {
            return None;
        }
        let ends = decode_ids(&self.unlinked, 2 * ITEMS_MAX)?;
        Some(Report {
            group: GroupId(self.group),
            term: Term(self.term),
            leads_for: Duration::from_millis(self.leads_for_ms),
            hindered: self.hindered.chunks(ITEM_BYTES).map(item).collect::<Option<_>>()?,
            critical_zones: zones.map(|zones| zones.map(str::to_owned).collect()),
            tolerates: self.tolerates.map(|count| count as usize),
            unlinked: ends.chunks(2).map(|pair| pair.try_into().ok()).collect::<Option<_>>()?,
        })
    }
}

/// `None` if the last id is incomplete, or if there are too many.
pub(super) fn decode_ids(bytes: &[u8], count_max: usize) -> Option<Vec<NodeId>> {
    let ids = bytes.chunks(size_of::<NodeId>());
    if ids.len() > count_max {
        return None;
    }
    ids.map(|id| Some(NodeId::from_bytes(id.try_into().ok()?))).collect()
}
