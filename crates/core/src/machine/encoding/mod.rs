//! The bytes of commands, replies and states, and the checks that they come back unchanged.
//!
//! Reading order: `encoding` (the functions of one machine), `codec`, `reply`. `decode_monitor` and `scan` are the
//! checks, and `nesting` keeps them within the stack.

pub(super) mod codec;
pub(super) mod decode_monitor;
#[expect(clippy::module_inception, reason = "the main type of the folder")]
pub(super) mod encoding;
pub(super) mod nesting;
pub(super) mod reply;
pub(super) mod scan;
