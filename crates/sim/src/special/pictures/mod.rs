//! The pictures of the book's pages about Raft and SWIM. Each page shows one run of three nodes with default settings.
//!
//! Reading order: `scripts` (the two runs), `rows` (selects and words their records), `svg` (draws the rows).

mod rows;
mod scripts;
mod svg;

pub use scripts::draw;
pub use svg::Picture;
