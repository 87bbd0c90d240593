//! The choices of a caller that are the same for all seeds.

use super::parameters::Profile;
use super::trace::Detail;

/// The options of a run that are not part of its plan.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// How much of the trace is kept.
    pub detail: Detail,
    /// The family of worlds. `None`: the seed decides.
    pub profile: Option<Profile>,
    /// The deliberate bug of this run.
    #[cfg(feature = "mutants")]
    pub mutant: Option<slimcluster_core::base::mutants::Mutant>,
}

impl Default for RunOptions {
    fn default() -> Self {
        RunOptions {
            detail: Detail::Hash,
            profile: None,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }
}

impl RunOptions {
    /// The name of the deliberate bug, if the run has one.
    pub fn mutant_name(&self) -> Option<String> {
        #[cfg(feature = "mutants")]
        return self.mutant.map(|mutant| mutant.to_string());
        #[cfg(not(feature = "mutants"))]
        None
    }

    /// Returns the same options with another `detail`.
    #[must_use]
    pub fn with_detail(mut self, detail: Detail) -> Self {
        self.detail = detail;
        self
    }
}
