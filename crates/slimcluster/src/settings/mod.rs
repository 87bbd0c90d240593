pub(crate) mod builder;
pub(crate) mod consensus;
pub(crate) mod environment;
pub(crate) mod membership;
pub(crate) mod values;

pub use values::*;
