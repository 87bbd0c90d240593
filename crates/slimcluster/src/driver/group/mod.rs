pub(crate) mod apply_thread;
pub(crate) mod traced;
