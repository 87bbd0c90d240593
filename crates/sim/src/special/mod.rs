//! The special kinds of worlds. Each has its own loop over the events, and none uses [`crate::world::World`].
//!
//! * [`gossip`]: members that run only SWIM and messages, with one disturbance after the other;
//! * [`mishaps`]: an operator recovers, restores, scales or makes a mistake;
//! * [`membership`]: measures how quick and accurate SWIM is, with up to 1,000 members.

pub mod gossip;
pub mod membership;
pub mod mishaps;
