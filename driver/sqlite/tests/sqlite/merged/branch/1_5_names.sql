-- sqlx has begun a transaction, and commits the last one.
COMMIT;
PRAGMA foreign_keys = OFF;
BEGIN;
ALTER TABLE users ADD COLUMN name TEXT;
UPDATE users SET email = email || '!';
