-- A copy on sea-orm may have created the table.
CREATE TABLE IF NOT EXISTS notes (text TEXT NOT NULL PRIMARY KEY);
