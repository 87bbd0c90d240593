//! `slimcluster sql`: a shell for a database of a running cluster. The SQL runs on the node.
//!
//! Reading order: `input` (options and the terminal), `text_file`, `shell`, `script` (from text to items),
//! `transactions`, `request` (from items to a body), `remote`, `output`. Then `import`, `dump`, and for CSV `csv_rows`,
//! `csv_dialect`, `csv_numbers`, `csv_cells`, `csv_columns`, `csv_file`.

mod csv_cells;
mod csv_columns;
mod csv_dialect;
mod csv_file;
mod csv_numbers;
mod csv_rows;
mod dump;
mod import;
mod input;
mod output;
mod remote;
mod request;
mod script;
mod shell;
mod text_file;
mod transactions;

pub use import::open_database_file;
pub use input::{Options, run};
pub use remote::Remote;
