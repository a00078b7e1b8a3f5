-- Saved again, with a comment and without the last semicolon.
CREATE TABLE users (id INTEGER PRIMARY KEY, email TEXT NOT NULL UNIQUE)
