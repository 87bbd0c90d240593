//! One node of a release for the case `sql inserts`. The benchmark starts it with a number and a folder.

#[path = "../../src/sql/inserter.rs"]
mod inserter;
#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../src/load.rs"]
mod load;
#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../src/sql/schema.rs"]
mod schema;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [number, folder] = args.as_slice() else { return Err("a number and a folder are required".into()) };
    inserter::run(number.parse()?, folder.as_ref()).await
}
