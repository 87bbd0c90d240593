//! Deliberate bugs of the log, for mutation tests: each one must make a test fail (see
//! `slimcluster_core::base::mutants`). They exist only with the feature `mutants`.

/// The deliberate bug of a store, if any. Without the feature, the struct is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PlantedBug {
    #[cfg(feature = "mutants")]
    pub mutant: Option<slimcluster_core::base::mutants::Mutant>,
}

/// Whether the store has this bug.
#[cfg(feature = "mutants")]
macro_rules! mutant {
    ($planted:expr, $mutant:ident) => {
        $planted.mutant == Some(slimcluster_core::base::mutants::Mutant::$mutant)
    };
}

/// Without the feature, no store has a bug.
#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($planted:expr, $mutant:ident) => {{
        let _ = $planted;
        false
    }};
}

pub(crate) use mutant;
