//! Tells the requests of the different callers on one process apart.

use slimcluster_core::io::RequestId;

/// A caller beside the workload. Its value is a high bit, which each of its request ids has. The workload's have none.
#[derive(Clone, Copy)]
#[repr(u64)]
pub(crate) enum CallerKind {
    OnDisk = 1 << 61,
    Coordination = 1 << 62,
}

impl CallerKind {
    pub fn request(self, number: u64) -> RequestId {
        RequestId(self as u64 | number)
    }

    /// The number that this caller has given the request. `None` if the request belongs to another one.
    pub fn number_of(self, request: RequestId) -> Option<u64> {
        (request.0 & self as u64 != 0).then_some(request.0 & !(self as u64))
    }
}
