pub(crate) mod hold;
pub(crate) mod keys;
pub(crate) mod locks;
pub(crate) mod messages;
pub(crate) mod rates;
pub(crate) mod tasks;
