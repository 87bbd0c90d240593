//! The checks know only the history, and share no code with the product. `verdict` lists them.

mod graph;
mod holds;
mod jobs;
mod lists;
mod progress;
mod registers;
#[cfg(test)]
mod tests;
mod verdict;

pub use progress::progress;
pub use verdict::judge;
