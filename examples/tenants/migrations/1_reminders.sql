-- The id is random, so that a late job of a removed tenant finds nothing at a later one with that name.
CREATE TABLE reminders (id TEXT PRIMARY KEY DEFAULT (lower(hex(randomblob(8)))), text TEXT NOT NULL);

CREATE TABLE inbox (job TEXT PRIMARY KEY, text TEXT NOT NULL);
