//! The golden scripts of the token.

mod golden;
mod scripts;
