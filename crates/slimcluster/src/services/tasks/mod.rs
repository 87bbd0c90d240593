pub(crate) mod cron;
pub(crate) mod schedule;
pub(crate) mod task;
