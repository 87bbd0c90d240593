//! Deliberate bugs for mutation tests: each one must make a test fail (see `slimcluster_core::base::mutants`). They
//! exist only with the feature `mutants`.

/// Whether this mutant is active on this thread.
#[cfg(feature = "mutants")]
macro_rules! mutant {
    ($mutant:ident) => {
        slimcluster_core::base::mutants::is_planted(slimcluster_core::base::mutants::Mutant::$mutant)
    };
}

#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($mutant:ident) => {
        false
    };
}

pub(crate) use mutant;
