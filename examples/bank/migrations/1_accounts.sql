CREATE TABLE accounts (
    id INTEGER PRIMARY KEY,
    amount INTEGER NOT NULL DEFAULT 100 CHECK (amount >= 0)
);

INSERT INTO accounts (id) VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9);
