//! The tables and the statements of the mixed service. `bench/hiqlite` includes this file, too.
//!
//! All keys are uniformly random, which is the worst case for a cache.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::UNIX_EPOCH;

pub const ORDERS_PER_MIB: i64 = 2_048;
const ORDERS_PER_CUSTOMER: i64 = 10;
const PRODUCTS: i64 = 10_000;
const NOTE_BYTES: usize = 480;
const ORDERS_PER_INSERT: i64 = 50 * ORDERS_PER_MIB;

const CUSTOMER: &str = "SELECT id, name FROM customers WHERE id = $1";
const PRODUCT: &str = "SELECT id, name FROM products WHERE id = $1";
const ORDER: &str = "SELECT id, note AS name FROM orders WHERE id = $1";
const JOIN: &str = "SELECT orders.id, name FROM orders JOIN products ON products.id = product WHERE customer = $1";
const RANGE: &str = "SELECT max(product) AS id, 'range' AS name FROM orders WHERE id BETWEEN $1 AND $1 + 99";
pub const INSERT: &str = "INSERT INTO orders VALUES ($1, $2, $3, $4)";

/// The statements that create and fill the tables. `key` is the best type for a primary key of 64 bits.
pub fn fill(orders: i64, key: &str) -> Vec<String> {
    let customers = orders / ORDERS_PER_CUSTOMER;
    let insert = |table: &str, first: i64, end: i64, values: &str| {
        format!(
            "WITH RECURSIVE ids (id) AS (SELECT {first} UNION ALL SELECT id + 1 FROM ids WHERE id + 1 < {end})
             INSERT INTO {table} SELECT id, {values} FROM ids"
        )
    };
    let mut statements = vec![
        format!("CREATE TABLE customers (id {key} PRIMARY KEY, name TEXT)"),
        format!("CREATE TABLE products (id {key} PRIMARY KEY, name TEXT)"),
        format!("CREATE TABLE orders (id {key} PRIMARY KEY, customer BIGINT, product BIGINT, note TEXT)"),
        insert("customers", 0, customers, "'customer ' || id"),
        insert("products", 0, PRODUCTS, "'product ' || id"),
    ];
    let values = format!("id % {customers}, id % 9973 * 7919 % {PRODUCTS}, '{}'", "x".repeat(NOTE_BYTES));
    for first in (0..orders).step_by(ORDERS_PER_INSERT as usize) {
        statements.push(insert("orders", first, orders.min(first + ORDERS_PER_INSERT), &values));
    }
    statements.extend(["CREATE INDEX orders_by_customer ON orders (customer)", "ANALYZE"].map(str::to_owned));
    statements
}

/// Queries that together read each page of the large tables and of their indexes. Their ranges are small, because
/// PostgreSQL keeps a large scan out of its cache. They return no rows, which hiqlite would refuse here.
pub fn sweep(orders: i64) -> String {
    let customers = orders / ORDERS_PER_CUSTOMER;
    let in_ranges = |query: &'static str, count: i64| {
        let firsts = (0..count).step_by((count as usize / 100).max(1));
        firsts.map(move |first| format!("{query} BETWEEN {first} AND {} HAVING count(*) < 0;", first + count / 100))
    };
    in_ranges("SELECT max(product) FROM orders WHERE id", orders)
        .chain(in_ranges("SELECT count(*) FROM orders WHERE customer", customers))
        .chain(in_ranges("SELECT max(name) FROM customers WHERE id", customers))
        .collect()
}

/// The queries of one request, with their parameters. Each returns rows of an `id` and a `name`.
pub fn queries(orders: i64) -> [(&'static str, i64); 5] {
    let [customer, product, order, first] =
        [orders / ORDERS_PER_CUSTOMER, PRODUCTS, orders, orders].map(|count| fastrand::i64(0..count));
    [(CUSTOMER, customer), (PRODUCT, product), (ORDER, order), (JOIN, customer), (RANGE, first)]
}

/// The parameters of [`INSERT`].
pub fn new_order(orders: i64) -> ([i64; 3], String) {
    ([new_id(), fastrand::i64(0..orders / ORDERS_PER_CUSTOMER), fastrand::i64(0..PRODUCTS)], "x".repeat(NOTE_BYTES))
}

/// Ids rise with the time. The time alone could repeat a key, because two cores can read the same nanosecond. So each
/// process uses a microsecond only once, and adds the low bits of its own id.
fn new_id() -> i64 {
    static LAST: AtomicI64 = AtomicI64::new(0);
    LAST.fetch_max(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as i64, Ordering::Relaxed);
    (LAST.fetch_add(1, Ordering::Relaxed) << 12) | i64::from(std::process::id() % 4_096)
}
