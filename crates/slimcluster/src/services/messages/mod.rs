pub(crate) mod send;
pub(crate) mod topics;
