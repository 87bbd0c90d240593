//! Makes the examples of the book documentation tests. `cargo xtask test book` runs all of them.

#![cfg(doctest)]

/// Plain `cargo test` tests these pages.
#[cfg(not(feature = "extensions"))]
mod default_members {
    #[doc = include_str!("../../../docs/operate/operations.md")]
    mod operations {}
    #[doc = include_str!("../../../docs/operate/your-own-server.md")]
    mod your_own_server {}
    #[doc = include_str!("../../../docs/reference/sqlite-differences.md")]
    mod sqlite_differences {}
    #[doc = include_str!("../../../docs/sql/caches-and-feeds.md")]
    mod caches_and_feeds {}
    #[doc = include_str!("../../../docs/sql/tenants.md")]
    mod tenants {}
    #[doc = include_str!("../../../docs/sql/other-languages.md")]
    mod other_languages {}
    #[doc = include_str!("../../../docs/sql/port-a-service.md")]
    mod port_a_service {}
    #[doc = include_str!("../../../docs/sqlite-drivers.md")]
    mod sqlite_drivers {}
    #[doc = include_str!("../../../docs/state-machines/changing-your-state-machine.md")]
    mod changing_your_state_machine {}
    #[doc = include_str!("../../../docs/state-machines/state-on-disk.md")]
    mod state_on_disk {}
    #[doc = include_str!("../../../docs/state-machines/types-and-encodings.md")]
    mod types_and_encodings {}
    #[doc = include_str!("../../../docs/state-machines/writing-a-state-machine.md")]
    mod writing_a_state_machine {}
    #[doc = include_str!("../../../docs/use/forwarding.md")]
    mod forwarding {}
    #[doc = include_str!("../../../docs/use/keys.md")]
    mod keys {}
    #[doc = include_str!("../../../docs/use/locks.md")]
    mod locks {}
    #[doc = include_str!("../../../docs/use/membership.md")]
    mod membership {}
    #[doc = include_str!("../../../docs/use/tasks.md")]
    mod tasks {}
}

#[cfg(feature = "extensions")]
mod extensions {
    #[doc = include_str!("../../../docs/operate/backups.md")]
    mod backups {}
    #[doc = include_str!("../../../docs/use/etcd.md")]
    mod etcd {}
    #[doc = include_str!("../../../docs/use/queues.md")]
    mod queues {}
    #[doc = include_str!("../../../docs/use/testing.md")]
    mod testing {}
}
