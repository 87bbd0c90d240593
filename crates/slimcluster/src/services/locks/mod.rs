pub(crate) mod lock;
pub(crate) mod on_loop;
