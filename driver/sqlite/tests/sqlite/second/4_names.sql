-- quorate level 1
ALTER TABLE users ADD COLUMN name TEXT DEFAULT 'nobody';
