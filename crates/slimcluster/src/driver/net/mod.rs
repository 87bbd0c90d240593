pub(crate) mod address;
pub(crate) mod datagrams;
pub(crate) mod gate;
pub(crate) mod links;
pub(crate) mod resolve;
