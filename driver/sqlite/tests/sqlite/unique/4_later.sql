-- This file waits for the one before it.
CREATE TABLE later (a);
