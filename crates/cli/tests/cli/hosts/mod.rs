//! Agents on hosts whose addresses and names a test controls.

mod doctor;
mod host;
mod late;
