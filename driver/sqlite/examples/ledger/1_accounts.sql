CREATE TABLE accounts (name TEXT PRIMARY KEY, coins INTEGER NOT NULL CHECK (coins >= 0));
INSERT INTO accounts VALUES ('ann', 100), ('bob', 0);
