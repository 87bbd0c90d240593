"""Prints the answers that `libsql` gets from the database at an address, with a token."""

import sys

import libsql

db = libsql.connect(sys.argv[1], auth_token=sys.argv[2])
db.executescript("CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE, v); CREATE INDEX by_v ON t (v);")
values = [None, -(2**63), 0.25, "'\"\\\n\U0001f600", b"", b"\x00\xff"]
db.executemany("INSERT INTO t (name, v) VALUES (?, ?)", [(f"n{place}", v) for place, v in enumerate(values)])
print(db.in_transaction)
db.commit()
cursor = db.execute("SELECT name, v FROM t WHERE id > ?", (0,))
print(cursor.description, cursor.fetchall())
print(db.execute("INSERT INTO t (name) VALUES ('new')").lastrowid)
print(db.execute("UPDATE t SET v = 1 WHERE id < 3").rowcount)
try:
    db.execute("INSERT INTO t (name) VALUES ('new')")
except ValueError as error:
    print("UNIQUE constraint failed: t.name" in str(error))
print(db.execute("SELECT count(*) FROM t").fetchone())
db.rollback()
print(db.in_transaction, db.execute("SELECT count(*) FROM t").fetchone())
print("end")
