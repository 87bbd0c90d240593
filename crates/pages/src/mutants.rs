//! The hook for the deliberate bugs that `slimcluster_core::mutants` lists. It has the same forms as the hook there.

macro_rules! mutant {
    ($mutant:ident) => {{
        #[cfg(feature = "mutants")]
        let is_active = slimcluster_core::mutants::is_planted(slimcluster_core::mutants::Mutant::$mutant);
        #[cfg(not(feature = "mutants"))]
        let is_active = false;
        is_active
    }};
    ($mutant:ident => $bug:expr) => {
        if mutant!($mutant) {
            $bug;
        }
    };
    ($mutant:ident skips $safeguard:expr) => {
        if !mutant!($mutant) {
            $safeguard;
        }
    };
}

pub(crate) use mutant;
