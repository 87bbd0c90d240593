CREATE TABLE transfers (
    id INTEGER PRIMARY KEY,
    payer INTEGER NOT NULL REFERENCES accounts,
    payee INTEGER NOT NULL REFERENCES accounts,
    amount INTEGER NOT NULL,
    tag TEXT NOT NULL
);
