//! How many disks a world may destroy.
//!
//! *Within the budget*, the cluster must be safe *and* live. For `n` voters, the budget is `f = floor((n - 1) / 2)`
//! disks at a time. When new nodes have taken the places of the lost ones, further disks may be destroyed. The cluster
//! stays safe for these reasons:
//!
//! * A node that notices damage never votes or acknowledges again. It stays down and names the damaged file, or returns
//!   with an empty store as a new node, which is no voter. Every acknowledged entry was on at least `n - f` voters, so
//!   at least one remaining voter holds it. Once `f` disks are lost, an election needs the votes of all remaining
//!   voters, including that one. Crashes and partitions never cost safety, so they need no limit.
//! * A single node cannot notice one kind of damage: the loss of the last synced batch looks like a torn write. If a
//!   misdirected write destroys several batches at the end of the log, this looks the same. The voter then forgets a
//!   vote or an acknowledgement, and late messages make that unsafe. So this case is outside the model. When the node
//!   starts, the simulator finds this damage, repairs the disk and goes on. It excuses no other damage.
//! * No disk is destroyed before every node knows that the cluster is formed. A founding member that loses its disk
//!   earlier needs an operator.
//!
//! *Beyond the budget*, a quorum is destroyed, but not every node. The cluster may stop permanently but must stay safe.
//! It gives no wrong answer, and acknowledges no operation that began after the loss of the quorum. Every damaged node
//! names the damaged file.

/// The condition of the disk of one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskHealth {
    Whole,
    /// The disk is damaged, but no node has noticed it yet.
    Wounded,
    /// The store could not be opened. The error names the damaged file, and the node stays down.
    Lost,
    /// The disk was replaced by an empty one. The new node on it is no voter yet.
    Replaced,
}

#[derive(Clone, Debug)]
pub struct Budget {
    destroyed_max: usize,
    disks: Vec<DiskHealth>,
    exceeded_at: Option<u64>,
}

impl Budget {
    pub fn new(places: usize, destroyed_max: usize) -> Self {
        Budget { destroyed_max, disks: vec![DiskHealth::Whole; places], exceeded_at: None }
    }

    pub fn minority(places: usize) -> usize {
        places.saturating_sub(1) / 2
    }

    pub fn health(&self, place: usize) -> &DiskHealth {
        &self.disks[place]
    }

    pub fn may_hurt(&self, place: usize) -> bool {
        self.disks[place] == DiskHealth::Whole && self.hurt_places() < self.destroyed_max
    }

    pub fn hurt(&mut self, place: usize) {
        self.disks[place] = DiskHealth::Wounded;
    }

    pub fn exclude(&mut self, place: usize) {
        self.disks[place] = DiskHealth::Whole;
    }

    pub fn lose(&mut self, place: usize) {
        self.disks[place] = DiskHealth::Lost;
    }

    pub fn replace(&mut self, place: usize) {
        self.disks[place] = DiskHealth::Replaced;
    }

    /// The new nodes on the replaced disks now hold everything.
    pub fn renew(&mut self) {
        let replaced = self.disks.iter_mut().filter(|health| **health == DiskHealth::Replaced);
        replaced.for_each(|health| *health = DiskHealth::Whole);
    }

    pub fn is_lost(&self, place: usize) -> bool {
        self.disks[place] == DiskHealth::Lost
    }

    /// Whether the voter on this disk is permanently gone.
    pub fn is_spent(&self, place: usize) -> bool {
        matches!(self.disks[place], DiskHealth::Lost | DiskHealth::Replaced)
    }

    /// The time at which so many disks had been destroyed that no quorum was left.
    pub fn exceeded_at(&self) -> Option<u64> {
        self.exceeded_at
    }

    fn hurt_places(&self) -> usize {
        self.disks.iter().filter(|health| **health != DiskHealth::Whole).count()
    }

    /// No quorum is left.
    pub fn exceed(&mut self, now: u64) {
        self.exceeded_at.get_or_insert(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_may_be_destroyed_and_no_more() {
        let mut budget = Budget::new(3, Budget::minority(3));
        assert!(budget.may_hurt(0));
        budget.hurt(0);
        assert!(!budget.may_hurt(0) && !budget.may_hurt(1));
        budget.exclude(0);
        budget.hurt(1);
        budget.replace(1);
        assert!(budget.is_spent(1) && !budget.is_lost(1));
        assert_eq!([1, 2, 3, 4, 5, 7].map(Budget::minority), [0, 0, 1, 1, 2, 3]);
    }
}
