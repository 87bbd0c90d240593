pub(crate) mod kv;
pub(crate) mod watch;
pub(crate) mod watchers;
