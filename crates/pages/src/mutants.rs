//! The hook for mutation testing: deliberate bugs that the tests and the simulator must catch.
//!
//! `slimcluster_core::base::mutants` lists the bugs. Without the feature `mutants`, none is ever active.
//!
//! * `mutant!(Name)` is true while that bug is planted.
//! * `mutant!(Name => bug)` runs `bug` only then.
//! * `mutant!(Name skips safeguard)` runs `safeguard` except then. So normal builds always run it.

macro_rules! mutant {
    ($mutant:ident) => {{
        #[cfg(feature = "mutants")]
        let is_active = slimcluster_core::base::mutants::is_planted(slimcluster_core::base::mutants::Mutant::$mutant);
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
